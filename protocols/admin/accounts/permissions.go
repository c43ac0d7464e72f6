package accounts

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func describePermission(p *kernel.Permission) api.Permission {
	return api.Permission{User: p.User, VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read}
}

// permissionRows returns the response with the permissions that match want.
func permissionRows(c *request.Caller, want func(kernel.Permission) bool) *rest.Rows[api.Permission] {
	rows := slices.DeleteFunc(c.Broker.Permissions(), func(p kernel.Permission) bool { return !want(p) })
	return rest.List(rows, func(p *kernel.Permission) string { return p.User }, describePermission)
}

func listPermissions(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.Permission], error) {
	return permissionRows(c, func(kernel.Permission) bool { return true }), nil
}

func userPermissions(c *request.Caller, req *api.UserPath) (*rest.Rows[api.Permission], error) {
	return permissionRows(c, func(p kernel.Permission) bool { return p.User == req.User }), nil
}

func vhostPermissions(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Permission], error) {
	if !c.Topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	return permissionRows(c, func(p kernel.Permission) bool { return p.Tenant == req.VHost }), nil
}

func getPermission(c *request.Caller, req *api.TenantUserPath) (*api.Permission, error) {
	p, err := c.Broker.Permission(req.VHost, req.User)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	return new(describePermission(&p)), nil
}

func putPermission(c *request.Caller, req *api.PutPermissionRequest) (api.PutResult, error) {
	body := req.Body
	if err := definitions.RequireKeys("configure", body.Configure == nil,
		"write", body.Write == nil, "read", body.Read == nil); err != nil {
		return api.PutResult{}, err
	}

	_, absent := c.Broker.Permission(req.VHost, req.User)
	p := kernel.Permission{
		Tenant:    req.VHost,
		User:      req.User,
		Configure: *body.Configure,
		Write:     *body.Write,
		Read:      *body.Read,
	}
	c.Audit(definitions.PermissionFields(&p))
	if err := c.Broker.PutPermission(c.Ctx, p); err != nil {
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

func deletePermission(c *request.Caller, req *api.TenantUserPath) (api.NoContent, error) {
	err := c.Broker.DropPermission(c.Ctx, req.VHost, req.User)
	if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, err
}

func describeTopicPermission(p *kernel.TopicPermission) api.TopicPermission {
	return api.TopicPermission{User: p.User, VHost: p.Tenant, Exchange: p.Exchange, Write: p.Write, Read: p.Read}
}

// topicPermissions returns the topic permissions that match want.
func topicPermissions(c *request.Caller, want func(kernel.TopicPermission) bool) []kernel.TopicPermission {
	return slices.DeleteFunc(c.Broker.TopicPermissions(), func(p kernel.TopicPermission) bool { return !want(p) })
}

// topicPermissionsAt returns the topic permissions of a user in a virtual host.
func topicPermissionsAt(c *request.Caller, path api.TenantUserPath) []kernel.TopicPermission {
	return topicPermissions(c, func(p kernel.TopicPermission) bool { return p.Tenant == path.VHost && p.User == path.User })
}

func topicPermissionRows(rows []kernel.TopicPermission) *rest.Rows[api.TopicPermission] {
	return rest.List(rows, func(p *kernel.TopicPermission) string { return p.User }, describeTopicPermission)
}

func listTopicPermissions(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.TopicPermission], error) {
	return topicPermissionRows(c.Broker.TopicPermissions()), nil
}

func userTopicPermissions(c *request.Caller, req *api.UserPath) (*rest.Rows[api.TopicPermission], error) {
	return topicPermissionRows(topicPermissions(c, func(p kernel.TopicPermission) bool { return p.User == req.User })), nil
}

func vhostTopicPermissions(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.TopicPermission], error) {
	if !c.Topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	return topicPermissionRows(topicPermissions(c, func(p kernel.TopicPermission) bool { return p.Tenant == req.VHost })), nil
}

func getTopicPermissions(c *request.Caller, req *api.TenantUserPath) (*rest.Rows[api.TopicPermission], error) {
	rows := topicPermissionsAt(c, *req)
	if len(rows) == 0 {
		return nil, rest.ErrNotFound
	}
	return topicPermissionRows(rows), nil
}

func putTopicPermission(c *request.Caller, req *api.PutTopicPermissionRequest) (api.PutResult, error) {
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
	for _, old := range topicPermissionsAt(c, req.TenantUserPath) {
		created = created && old.Exchange != p.Exchange
	}

	if err := c.Broker.PutTopicPermission(c.Ctx, p); err != nil {
		return api.PutResult{}, permissionError(err)
	}
	c.Warn(users.TopicExchangeWarning(p.Exchange))
	return api.PutResult{Created: created}, nil
}

func deleteTopicPermissions(c *request.Caller, req *api.TopicPermissionPath) (api.NoContent, error) {
	err := c.Broker.DropTopicPermission(c.Ctx, req.VHost, req.User, req.Exchange)
	if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, err
}
