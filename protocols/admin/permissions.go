package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

func describePermission(p *kernel.Permission) any {
	return definitions.Permission{User: p.User, VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read}
}

// listPermissions lists the permissions that match want.
func listPermissions(want func(c *call, p *kernel.Permission) bool) handler {
	return func(c *call) error {
		rows := []kernel.Permission{}
		for _, p := range c.s.broker.Permissions() {
			if want(c, &p) {
				rows = append(rows, p)
			}
		}
		return list(c, rows, func(p *kernel.Permission) string { return p.User }, func(p *kernel.Permission) any { return describePermission(p) })
	}
}

func everyPermission(*call, *kernel.Permission) bool      { return true }
func permissionOf(c *call, p *kernel.Permission) bool     { return p.User == c.args[0] }
func permissionWithin(c *call, p *kernel.Permission) bool { return p.Tenant == c.args[0] }

// vhostPermissions is GET /api/vhosts/{vhost}/permissions.
func vhostPermissions(c *call) error {
	if !c.s.topology.HasTenant(c.args[0]) {
		return errNotFound
	}
	return listPermissions(permissionWithin)(c)
}

// getPermission is GET /api/permissions/{vhost}/{user}.
func getPermission(c *call) error {
	p, err := c.s.broker.Permission(c.args[0], c.args[1])
	if err != nil {
		return errNotFound
	}
	return writeObject(c, describePermission(&p))
}

// putPermission is PUT /api/permissions/{vhost}/{user}.
func putPermission(c *call) error {
	var body struct{ Configure, Write, Read *string }
	if err := c.read(&body); err != nil {
		return err
	}
	if err := definitions.RequireKeys("configure", body.Configure == nil, "write", body.Write == nil, "read", body.Read == nil); err != nil {
		return err
	}

	_, absent := c.s.broker.Permission(c.args[0], c.args[1])
	p := kernel.Permission{Tenant: c.args[0], User: c.args[1], Configure: *body.Configure, Write: *body.Write, Read: *body.Read}
	auditOf(c.r).add(definitions.PermissionFields(&p))
	if err := c.s.broker.PutPermission(c.r.Context(), p); err != nil {
		return permissionError(err)
	}
	return c.createdOrUpdated(absent != nil)
}

// permissionError translates a missing user or virtual host into RabbitMQ's error.
func permissionError(err error) error {
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return badRequest("vhost_or_user_not_found")
	}
	return err
}

// deletePermission is DELETE /api/permissions/{vhost}/{user}.
func deletePermission(c *call) error {
	err := c.s.broker.DropPermission(c.r.Context(), c.args[0], c.args[1])
	if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
		return errNotFound
	}
	if err != nil {
		return err
	}
	return c.noContent()
}

func describeTopicPermission(p *kernel.TopicPermission) any {
	return definitions.TopicPermission{User: p.User, VHost: p.Tenant, Exchange: p.Exchange, Write: p.Write, Read: p.Read}
}

// topicPermissions returns the topic permissions that match want.
func (c *call) topicPermissions(want func(c *call, p *kernel.TopicPermission) bool) []kernel.TopicPermission {
	rows := []kernel.TopicPermission{}
	for _, p := range c.s.broker.TopicPermissions() {
		if want(c, &p) {
			rows = append(rows, p)
		}
	}
	return rows
}

func topicPermissionsOf(c *call, rows []kernel.TopicPermission) error {
	return list(c, rows, func(p *kernel.TopicPermission) string { return p.User },
		func(p *kernel.TopicPermission) any { return describeTopicPermission(p) })
}

// listTopicPermissions lists the topic permissions that match want.
func listTopicPermissions(want func(c *call, p *kernel.TopicPermission) bool) handler {
	return func(c *call) error { return topicPermissionsOf(c, c.topicPermissions(want)) }
}

func everyTopicPermission(*call, *kernel.TopicPermission) bool      { return true }
func topicPermissionOf(c *call, p *kernel.TopicPermission) bool     { return p.User == c.args[0] }
func topicPermissionWithin(c *call, p *kernel.TopicPermission) bool { return p.Tenant == c.args[0] }

func topicPermissionBetween(c *call, p *kernel.TopicPermission) bool {
	return p.Tenant == c.args[0] && p.User == c.args[1]
}

// vhostTopicPermissions is GET /api/vhosts/{vhost}/topic-permissions.
func vhostTopicPermissions(c *call) error {
	if !c.s.topology.HasTenant(c.args[0]) {
		return errNotFound
	}
	return listTopicPermissions(topicPermissionWithin)(c)
}

// getTopicPermissions is GET /api/topic-permissions/{vhost}/{user}.
func getTopicPermissions(c *call) error {
	rows := c.topicPermissions(topicPermissionBetween)
	if len(rows) == 0 {
		return errNotFound
	}
	return topicPermissionsOf(c, rows)
}

// putTopicPermission is PUT /api/topic-permissions/{vhost}/{user}.
func putTopicPermission(c *call) error {
	var body struct{ Exchange, Write, Read *string }
	if err := c.read(&body); err != nil {
		return err
	}
	if err := definitions.RequireKeys("exchange", body.Exchange == nil, "write", body.Write == nil, "read", body.Read == nil); err != nil {
		return err
	}

	p := kernel.TopicPermission{Tenant: c.args[0], User: c.args[1], Exchange: *body.Exchange, Write: *body.Write, Read: *body.Read}
	auditOf(c.r).add(definitions.TopicPermissionFields(&p))
	created := true
	for _, old := range c.topicPermissions(topicPermissionBetween) {
		created = created && old.Exchange != p.Exchange
	}

	if err := c.s.broker.PutTopicPermission(c.r.Context(), p); err != nil {
		return permissionError(err)
	}
	return c.createdOrUpdated(created)
}

// deleteTopicPermissions is DELETE /api/topic-permissions/{vhost}/{user}[/{exchange}].
func deleteTopicPermissions(c *call) error {
	exchange := ""
	if len(c.args) == 3 {
		exchange = c.args[2]
	}
	err := c.s.broker.DropTopicPermission(c.r.Context(), c.args[0], c.args[1], exchange)
	if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
		return errNotFound
	}
	if err != nil {
		return err
	}
	return c.noContent()
}
