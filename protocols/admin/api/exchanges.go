package api

import "github.com/trivium-mq/trivium/kernel/rules/fieldtable"

// The operations for exchanges and their logs.
var (
	ListExchanges = declare[TenantPath, List[Exchange]](sectionExchanges, Declaration{
		Route:   "GET /api/exchanges[/{vhost}]",
		Summary: "List exchanges",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetExchange = declare[ObjectPath, *ExchangeDetails](sectionExchanges, Declaration{
		Route:   "GET /api/exchanges/{vhost}/{name}",
		Summary: "Get an exchange",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutExchange = declare[PutExchangeRequest, PutResult](sectionExchanges, Declaration{
		Route:   "PUT /api/exchanges/{vhost}/{name}",
		Summary: "Declare an exchange",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Conditional: true,
	})

	DeleteExchange = declare[DeleteExchangeRequest, NoContent](sectionExchanges, Declaration{
		Route:   "DELETE /api/exchanges/{vhost}/{name}",
		Summary: "Delete an exchange",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Discards: true,
	})

	GetExchangeLog = declare[ObjectPath, *ExchangeLog](sectionExchanges, Declaration{
		Route:   "GET /api/exchanges/{vhost}/{name}/log",
		Summary: "Get the log of an exchange",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	PutExchangeLog = declare[PutExchangeLogRequest, PutResult](sectionExchanges, Declaration{
		Route:   "PUT /api/exchanges/{vhost}/{name}/log",
		Summary: "Log an exchange in a topic",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Conditional: true,
	})

	DeleteExchangeLog = declare[ObjectPath, NoContent](sectionExchanges, Declaration{
		Route:   "DELETE /api/exchanges/{vhost}/{name}/log",
		Summary: "Stop logging an exchange",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})
)

// PutExchangeRequest declares an exchange.
type PutExchangeRequest struct {
	ObjectPath
	Body ExchangeSettings
}

// DeleteExchangeRequest deletes an exchange.
type DeleteExchangeRequest struct {
	ObjectPath
	IfUnused bool `query:"if-unused"` // Fails if the exchange has bindings.
}

// PutExchangeLogRequest starts or changes the log of an exchange.
type PutExchangeLogRequest struct {
	ObjectPath
	LossGuard
	Body ExchangeLogSettings
}

// ExchangeLogSettings is the body of a PutExchangeLogRequest.
type ExchangeLogSettings struct {
	Topic      string `json:"topic,omitempty"`
	Partitions *Int   `json:"partitions,omitempty"`
	Retention  *int64 `json:"retention_ms,omitempty"` // -1 is unlimited
	// User is the user whose permissions the log has, by default the caller. Only an administrator may name another
	// user.
	User string `json:"user,omitempty"`
}

// ExchangeDetails describes a single exchange.
type ExchangeDetails struct {
	Exchange
	Incoming []struct{} `json:"incoming"`
	Outgoing []struct{} `json:"outgoing"`
}

// Exchange describes an exchange.
type Exchange struct {
	Name         string         `json:"name"`
	VHost        string         `json:"vhost"`
	Type         string         `json:"type"`
	Durable      bool           `json:"durable"`
	AutoDelete   bool           `json:"auto_delete"`
	Internal     bool           `json:"internal"`
	Arguments    map[string]any `json:"arguments"`
	Policy       *string        `json:"policy,omitempty"`
	By           string         `json:"user_who_performed_action"`
	MessageStats ExchangeStats  `json:"message_stats"`
	Log          *ExchangeLog   `json:"log,omitempty"`
	// Alternate is the alternate exchange that the arguments name, or else the policy.
	Alternate string `json:"alternate_exchange,omitempty"`
}

// ExchangeStats counts the messages published to an exchange and the copies it routed.
type ExchangeStats struct {
	In         int64 `json:"publish_in"`
	InDetails  Rate  `json:"publish_in_details"`
	Out        int64 `json:"publish_out"`
	OutDetails Rate  `json:"publish_out_details"`
}

// ExchangeLog describes an exchange log.
type ExchangeLog struct {
	ExchangeLogDefinition
	Partitions   int32  `json:"partitions"`
	Retention    int64  `json:"retention_ms"`
	State        string `json:"state"`            // running or blocked
	Reason       string `json:"reason,omitempty"` // why the log is blocked
	OutlivesUser bool   `json:"outlives_user"`
}

// ExchangeSettings is the part of a definition that is also the body of PUT /api/exchanges/{vhost}/{name}.
type ExchangeSettings struct {
	Type       string            `json:"type"`
	Durable    Bool              `json:"durable"`
	AutoDelete Bool              `json:"auto_delete"`
	Internal   Bool              `json:"internal"`
	Arguments  fieldtable.Object `json:"arguments"`
}

// ExchangeLogDefinition is an exchange log in responses and definitions files.
type ExchangeLogDefinition struct {
	Exchange string          `json:"exchange"`
	VHost    string          `json:"vhost,omitempty"`
	Topic    string          `json:"topic"`
	User     string          `json:"user,omitempty"`     // empty: no permissions apply
	Orphaned Bool            `json:"orphaned,omitempty"` // the user was deleted
	Kept     KeptPermissions `json:"kept_permissions,omitempty"`
}
