package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// listRoles is GET /api/roles.
func listRoles(c *call) error {
	return list(c, c.s.broker.Roles(), func(r *kernel.Role) string { return r.Name }, func(r *kernel.Role) any { return definitions.DescribeRole(r) })
}

// getRole is GET /api/roles/{name}.
func getRole(c *call) error {
	r, err := c.s.broker.Role(c.args[0])
	if err != nil {
		return errNotFound
	}
	return writeObject(c, definitions.DescribeRole(&r))
}

// putRole is PUT /api/roles/{name}.
func putRole(c *call) error {
	var body definitions.Role
	if err := c.read(&body); err != nil {
		return err
	}

	body.Name = c.args[0]
	r, err := body.Parse()
	if err != nil {
		return err
	}

	auditOf(c.r).add(definitions.RoleFields(&r))
	_, missing := c.s.broker.Role(r.Name)
	if err := c.s.broker.PutRoles(c.r.Context(), []kernel.Role{r}); err != nil {
		return err
	}
	return c.createdOrUpdated(missing != nil)
}

// deleteRole is DELETE /api/roles/{name}.
func deleteRole(c *call) error {
	if _, err := c.s.broker.Role(c.args[0]); err != nil {
		return errNotFound
	}
	if err := c.s.broker.DropRole(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}

// roles writes the sections of roles and of revoked identities.
func (e *exporter) roles() {
	e.array("roles", func(add func(any)) {
		for _, r := range e.c.s.broker.Roles() {
			add(definitions.DescribeRole(&r))
		}
	})
	e.array("revoked_identities", func(add func(any)) {
		for _, r := range e.c.s.broker.RevokedIdentities() {
			add(definitions.Revocation{Name: r.User})
		}
	})
}
