package api

// The operations for RabbitMQ's permissions.
var (
	ListPermissions = declare[NoParameters, List[Permission]](sectionAccess, Declaration{
		Route:   "GET /api/permissions",
		Summary: "List permissions",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListUserPermissions = declare[UserPath, List[Permission]](sectionAccess, Declaration{
		Route:   "GET /api/users/{user}/permissions",
		Summary: "List the permissions of a user",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListVHostPermissions = declare[TenantPath, List[Permission]](sectionAccess, Declaration{
		Route:   "GET /api/vhosts/{vhost}/permissions",
		Summary: "List the permissions of a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetPermission = declare[TenantUserPath, *Permission](sectionAccess, Declaration{
		Route:   "GET /api/permissions/{vhost}/{user}",
		Summary: "Get a permission",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutPermission = declare[PutPermissionRequest, PutResult](sectionAccess, Declaration{
		Route:   "PUT /api/permissions/{vhost}/{user}",
		Summary: "Create or change a permission",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		Lenient: true,

		Conditional: true,
	})

	DeletePermission = declare[TenantUserPath, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/permissions/{vhost}/{user}",
		Summary: "Delete a permission",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		Lenient: true,
	})

	ListTopicPermissions = declare[NoParameters, List[TopicPermission]](sectionAccess, Declaration{
		Route:   "GET /api/topic-permissions",
		Summary: "List topic permissions",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListUserTopicPermissions = declare[UserPath, List[TopicPermission]](sectionAccess, Declaration{
		Route:   "GET /api/users/{user}/topic-permissions",
		Summary: "List the topic permissions of a user",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListVHostTopicPermissions = declare[TenantPath, List[TopicPermission]](sectionAccess, Declaration{
		Route:   "GET /api/vhosts/{vhost}/topic-permissions",
		Summary: "List the topic permissions of a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetTopicPermissions = declare[TenantUserPath, List[TopicPermission]](sectionAccess, Declaration{
		Route:   "GET /api/topic-permissions/{vhost}/{user}",
		Summary: "List a user's topic permissions in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	PutTopicPermission = declare[PutTopicPermissionRequest, PutResult](sectionAccess, Declaration{
		Route:   "PUT /api/topic-permissions/{vhost}/{user}",
		Summary: "Create or change a topic permission",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		Lenient: true,

		Conditional: true,
	})

	DeleteTopicPermissions = declare[TopicPermissionPath, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/topic-permissions/{vhost}/{user}[/{exchange}]",
		Summary: "Delete a user's topic permissions in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		Lenient: true,
	})
)

// PutPermissionRequest sets the patterns of a user in a tenant.
type PutPermissionRequest struct {
	TenantUserPath
	Body PermissionSettings
}

// PermissionSettings holds three regular expressions, which are all required.
type PermissionSettings struct {
	Configure *string `json:"configure"`
	Write     *string `json:"write"`
	Read      *string `json:"read"`
}

// PutTopicPermissionRequest sets the routing keys that a user may use on an exchange.
type PutTopicPermissionRequest struct {
	TenantUserPath
	Body TopicPermissionSettings
}

// TopicPermissionSettings holds an exchange and two regular expressions, which are all required.
type TopicPermissionSettings struct {
	Exchange *string `json:"exchange"`
	Write    *string `json:"write"`
	Read     *string `json:"read"`
}

// TopicPermissionPath names the topic permissions of a user in a tenant, or only the permission on one exchange.
type TopicPermissionPath struct {
	TenantUserPath
	Exchange string `path:"exchange"`
}

// Permission describes a user's permissions in a virtual host.
type Permission struct {
	User      string `json:"user"`
	VHost     string `json:"vhost"`
	Configure string `json:"configure"`
	Write     string `json:"write"`
	Read      string `json:"read"`
}

// TopicPermission describes the routing keys that a user may use on an exchange.
type TopicPermission struct {
	User     string `json:"user"`
	VHost    string `json:"vhost"`
	Exchange string `json:"exchange"`
	Write    string `json:"write"`
	Read     string `json:"read"`
}
