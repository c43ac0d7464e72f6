package admin

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func describePermission(p *kernel.Permission) definitions.Permission {
	return definitions.Permission{User: p.User, VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read}
}

// permissionRows returns the response with the permissions that match want.
func (c *caller) permissionRows(want func(kernel.Permission) bool) *rest.Rows[definitions.Permission] {
	rows := slices.DeleteFunc(c.s.broker.Permissions(), func(p kernel.Permission) bool { return !want(p) })
	return rest.List(rows, func(p *kernel.Permission) string { return p.User }, describePermission)
}

func listPermissions(c *caller, _ *api.NoParameters) (*rest.Rows[definitions.Permission], error) {
	return c.permissionRows(func(kernel.Permission) bool { return true }), nil
}

func userPermissions(c *caller, req *api.UserPath) (*rest.Rows[definitions.Permission], error) {
	return c.permissionRows(func(p kernel.Permission) bool { return p.User == req.User }), nil
}

func vhostPermissions(c *caller, req *api.TenantPath) (*rest.Rows[definitions.Permission], error) {
	if !c.s.topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	return c.permissionRows(func(p kernel.Permission) bool { return p.Tenant == req.VHost }), nil
}

func getPermission(c *caller, req *api.TenantUserPath) (*definitions.Permission, error) {
	p, err := c.s.broker.Permission(req.VHost, req.User)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	return new(describePermission(&p)), nil
}

func putPermission(c *caller, req *api.PutPermissionRequest) (api.PutResult, error) {
	body := req.Body
	if err := definitions.RequireKeys("configure", body.Configure == nil,
		"write", body.Write == nil, "read", body.Read == nil); err != nil {
		return api.PutResult{}, err
	}

	_, absent := c.s.broker.Permission(req.VHost, req.User)
	p := kernel.Permission{
		Tenant:    req.VHost,
		User:      req.User,
		Configure: *body.Configure,
		Write:     *body.Write,
		Read:      *body.Read,
	}
	c.Audit(definitions.PermissionFields(&p))
	if err := c.s.broker.PutPermission(c.ctx, p); err != nil {
		return api.PutResult{}, permissionError(err)
	}
	return api.PutResult{Created: absent != nil}, nil
}

// permissionError translates a missing user or virtual host into RabbitMQ's error.
func permissionError(err error) error {
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return rest.BadRequest("vhost_or_user_not_found")
	}
	return err
}

func deletePermission(c *caller, req *api.TenantUserPath) (api.NoContent, error) {
	err := c.s.broker.DropPermission(c.ctx, req.VHost, req.User)
	if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, err
}

func describeTopicPermission(p *kernel.TopicPermission) definitions.TopicPermission {
	return definitions.TopicPermission{User: p.User, VHost: p.Tenant, Exchange: p.Exchange, Write: p.Write, Read: p.Read}
}

// topicPermissions returns the topic permissions that match want.
func (c *caller) topicPermissions(want func(kernel.TopicPermission) bool) []kernel.TopicPermission {
	return slices.DeleteFunc(c.s.broker.TopicPermissions(), func(p kernel.TopicPermission) bool { return !want(p) })
}

// topicPermissionsAt returns the topic permissions of a user in a virtual host.
func (c *caller) topicPermissionsAt(path api.TenantUserPath) []kernel.TopicPermission {
	return c.topicPermissions(func(p kernel.TopicPermission) bool { return p.Tenant == path.VHost && p.User == path.User })
}

func topicPermissionRows(rows []kernel.TopicPermission) *rest.Rows[definitions.TopicPermission] {
	return rest.List(rows, func(p *kernel.TopicPermission) string { return p.User }, describeTopicPermission)
}

func listTopicPermissions(c *caller, _ *api.NoParameters) (*rest.Rows[definitions.TopicPermission], error) {
	return topicPermissionRows(c.s.broker.TopicPermissions()), nil
}

func userTopicPermissions(c *caller, req *api.UserPath) (*rest.Rows[definitions.TopicPermission], error) {
	return topicPermissionRows(c.topicPermissions(func(p kernel.TopicPermission) bool { return p.User == req.User })), nil
}

func vhostTopicPermissions(c *caller, req *api.TenantPath) (*rest.Rows[definitions.TopicPermission], error) {
	if !c.s.topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	return topicPermissionRows(c.topicPermissions(func(p kernel.TopicPermission) bool { return p.Tenant == req.VHost })), nil
}

func getTopicPermissions(c *caller, req *api.TenantUserPath) (*rest.Rows[definitions.TopicPermission], error) {
	rows := c.topicPermissionsAt(*req)
	if len(rows) == 0 {
		return nil, rest.ErrNotFound
	}
	return topicPermissionRows(rows), nil
}

func putTopicPermission(c *caller, req *api.PutTopicPermissionRequest) (api.PutResult, error) {
	body := req.Body
	if err := definitions.RequireKeys("exchange", body.Exchange == nil,
		"write", body.Write == nil, "read", body.Read == nil); err != nil {
		return api.PutResult{}, err
	}

	p := kernel.TopicPermission{
		Tenant:   req.VHost,
		User:     req.User,
		Exchange: *body.Exchange,
		Write:    *body.Write,
		Read:     *body.Read,
	}
	c.Audit(definitions.TopicPermissionFields(&p))
	created := true
	for _, old := range c.topicPermissionsAt(req.TenantUserPath) {
		created = created && old.Exchange != p.Exchange
	}

	if err := c.s.broker.PutTopicPermission(c.ctx, p); err != nil {
		return api.PutResult{}, permissionError(err)
	}
	c.warn(users.TopicExchangeWarning(p.Exchange))
	return api.PutResult{Created: created}, nil
}

func deleteTopicPermissions(c *caller, req *api.TopicPermissionPath) (api.NoContent, error) {
	err := c.s.broker.DropTopicPermission(c.ctx, req.VHost, req.User, req.Exchange)
	if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, err
}
