package admin

import (
	"encoding/json"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

// definedShovels returns the shovels of vhosts that parameters define.
func (s *Server) definedShovels(vhosts ...string) (list []*shovel.Spec) {
	for _, vhost := range vhosts {
		list = append(list, s.broker.Shovels.List(vhost)...)
	}
	return slices.DeleteFunc(list, func(spec *shovel.Spec) bool { return spec.Parameters == nil })
}

// readBack returns a shovel for the parameters API. As in RabbitMQ, an administrator gets it with its
// passwords, so that a tool can compare it with what it has written.
func (c *call) readBack(spec *shovel.Spec) any {
	p := definitions.DescribeShovel(spec, spec.Tenant)
	if c.hasRole(roleAdministrator) {
		p.Value = definitions.ShovelWithSecrets(spec)
	}
	return p
}

// listParameters is GET /api/parameters[/shovel[/{vhost}]].
func listParameters(c *call) error {
	return list(c, c.s.definedShovels(c.selectedVHosts()...), func(spec **shovel.Spec) string { return (*spec).Name },
		func(spec **shovel.Spec) any { return c.readBack(*spec) })
}

// getShovelParameter is GET /api/parameters/shovel/{vhost}/{name}.
func getShovelParameter(c *call) error {
	spec, ok := c.s.broker.Shovels.Get(c.args[0], c.args[1])
	if !ok || spec.Parameters == nil {
		return errNotFound
	}
	return writeObject(c, c.readBack(spec))
}

// putShovelParameter is PUT /api/parameters/shovel/{vhost}/{name}. The shovel gets the permissions
// of the caller or of the user that an administrator names, also if it replaces another user's.
func putShovelParameter(c *call) error {
	var body struct {
		Value   json.RawMessage  `json:"value"`
		Stopped definitions.Bool `json:"stopped"`
		User    string           `json:"user"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if err := definitions.RequireKeys("value", body.Value == nil); err != nil {
		return err
	}

	spec, err := definitions.ParseShovel(c.args[0], c.args[1], body.Value)
	if err != nil {
		return badRequest(err.Error())
	}
	user, err := c.runAs("shovel", body.User)
	if err != nil {
		return err
	}

	spec.Owner = kernel.NewOwner(user)
	spec.Stopped = bool(body.Stopped)
	auditOf(c.r).add(definitions.ShovelFields(&spec))
	if old, ok := c.s.broker.Shovels.Get(spec.Tenant, spec.Name); spec.Remote() || (ok && old.Remote()) {
		if err := c.requireRemoteShovels(); err != nil {
			return err
		}
	}

	created, err := c.s.broker.Shovels.Put(c.r.Context(), spec, true)
	if err != nil {
		return err
	}
	return c.createdOrUpdated(created)
}
