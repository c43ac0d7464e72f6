package api

// The operations for topic routes.
var (
	ListRoutes = declare[TenantPath, List[Route]](sectionShovels, Declaration{
		Route:   "GET /api/routes[/{vhost}]",
		Summary: "List routes",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	GetRoute = declare[ObjectPath, *Route](sectionShovels, Declaration{
		Route:   "GET /api/routes/{vhost}/{name}",
		Summary: "Get a route",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	PutRoute = declare[PutRouteRequest, PutResult](sectionShovels, Declaration{
		Route:   "PUT /api/routes/{vhost}/{name}",
		Summary: "Create or change a route",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Conditional: true,
	})

	DeleteRoute = declare[ObjectPath, NoContent](sectionShovels, Declaration{
		Route:   "DELETE /api/routes/{vhost}/{name}",
		Summary: "Delete a route",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Discards: true,
	})
)

// PutRouteRequest creates or replaces a route. The names in the path override those in the body.
type PutRouteRequest struct {
	ObjectPath
	Body RouteSettings
}

// RouteSettings is the body of a PutRouteRequest.
type RouteSettings struct {
	RouteDefinition
	FromBeginning bool `json:"from_beginning,omitempty"` // a new route also sends the records that the topic has already
}

// Route describes a topic route and its progress.
type Route struct {
	RouteDefinition
	State        string `json:"state"`            // running, blocked or down
	Reason       string `json:"reason,omitempty"` // why the route is blocked
	OutlivesUser bool   `json:"outlives_user"`
	*RouteStats         // nil while the state is down
}

// RouteStats holds the fields that a route's leader provides.
type RouteStats struct {
	Lag           int64  `json:"lag"`
	Routed        uint64 `json:"routed"` // records routed since the leader was elected
	Rejected      uint64 `json:"rejected"`
	LastRejection string `json:"last_rejection,omitempty"`
}

// RouteDefinition is a topic route in requests, responses and definitions files.
type RouteDefinition struct {
	Name       string  `json:"name"`
	VHost      string  `json:"vhost,omitempty"`
	Topic      string  `json:"topic"`
	Exchange   *string `json:"exchange,omitempty"` // absent for a route to MQTT
	Template   string  `json:"template"`
	QoS        *uint8  `json:"qos"` // 1 by default
	Retain     bool    `json:"retain"`
	DeadLetter string  `json:"dead_letter,omitempty"`
	User       string  `json:"user"`
	// Orphaned and Kept are read only from definitions files.
	Orphaned Bool            `json:"orphaned,omitempty"`
	Kept     KeptPermissions `json:"kept_permissions,omitempty"`
}
