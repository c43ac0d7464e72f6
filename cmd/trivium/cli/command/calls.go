package command

import (
	"cmp"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Requests that several commands send.
var (
	NoParameters api.NoParameters
	AllTenants   api.TenantPath

	ClusterStatusCall = api.GetCluster.Call(NoParameters)
)

// SelectedTenant returns the tenant of the objects that a command names.
func (a *App) SelectedTenant() api.TenantPath {
	return api.TenantPath{VHost: cmp.Or(a.Tenant, DefaultTenant)}
}

// ListedTenant returns the tenant to which a list command is restricted. An empty name selects all tenants.
func (a *App) ListedTenant() api.TenantPath { return api.TenantPath{VHost: a.Tenant} }

// Object names an object in the selected tenant.
func (a *App) Object(name string) api.ObjectPath {
	return api.ObjectPath{VHost: a.SelectedTenant().VHost, Name: name}
}

// UserInTenant names a user in the selected tenant.
func (a *App) UserInTenant(user string) api.TenantUserPath {
	return api.TenantUserPath{VHost: a.SelectedTenant().VHost, User: user}
}

// RoleInTenant names a role's permissions in the selected tenant.
func (a *App) RoleInTenant(role string) api.RoleTenantPath {
	return api.RoleTenantPath{NamePath: api.NamePath{Name: role}, VHost: a.SelectedTenant().VHost}
}

// ListCall returns the request of a list command.
type ListCall func(*App) api.Call

// Whole returns a ListCall that ignores --tenant, for objects that belong to no tenant.
func Whole[Request, Response any](op api.Operation[Request, Response]) ListCall {
	return func(*App) api.Call {
		var everything Request
		return op.Call(everything)
	}
}

// ByTenant returns a ListCall for the objects of the tenant that --tenant names, or of all tenants without that flag.
func ByTenant[Response any](op api.Operation[api.TenantPath, Response]) ListCall {
	return func(a *App) api.Call { return op.Call(a.ListedTenant()) }
}

// WholeOrByTenant returns a ListCall for a list that has two API operations. It calls the operation one if a tenant is
// selected, and otherwise the operation all.
func WholeOrByTenant[Response any](
	all api.Operation[api.NoParameters, Response],
	one api.Operation[api.TenantPath, Response],
) ListCall {
	return func(a *App) api.Call {
		if a.Tenant == "" {
			return all.Call(NoParameters)
		}
		return one.Call(a.ListedTenant())
	}
}
