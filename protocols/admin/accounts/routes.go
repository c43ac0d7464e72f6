// Package accounts has the handlers of the HTTP API that say who may do what: users, roles, external identities,
// permissions, rules and quotas.
package accounts

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// AddOperations gives each operation of this package its handler.
func AddOperations(r *rest.Router[*request.Caller]) {
	// What the user may do.
	rest.Handle(r, api.GetAllowed, getAllowed)

	// Users, roles and external identities.
	rest.HandleList(r, api.ListUsers, listUsers)
	rest.HandleList(r, api.ListUsersWithoutPermissions, listUsersWithoutPermissions)
	rest.Handle(r, api.GetUser, getUser)
	rest.Handle(r, api.PutUser, putUser)
	rest.HandleDiscard(r, api.DeleteUser, previewDeleteUser, deleteUser)
	rest.HandleDiscard(r, api.DeleteUsers, previewDeleteUsers, deleteUsers)
	rest.HandleList(r, api.PreviewUserDeletion, previewUserDeletion)
	rest.HandleList(r, api.ListRoles, listRoles)
	rest.Handle(r, api.GetRole, getRole)
	rest.Handle(r, api.PutRole, putRole)
	rest.Handle(r, api.PatchRole, patchRole)
	rest.Handle(r, api.DeleteRolePermission, deleteRolePermission)
	rest.Handle(r, api.DeleteRole, deleteRole)
	rest.HandleList(r, api.ListIdentities, listIdentities)
	rest.HandleDiscard(r, api.RevokeIdentity, previewRevocation, revokeIdentity)
	rest.Handle(r, api.MatchRevocation, matchRevocation)
	rest.Handle(r, api.RestoreIdentity, restoreIdentity)

	// RabbitMQ's permissions.
	rest.HandleList(r, api.ListPermissions, listPermissions)
	rest.HandleList(r, api.ListUserPermissions, userPermissions)
	rest.HandleList(r, api.ListVHostPermissions, vhostPermissions)
	rest.Handle(r, api.GetPermission, getPermission)
	rest.Handle(r, api.PutPermission, putPermission)
	rest.Handle(r, api.DeletePermission, deletePermission)
	rest.HandleList(r, api.ListTopicPermissions, listTopicPermissions)
	rest.HandleList(r, api.ListUserTopicPermissions, userTopicPermissions)
	rest.HandleList(r, api.ListVHostTopicPermissions, vhostTopicPermissions)
	rest.HandleList(r, api.GetTopicPermissions, getTopicPermissions)
	rest.Handle(r, api.PutTopicPermission, putTopicPermission)
	rest.Handle(r, api.DeleteTopicPermissions, deleteTopicPermissions)

	// Rules.
	rest.HandleList(r, api.ListAccess, listAccess)
	rest.HandleList(r, api.ListUserAccess, userAccess)
	rest.HandleList(r, api.ListRules, listRules)
	rest.HandleList(r, api.ListUserRules, userRules)
	rest.HandleList(r, api.ListVHostRules, vhostRules)
	rest.Handle(r, api.GetRules, getRules)
	rest.Handle(r, api.PutRules, putRules)
	rest.Handle(r, api.AddRules, addRules)
	rest.Handle(r, api.MatchRules, matchRules)
	rest.Handle(r, api.RemoveRules, removeRules)
	rest.Handle(r, api.DeleteRules, deleteRules)
	rest.Handle(r, api.AddRoleRules, addRoleRules)
	rest.Handle(r, api.MatchRoleRules, matchRoleRules)
	rest.Handle(r, api.RemoveRoleRules, removeRoleRules)
	rest.Handle(r, api.DeleteRoleRules, deleteRoleRules)
	rest.Handle(r, api.TestRules, testRules)

	// Quotas, which RabbitMQ calls limits.
	rest.HandleList(r, api.ListQuotas, listQuotas)
	rest.Handle(r, api.PutQuotas, putQuotas)
	rest.HandleList(r, api.ListMemory, listMemory)
	rest.HandleList(r, api.ListVHostLimits, listVHostLimits)
	rest.Handle(r, api.GetVHostLimit, getVHostLimit)
	rest.Handle(r, api.PutVHostLimit, putVHostLimit)
	rest.Handle(r, api.DeleteVHostLimit, deleteVHostLimit)
	rest.HandleList(r, api.ListUserLimits, listUserLimits)
	rest.Handle(r, api.GetUserLimit, getUserLimit)
	rest.Handle(r, api.PutUserLimit, putUserLimit)
	rest.Handle(r, api.DeleteUserLimit, deleteUserLimit)
}
