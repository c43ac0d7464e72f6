package accounts

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func listRoles(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.RoleDefinition], error) {
	name := func(r *kernel.Role) string { return r.Name }
	show := func(r *kernel.Role) api.RoleDefinition { return definitions.DescribeRole(r) }
	return rest.List(c.Broker.Roles(), name, show), nil
}

func getRole(c *request.Caller, req *api.NamePath) (*api.RoleDefinition, error) {
	r, err := c.Broker.Role(req.Name)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	return new(definitions.DescribeRole(&r)), nil
}

func putRole(c *request.Caller, req *api.PutRoleRequest) (api.PutResult, error) {
	req.Body.Name = req.Name
	r, err := definitions.ParseRole(&req.Body)
	if err != nil {
		return api.PutResult{}, err
	}

	c.Audit(definitions.RoleFields(&r))
	old, missing := c.Broker.Role(r.Name)
	if err := c.Broker.PutRoles(c.Ctx, []kernel.Role{r}); err != nil {
		return api.PutResult{}, err
	}

	c.Warn(c.Config.Configured.TopicService.RoleWarning(&old, &r))
	return api.PutResult{Created: missing != nil}, nil
}

func deleteRole(c *request.Caller, req *api.NamePath) (api.NoContent, error) {
	old, err := c.Broker.Role(req.Name)
	if err != nil {
		return api.NoContent{}, rest.ErrNotFound
	}

	c.Warn(c.Config.Configured.TopicService.RoleWarning(&old, &kernel.Role{}))
	return api.NoContent{}, c.Broker.DropRole(c.Ctx, req.Name)
}
