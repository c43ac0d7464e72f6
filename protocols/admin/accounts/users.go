package accounts

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func describeUser(u *kernel.User) api.User {
	info := api.User{
		Name:          u.Name,
		Hash:          users.PasswordHash(u),
		Algorithm:     string(u.Password.Algorithm),
		Tags:          request.NonNil(u.Tags),
		Limits:        u.Quotas.With(nil),
		Roles:         u.Roles,
		ExportedScram: auth.ExportScram(u),
	}
	return info
}

func listUsers(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.User], error) {
	return userRows(c, c.Broker.Users()), nil
}

func listUsersWithoutPermissions(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.User], error) {
	has := map[string]bool{}
	for _, p := range c.Broker.Permissions() {
		has[p.User] = true
	}

	for _, set := range c.Broker.RuleSets() {
		has[set.User] = has[set.User] || set.Allows()
	}
	var rows []kernel.User
	for _, u := range c.Broker.Users() {
		if !has[u.Name] && len(u.Roles) == 0 {
			rows = append(rows, u)
		}
	}
	return userRows(c, rows), nil
}

func userRows(c *request.Caller, rows []kernel.User) *rest.Rows[api.User] {
	c.AuditUserListing(len(rows))
	return rest.List(rows, func(u *kernel.User) string { return u.Name }, describeUser)
}

func getUser(c *request.Caller, req *api.UserPath) (*api.User, error) {
	u, err := c.Broker.User(req.User)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	c.AuditUserListing(1)
	return new(describeUser(&u)), nil
}

// putUser creates or changes a user. By default it removes the user's password if the body has neither password nor
// password_hash, as RabbitMQ does.
func putUser(c *request.Caller, req *api.PutUserRequest) (api.PutResult, error) {
	spec, err := definitions.ParseUser(&req.Body, req.User)
	if err != nil {
		return api.PutResult{}, err
	}

	if spec.Password == nil && spec.PasswordHash == nil {
		spec.NoPassword = !bool(req.Body.Keep)
	}
	c.Audit(definitions.UserFields(&spec))
	_, missing := c.Broker.User(spec.Name)
	if err := c.Broker.PutUser(c.Ctx, spec); err != nil {
		return api.PutResult{}, err
	}

	c.Warn(c.Broker.PasswordWarning(&spec))
	return api.PutResult{Created: missing != nil}, nil
}

func deleteUser(c *request.Caller, req *api.UserPath) (api.NoContent, error) {
	if _, err := c.Broker.User(req.User); err != nil {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, c.Broker.DropUser(c.Ctx, req.User)
}

func deleteUsers(c *request.Caller, req *api.DeleteUsersRequest) (api.NoContent, error) {
	c.Audit(request.Fields{"names": req.Body.Users})
	const usersPerCommit = 100
	for names := range slices.Chunk(req.Body.Users, usersPerCommit) {
		if err := c.Broker.DropUsers(c.Ctx, names); err != nil {
			return api.NoContent{}, err
		}
	}
	return api.NoContent{}, nil
}
