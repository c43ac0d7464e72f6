package admin

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// definedShovels returns the shovels of vhosts that were defined as runtime parameters, and not by a move, a redrive or
// a migration.
func (s *Server) definedShovels(vhosts ...string) (list []*shovel.Spec) {
	for _, vhost := range vhosts {
		list = append(list, s.bridges.Shovels.List(vhost)...)
	}
	return slices.DeleteFunc(list, func(spec *shovel.Spec) bool { return spec.Parameters == nil })
}

// readBack returns a shovel for the parameters API. As in RabbitMQ, an administrator also gets the passwords, so that a
// tool can compare the shovel with the definition that the tool has written.
func (c *caller) readBack(spec *shovel.Spec) definitions.ShovelParameter {
	p := definitions.DescribeShovel(spec, spec.Tenant)
	if c.hasRole(api.RoleAdministrator) {
		p.Value = definitions.ShovelWithSecrets(spec)
	}
	return p
}

func listShovelParameters(c *caller, req *api.TenantPath) (*rest.Rows[definitions.ShovelParameter], error) {
	specs := c.s.definedShovels(c.selectedVHosts(req.VHost)...)
	name := func(spec **shovel.Spec) string { return (*spec).Name }
	return rest.List(specs, name, func(spec **shovel.Spec) definitions.ShovelParameter { return c.readBack(*spec) }), nil
}

// listParameters lists the shovels, which are the only runtime parameters.
func listParameters(c *caller, _ *api.NoParameters) (*rest.Rows[definitions.ShovelParameter], error) {
	return listShovelParameters(c, &api.TenantPath{})
}

func getShovelParameter(c *caller, req *api.GetShovelParameterRequest) (*definitions.ShovelParameter, error) {
	spec, ok := c.s.bridges.Shovels.Get(req.VHost, req.Name)
	if !ok || spec.Parameters == nil {
		return nil, rest.ErrNotFound
	}
	if req.Redact {
		return new(definitions.DescribeShovel(spec, spec.Tenant)), nil
	}
	return new(c.readBack(spec)), nil
}

// putShovelParameter creates or replaces a shovel. The shovel gets the permissions of the caller, or of the user that
// an administrator names, even if it replaces another user's shovel.
func putShovelParameter(c *caller, req *api.PutShovelRequest) (api.PutResult, error) {
	if err := definitions.RequireKeys("value", req.Body.Value == nil); err != nil {
		return api.PutResult{}, err
	}

	spec, err := definitions.ParseShovel(req.VHost, req.Name, req.Body.Value)
	if err != nil {
		return api.PutResult{}, rest.BadRequest(err.Error())
	}
	user, err := c.runAs("shovel", req.Body.User)
	if err != nil {
		return api.PutResult{}, err
	}

	spec.Owner = kernel.NewOwner(user)
	spec.Stopped = bool(req.Body.Stopped)
	c.Audit(definitions.ShovelFields(&spec))
	old, ok := c.s.bridges.Shovels.Get(spec.Tenant, spec.Name)
	if spec.Remote() || (ok && old.Remote()) {
		if err := c.requireRemoteShovels(); err != nil {
			return api.PutResult{}, err
		}
	}
	if ok && c.s.bridges.Shovels.SourceQueue(old).Own && !c.owns(old.Owner) && !c.hasRole(api.RoleAdministrator) {
		return api.PutResult{}, c.denyTag(kernel.TagAdministrator,
			"Only its owner or an administrator may edit a shovel that has its own queue")
	}

	created, err := c.s.bridges.Shovels.Put(c.ctx, spec, true)
	if err != nil {
		return api.PutResult{}, err
	}
	return api.PutResult{Created: created}, nil
}
