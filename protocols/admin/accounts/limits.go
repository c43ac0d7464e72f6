package accounts

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// These are RabbitMQ's routes for quotas, which it calls limits. See also quotas.go.

// limitRows returns rows as a list response, without the tenants or users that have no limits.
func limitRows(rows []api.Limits) *rest.Rows[api.Limits] {
	rows = slices.DeleteFunc(rows, func(l api.Limits) bool { return len(l.Value) == 0 })
	return rest.Items(rows, func(l *api.Limits) string { return l.VHost + l.User })
}

func listVHostLimits(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Limits], error) {
	rows := []api.Limits{}
	for _, name := range c.SelectedVHosts(req.VHost) {
		if t, err := c.Topology.Tenant(name); err == nil {
			rows = append(rows, api.Limits{VHost: name, Value: t.Quotas})
		}
	}
	return limitRows(rows), nil
}

// listUserLimits lists the limits of users. Users without the monitoring tag see only their own.
func listUserLimits(c *request.Caller, req *api.UserPath) (*rest.Rows[api.Limits], error) {
	rows := []api.Limits{}
	for _, u := range c.Broker.Users() {
		if (req.User == "" || u.Name == req.User) && (u.Name == c.User.Name || c.HasRole(api.RoleMonitoring)) {
			rows = append(rows, api.Limits{User: u.Name, Value: u.Quotas})
		}
	}
	if req.User != "" && len(rows) == 0 {
		return nil, rest.ErrNotFound
	}
	return limitRows(rows), nil
}

func getVHostLimit(c *request.Caller, req *api.ObjectPath) (*api.LimitSettings, error) {
	return limit(c, quota.Scope{Tenant: req.VHost}, req.Name)
}

func getUserLimit(c *request.Caller, req *api.UserLimitPath) (*api.LimitSettings, error) {
	return limit(c, quota.Scope{User: req.User}, req.Name)
}

func limit(c *request.Caller, scope quota.Scope, name string) (*api.LimitSettings, error) {
	value, ok := quota.SetIn(c.Broker.View.State(), scope)[name]
	if !ok {
		return nil, rest.ErrNotFound
	}
	return &api.LimitSettings{Value: &value}, nil
}

// quotaChange returns the new quotas of a virtual host or user given the old quotas.
type quotaChange = func(kernel.Quotas) kernel.Quotas

// setLimit audits and returns the change that sets a limit.
func setLimit(c *request.Caller, name string, body api.LimitSettings) (quotaChange, error) {
	if err := definitions.RequireKeys("value", body.Value == nil); err != nil {
		return nil, err
	}

	c.Audit(request.Fields{"value": *body.Value})
	return func(q kernel.Quotas) kernel.Quotas { return q.With(kernel.Quotas{name: *body.Value}) }, nil
}

// removeLimit returns the change that removes a limit. As in RabbitMQ, removing a limit that is not set is not an
// error.
func removeLimit(name string) quotaChange {
	return func(q kernel.Quotas) kernel.Quotas { return q.Without(name) }
}

func putVHostLimit(c *request.Caller, req *api.PutVHostLimitRequest) (api.NoContent, error) {
	change, err := setLimit(c, req.Name, req.Body)
	if err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, c.Topology.SetTenantQuotas(c.Ctx, req.VHost, change)
}

func deleteVHostLimit(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	return api.NoContent{}, c.Topology.SetTenantQuotas(c.Ctx, req.VHost, removeLimit(req.Name))
}

func putUserLimit(c *request.Caller, req *api.PutUserLimitRequest) (api.NoContent, error) {
	change, err := setLimit(c, req.Name, req.Body)
	if err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, c.Broker.SetUserQuotas(c.Ctx, req.User, change)
}

func deleteUserLimit(c *request.Caller, req *api.UserLimitPath) (api.NoContent, error) {
	return api.NoContent{}, c.Broker.SetUserQuotas(c.Ctx, req.User, removeLimit(req.Name))
}
