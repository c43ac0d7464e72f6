package admin

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func describeUser(u *kernel.User) api.User {
	info := api.User{
		Name:          u.Name,
		Hash:          users.PasswordHash(u),
		Algorithm:     string(u.Password.Algorithm),
		Tags:          nonNil(u.Tags),
		Limits:        u.Quotas.With(nil),
		Roles:         u.Roles,
		ExportedScram: auth.ExportScram(u),
	}
	return info
}

func listUsers(c *caller, _ *api.NoParameters) (*rest.Rows[api.User], error) {
	return c.userRows(c.s.broker.Users()), nil
}

func listUsersWithoutPermissions(c *caller, _ *api.NoParameters) (*rest.Rows[api.User], error) {
	has := map[string]bool{}
	for _, p := range c.s.broker.Permissions() {
		has[p.User] = true
	}

	for _, set := range c.s.broker.RuleSets() {
		has[set.User] = has[set.User] || set.Allows()
	}
	var rows []kernel.User
	for _, u := range c.s.broker.Users() {
		if !has[u.Name] && len(u.Roles) == 0 {
			rows = append(rows, u)
		}
	}
	return c.userRows(rows), nil
}

func (c *caller) userRows(rows []kernel.User) *rest.Rows[api.User] {
	c.auditUserListing(len(rows))
	return rest.List(rows, func(u *kernel.User) string { return u.Name }, describeUser)
}

func getUser(c *caller, req *api.UserPath) (*api.User, error) {
	u, err := c.s.broker.User(req.User)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	c.auditUserListing(1)
	return new(describeUser(&u)), nil
}

// putUser creates or changes a user. By default it removes the user's password if the body has neither password nor
// password_hash, as RabbitMQ does.
func putUser(c *caller, req *api.PutUserRequest) (api.PutResult, error) {
	spec, err := req.Body.Spec(req.User)
	if err != nil {
		return api.PutResult{}, err
	}

	if spec.Password == nil && spec.PasswordHash == nil {
		spec.NoPassword = !bool(req.Body.Keep)
	}
	c.Audit(definitions.UserFields(&spec))
	_, missing := c.s.broker.User(spec.Name)
	if err := c.s.broker.PutUser(c.ctx, spec); err != nil {
		return api.PutResult{}, err
	}

	c.warn(c.s.broker.PasswordWarning(&spec))
	return api.PutResult{Created: missing != nil}, nil
}

func deleteUser(c *caller, req *api.UserPath) (api.NoContent, error) {
	if _, err := c.s.broker.User(req.User); err != nil {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, c.s.broker.DropUser(c.ctx, req.User)
}

func deleteUsers(c *caller, req *api.DeleteUsersRequest) (api.NoContent, error) {
	c.Audit(fields{"names": req.Body.Users})
	const usersPerCommit = 100
	for names := range slices.Chunk(req.Body.Users, usersPerCommit) {
		if err := c.s.broker.DropUsers(c.ctx, names); err != nil {
			return api.NoContent{}, err
		}
	}
	return api.NoContent{}, nil
}
