package objects

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// definedShovels returns the shovels of vhosts that were defined as runtime parameters, and not by a move, a redrive or
// a migration.
func definedShovels(s *request.Backend, vhosts ...string) (list []*shovel.Spec) {
	for _, vhost := range vhosts {
		list = append(list, s.Bridges.Shovels.List(vhost)...)
	}
	return slices.DeleteFunc(list, func(spec *shovel.Spec) bool { return spec.Parameters == nil })
}

// readBack returns a shovel for the parameters API. As in RabbitMQ, an administrator also gets the passwords, so that a
// tool can compare the shovel with the definition that the tool has written.
func readBack(c *request.Caller, spec *shovel.Spec) api.ShovelParameter {
	p := definitions.DescribeShovel(spec, spec.Tenant)
	if c.HasRole(api.RoleAdministrator) {
		p.Value = definitions.ShovelWithSecrets(spec)
	}
	return p
}

func listShovelParameters(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.ShovelParameter], error) {
	specs := definedShovels(c.Backend, c.SelectedVHosts(req.VHost)...)
	name := func(spec **shovel.Spec) string { return (*spec).Name }
	return rest.List(specs, name, func(spec **shovel.Spec) api.ShovelParameter { return readBack(c, *spec) }), nil
}

// listParameters lists the shovels, which are the only runtime parameters.
func listParameters(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.ShovelParameter], error) {
	return listShovelParameters(c, &api.TenantPath{})
}

func getShovelParameter(c *request.Caller, req *api.GetShovelParameterRequest) (*api.ShovelParameter, error) {
	spec, ok := c.Bridges.Shovels.Get(req.VHost, req.Name)
	if !ok || spec.Parameters == nil {
		return nil, rest.ErrNotFound
	}
	if req.Redact {
		return new(definitions.DescribeShovel(spec, spec.Tenant)), nil
	}
	return new(readBack(c, spec)), nil
}

// putShovelParameter creates or replaces a shovel. The shovel gets the permissions of the caller, or of the user that
// an administrator names, even if it replaces another user's shovel.
func putShovelParameter(c *request.Caller, req *api.PutShovelRequest) (api.PutResult, error) {
	if err := definitions.RequireKeys("value", req.Body.Value == nil); err != nil {
		return api.PutResult{}, err
	}

	spec, err := definitions.ParseShovel(req.VHost, req.Name, req.Body.Value)
	if err != nil {
		return api.PutResult{}, rest.BadRequest(err.Error())
	}
	user, err := c.RunAs("shovel", req.Body.User)
	if err != nil {
		return api.PutResult{}, err
	}

	spec.Owner = kernel.NewOwner(user)
	spec.Stopped = bool(req.Body.Stopped)
	c.Audit(definitions.ShovelFields(&spec))
	old, ok := c.Bridges.Shovels.Get(spec.Tenant, spec.Name)
	if spec.Remote() || (ok && old.Remote()) {
		if err := requireRemoteShovels(c); err != nil {
			return api.PutResult{}, err
		}
	}
	if ok && c.Bridges.Shovels.SourceQueue(old).Own && !owns(c, old.Owner) && !c.HasRole(api.RoleAdministrator) {
		return api.PutResult{}, c.DenyTag(kernel.TagAdministrator,
			"Only its owner or an administrator may edit a shovel that has its own queue")
	}

	created, err := c.Bridges.Shovels.Put(c.Ctx, spec, true)
	if err != nil {
		return api.PutResult{}, err
	}
	return api.PutResult{Created: created}, nil
}
