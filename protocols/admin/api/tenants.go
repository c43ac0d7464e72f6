package api

// The operations for tenants.
var (
	ListVHosts = declare[NoParameters, List[VHost]](sectionAccess, Declaration{
		Route:   "GET /api/vhosts",
		Summary: "List tenants",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetVHost = declare[TenantPath, *VHost](sectionAccess, Declaration{
		Route:   "GET /api/vhosts/{vhost}",
		Summary: "Get a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutVHost = declare[PutVHostRequest, PutResult](sectionAccess, Declaration{
		Route:   "PUT /api/vhosts/{vhost}",
		Summary: "Create or change a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		Lenient: true,

		Conditional: true,
	})

	DeleteVHost = declare[TenantPath, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/vhosts/{vhost}",
		Summary: "Delete a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		Lenient: true,

		Discards: true,
	})

	DiscardDelayed = declare[TenantPath, *DiscardedMessages](sectionAccess, Declaration{
		Route:   "DELETE /api/vhosts/{vhost}/delayed",
		Summary: "Discard a tenant's scheduled and delayed messages",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,

		Discards: true,
	})
)

// DiscardedMessages is the response to DiscardDelayed.
type DiscardedMessages struct {
	Messages int64 `json:"messages"` // those that waited when the request began
}

// PutVHostRequest creates or changes a tenant.
type PutVHostRequest struct {
	TenantPath
	Body VHostSettings
}

// VHost describes a virtual host, which the kernel calls a tenant.
type VHost struct {
	Name         string            `json:"name"`
	Description  string            `json:"description"`
	Tags         []string          `json:"tags"`
	DefaultType  string            `json:"default_queue_type"`
	Metadata     VHostMetadata     `json:"metadata"`
	Tracing      bool              `json:"tracing"`
	Delayed      int64             `json:"messages_delayed"`
	ClusterState map[string]string `json:"cluster_state"`
	Incomplete   bool              `json:"incomplete,omitempty"` // set if the counts omit queues that are down
	Depth
	MessageStats MessageStats `json:"message_stats"`
}

// VHostMetadata holds the settings of a tenant, as RabbitMQ nests them.
type VHostMetadata struct {
	Description string   `json:"description"`
	Tags        []string `json:"tags"`
	DefaultType string   `json:"default_queue_type"`
}

// VHostSettings is the part of a definition that is also the body of PUT /api/vhosts/{vhost}.
type VHostSettings struct {
	Description string `json:"description"`
	Tags        Tags   `json:"tags,omitzero"`
	Tracing     Bool   `json:"tracing,omitempty"`
	DefaultType string `json:"default_queue_type,omitempty"`
}
