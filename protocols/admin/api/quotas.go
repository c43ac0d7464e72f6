package api

import "github.com/trivium-mq/trivium/kernel"

// The operations for quotas, which RabbitMQ calls limits.
var (
	ListQuotas = declare[ListQuotasRequest, List[Quota]](sectionQuotas, Declaration{
		Route:   "GET /api/quotas[/{vhost}]",
		Summary: "List quotas",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	PutQuotas = declare[PutQuotasRequest, NoContent](sectionQuotas, Declaration{
		Route:   "PUT /api/quotas",
		Summary: "Set or remove quotas",
		Role:    RoleAdministrator,
		Audit:   AuditChange,

		Conditional: true,
	})

	ListMemory = declare[TenantPath, List[Memory]](sectionQuotas, Declaration{
		Route:   "GET /api/memory[/{vhost}]",
		Summary: "List the memory of each tenant",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	ListVHostLimits = declare[TenantPath, List[Limits]](sectionQuotas, Declaration{
		Route:   "GET /api/vhost-limits[/{vhost}]",
		Summary: "List tenant limits",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetVHostLimit = declare[ObjectPath, *LimitSettings](sectionQuotas, Declaration{
		Route:   "GET /api/vhost-limits/{vhost}/{name}",
		Summary: "Get a tenant limit",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	PutVHostLimit = declare[PutVHostLimitRequest, NoContent](sectionQuotas, Declaration{
		Route:   "PUT /api/vhost-limits/{vhost}/{name}",
		Summary: "Create or change a tenant limit",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		Lenient: true,

		Conditional: true,
	})

	DeleteVHostLimit = declare[ObjectPath, NoContent](sectionQuotas, Declaration{
		Route:   "DELETE /api/vhost-limits/{vhost}/{name}",
		Summary: "Delete a tenant limit",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		Lenient: true,
	})

	ListUserLimits = declare[UserPath, List[Limits]](sectionQuotas, Declaration{
		Route:   "GET /api/user-limits[/{user}]",
		Summary: "List user limits",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetUserLimit = declare[UserLimitPath, *LimitSettings](sectionQuotas, Declaration{
		Route:   "GET /api/user-limits/{user}/{name}",
		Summary: "Get a user limit",
		Role:    RoleMonitoring,
		Audit:   NotAudited,
	})

	PutUserLimit = declare[PutUserLimitRequest, NoContent](sectionQuotas, Declaration{
		Route:   "PUT /api/user-limits/{user}/{name}",
		Summary: "Create or change a user limit",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		Lenient: true,

		Conditional: true,
	})

	DeleteUserLimit = declare[UserLimitPath, NoContent](sectionQuotas, Declaration{
		Route:   "DELETE /api/user-limits/{user}/{name}",
		Summary: "Delete a user limit",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		Lenient: true,
	})
)

// ListQuotasRequest lists the quotas of one tenant, or all quotas.
type ListQuotasRequest struct {
	TenantPath
	WithUsers bool `query:"with_users"` // Adds to a tenant's quotas those of users, which apply in every tenant.
}

// PutQuotasRequest sets and removes quotas.
type PutQuotasRequest struct {
	Body  QuotaSettings
	Items []Quota
}

// QuotaSettings holds the quotas to change in one scope.
type QuotaSettings struct {
	QuotaScope
	Limits map[string]*int64 `json:"limits"` // by name; null removes a quota
}

// PutVHostLimitRequest sets a limit of a tenant.
type PutVHostLimitRequest struct {
	ObjectPath
	Body LimitSettings
}

// UserLimitPath names a limit of a user.
type UserLimitPath struct {
	UserPath
	Name string `path:"name"`
}

// PutUserLimitRequest sets a limit of a user.
type PutUserLimitRequest struct {
	UserLimitPath
	Body LimitSettings
}

// LimitSettings holds the value of a limit, which is required.
type LimitSettings struct {
	Value *int64 `json:"value"`
}

// Quota describes one quota.
type Quota struct {
	QuotaScope
	Name  string `json:"name"`
	Limit int64  `json:"limit"`
	Usage *int64 `json:"usage"` // null for a quota that applies to each user separately
	ETag  string `json:"etag"`  // for the header If-Match of a PUT that names only this quota
}

// Memory is the memory of a virtual host on the node where it holds the most, in bytes.
type Memory struct {
	VHost string           `json:"vhost"`
	Total int64            `json:"total"`
	Kinds map[string]int64 `json:"kinds"`
}

// Limits describes the limits of a virtual host or a user.
type Limits struct {
	VHost string        `json:"vhost,omitempty"`
	User  string        `json:"user,omitempty"`
	Value kernel.Quotas `json:"value"`
}

// QuotaScope is the JSON form of quota.Scope.
type QuotaScope struct {
	VHost    string `json:"vhost,omitempty"`
	User     string `json:"user,omitempty"`
	EachUser Bool   `json:"each_user,omitempty"`
}
