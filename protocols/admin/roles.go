package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func listRoles(c *caller, _ *api.NoParameters) (*rest.Rows[definitions.Role], error) {
	name := func(r *kernel.Role) string { return r.Name }
	show := func(r *kernel.Role) definitions.Role { return definitions.DescribeRole(r) }
	return rest.List(c.s.broker.Roles(), name, show), nil
}

func getRole(c *caller, req *api.NamePath) (*definitions.Role, error) {
	r, err := c.s.broker.Role(req.Name)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	return new(definitions.DescribeRole(&r)), nil
}

func putRole(c *caller, req *api.PutRoleRequest) (api.PutResult, error) {
	req.Body.Name = req.Name
	r, err := req.Body.Parse()
	if err != nil {
		return api.PutResult{}, err
	}

	c.Audit(definitions.RoleFields(&r))
	old, missing := c.s.broker.Role(r.Name)
	if err := c.s.broker.PutRoles(c.ctx, []kernel.Role{r}); err != nil {
		return api.PutResult{}, err
	}

	c.warn(c.s.cfg.Configured.TopicService.RoleWarning(&old, &r))
	return api.PutResult{Created: missing != nil}, nil
}

func deleteRole(c *caller, req *api.NamePath) (api.NoContent, error) {
	old, err := c.s.broker.Role(req.Name)
	if err != nil {
		return api.NoContent{}, rest.ErrNotFound
	}

	c.warn(c.s.cfg.Configured.TopicService.RoleWarning(&old, &kernel.Role{}))
	return api.NoContent{}, c.s.broker.DropRole(c.ctx, req.Name)
}
