package api

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// The operations for users, roles and external identities.
var (
	ListUsers = declare[NoParameters, List[User]](sectionAccess, Declaration{
		Route:   "GET /api/users",
		Summary: "List users",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListUsersWithoutPermissions = declare[NoParameters, List[User]](sectionAccess, Declaration{
		Route:   "GET /api/users/without-permissions",
		Summary: "List the users without permissions",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetUser = declare[UserPath, *User](sectionAccess, Declaration{
		Route:   "GET /api/users/{user}",
		Summary: "Get a user",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutUser = declare[PutUserRequest, PutResult](sectionAccess, Declaration{
		Route:   "PUT /api/users/{user}",
		Summary: "Create or change a user",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		Lenient: true,

		Conditional: true,
	})

	DeleteUser = declare[UserPath, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/users/{user}",
		Summary: "Delete a user",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		Lenient: true,

		Discards: true,
	})

	DeleteUsers = declare[DeleteUsersRequest, NoContent](sectionAccess, Declaration{
		Route:   "POST /api/users/bulk-delete",
		Summary: "Delete several users",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		Lenient: true,

		Discards: true,
	})

	PreviewUserDeletion = declare[UserPath, List[Owned]](sectionAccess, Declaration{
		Route:   "GET /api/users/{user}/deletion",
		Summary: "List the objects that act for a user",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})

	ListRoles = declare[NoParameters, List[RoleDefinition]](sectionAccess, Declaration{
		Route:   "GET /api/roles",
		Summary: "List roles",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})

	GetRole = declare[NamePath, *RoleDefinition](sectionAccess, Declaration{
		Route:   "GET /api/roles/{name}",
		Summary: "Get a role",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
		Columns: true,
	})

	PutRole = declare[PutRoleRequest, PutResult](sectionAccess, Declaration{
		Route:   "PUT /api/roles/{name}",
		Summary: "Create or change a role",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		DryRun:  ListsStops,

		Conditional: true,
	})

	PatchRole = declare[PatchRoleRequest, NoContent](sectionAccess, Declaration{
		Route:   "PATCH /api/roles/{name}",
		Summary: "Change a part of a role atomically, creating the role if necessary",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		DryRun:  ListsStops,
	})

	DeleteRolePermission = declare[RoleTenantPath, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/roles/{name}/permissions/{vhost}",
		Summary: "Delete a role's patterns and rules in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
	})

	DeleteRole = declare[NamePath, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/roles/{name}",
		Summary: "Delete a role",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		DryRun:  ListsStops,
	})

	ListIdentities = declare[ListIdentitiesRequest, List[Identity]](sectionAccess, Declaration{
		Route:   "GET /api/identities",
		Summary: "List external identities",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})

	RevokeIdentity = declare[UserPath, NoContent](sectionAccess, Declaration{
		Route:   "PUT /api/identities/{user}/revocation",
		Summary: "Revoke an external identity",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
		DryRun:  ListsStops,

		Conditional: true,
		Discards:    true,
	})

	RestoreIdentity = declare[UserPath, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/identities/{user}/revocation",
		Summary: "Restore an external identity",
		Role:    RoleAdministrator,
		Audit:   AuditChange,
	})
)

// PutUserRequest creates or changes a user.
type PutUserRequest struct {
	UserPath
	Body UserSettings
}

// DeleteUsersRequest deletes several users, and ignores names that do not exist.
type DeleteUsersRequest struct {
	Body UserNames
}

// UserNames is the body of a DeleteUsersRequest.
type UserNames struct {
	Users []string `json:"users"`
}

// PutRoleRequest creates or replaces a role. The name in the path overrides that in the body.
type PutRoleRequest struct {
	NamePath
	Body RoleDefinition
}

// PatchRoleRequest changes a part of a role.
type PatchRoleRequest struct {
	NamePath
	Body RolePatch
}

// RolePatch holds the parts of a role to change. Omitted parts stay as they are.
type RolePatch struct {
	Description *string        `json:"description,omitempty"`
	Tags        *Tags          `json:"tags,omitempty"`
	Permissions []RolePatterns `json:"permissions,omitempty"`
}

// RolePatterns replaces the patterns of a role in a tenant. Its rules there stay.
type RolePatterns struct {
	VHost     string      `json:"vhost"`
	Configure string      `json:"configure"`
	Write     string      `json:"write"`
	Read      string      `json:"read"`
	Topics    []TopicRule `json:"topics,omitempty"` // each replaces the topic rule for the same exchange
}

// RoleTenantPath names a role's patterns and rules in a tenant.
type RoleTenantPath struct {
	NamePath
	VHost string `path:"vhost"` // A tenant name, in which * matches any text.
}

// ListIdentitiesRequest selects external identities.
type ListIdentitiesRequest struct {
	Revoked bool `query:"revoked"` // Lists only the revoked identities, without their connections, sessions and queues.
}

// User describes a user in listings and exports.
type User struct {
	Name      string        `json:"name"`
	Hash      string        `json:"password_hash"`
	Algorithm string        `json:"hashing_algorithm,omitempty"`
	Tags      []string      `json:"tags"`
	Limits    kernel.Quotas `json:"limits"`
	Roles     []string      `json:"roles,omitempty"`
	auth.ExportedScram
}

// Owned is an object that acts with a user's permissions, and what a change does to it.
type Owned struct {
	VHost string `json:"vhost"`
	Kind  string `json:"kind"` // binding, exchange_log, route, shovel, policy or queue
	Name  string `json:"name"`
	User  string `json:"user"`
	// Stops is set if the object, or the part of it that Effect names, ends.
	Stops  bool   `json:"stops"`
	Effect string `json:"effect"`
}

// Identity describes an external identity.
type Identity struct {
	Name          string    `json:"name"`
	Authenticator string    `json:"authenticator"`
	Connections   int       `json:"connections"`
	Sessions      int       `json:"sessions"`
	Queues        int       `json:"queues"` // the number of queues that the identity has declared
	Revoked       bool      `json:"revoked"`
	RevokedAt     time.Time `json:"revoked_at,omitzero"`
}

// UserSettings is the part of a definition that is also the body of PUT /api/users/{name}.
type UserSettings struct {
	Password  *string `json:"password,omitempty"`
	Hash      *string `json:"password_hash,omitempty"`
	Algorithm string  `json:"hashing_algorithm,omitempty"`
	Tags      *Tags   `json:"tags,omitempty"`
	// Roles, a Trivium extension, stay unchanged if they are omitted.
	Roles *[]string `json:"roles,omitempty"`
	// Keep leaves the password unchanged. It is a Trivium extension.
	Keep Bool `json:"keep_password,omitempty"`
	// KeepTags leaves the tags unchanged, and takes the place of tags. It is a Trivium extension.
	KeepTags Bool `json:"keep_tags,omitempty"`
	// The SCRAM keys are a Trivium extension too.
	auth.ExportedScram
}
