package admin

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// These are RabbitMQ's routes for quotas, which it calls limits. See also quotas.go.

// limitsInfo describes the limits of a virtual host or a user.
type limitsInfo struct {
	VHost string        `json:"vhost,omitempty"`
	User  string        `json:"user,omitempty"`
	Value kernel.Quotas `json:"value"`
}

func writeLimits(c *call, rows []limitsInfo) error {
	rows = slices.DeleteFunc(rows, func(l limitsInfo) bool { return len(l.Value) == 0 })
	return list(c, rows, func(l *limitsInfo) string { return l.VHost + l.User }, func(l *limitsInfo) any { return l })
}

// listVHostLimits is GET /api/vhost-limits[/{vhost}].
func listVHostLimits(c *call) error {
	vhosts := c.args
	if len(vhosts) == 0 {
		vhosts = c.visibleVHosts()
	}
	rows := []limitsInfo{}
	for _, name := range vhosts {
		if t, err := c.s.topology.Tenant(name); err == nil {
			rows = append(rows, limitsInfo{VHost: name, Value: t.Quotas})
		}
	}
	return writeLimits(c, rows)
}

// listUserLimits is GET /api/user-limits[/{user}]. Users without the monitoring role see
// only their own limits.
func listUserLimits(c *call) error {
	rows := []limitsInfo{}
	for _, u := range c.s.broker.Users() {
		if (len(c.args) == 0 || u.Name == c.args[0]) && (u.Name == c.user.Name || c.hasRole(roleMonitoring)) {
			rows = append(rows, limitsInfo{User: u.Name, Value: u.Quotas})
		}
	}
	if len(c.args) > 0 && len(rows) == 0 {
		return errNotFound
	}
	return writeLimits(c, rows)
}

// setQuotas changes the quotas of the virtual host or user in the path.
type setQuotas func(c *call, change func(kernel.Quotas) kernel.Quotas) error

func setVHostQuotas(c *call, change func(kernel.Quotas) kernel.Quotas) error {
	return c.s.topology.SetTenantQuotas(c.r.Context(), c.args[0], change)
}

func setUserQuotas(c *call, change func(kernel.Quotas) kernel.Quotas) error {
	return c.s.broker.SetUserQuotas(c.r.Context(), c.args[0], change)
}

// putLimit is PUT /api/vhost-limits/{vhost}/{name} and /api/user-limits/{user}/{name}.
func putLimit(set setQuotas) handler {
	return func(c *call) error {
		var body struct {
			Value *int64 `json:"value"`
		}
		if err := c.read(&body); err != nil {
			return err
		}
		if err := definitions.RequireKeys("value", body.Value == nil); err != nil {
			return err
		}

		auditOf(c.r).add(fields{"value": *body.Value})
		if err := set(c, func(q kernel.Quotas) kernel.Quotas { return q.With(kernel.Quotas{c.args[1]: *body.Value}) }); err != nil {
			return err
		}
		return c.noContent()
	}
}

// deleteLimit removes a limit. As in RabbitMQ, a limit that is not set is not an error.
func deleteLimit(set setQuotas) handler {
	return func(c *call) error {
		if err := set(c, func(q kernel.Quotas) kernel.Quotas { return q.Without(c.args[1]) }); err != nil {
			return err
		}
		return c.noContent()
	}
}
