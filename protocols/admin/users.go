package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// userInfo describes a user in listings and exports.
type userInfo struct {
	Name      string        `json:"name"`
	Hash      string        `json:"password_hash"`
	Algorithm string        `json:"hashing_algorithm,omitempty"`
	Tags      []string      `json:"tags"`
	Limits    kernel.Quotas `json:"limits"`
	Roles     []string      `json:"roles,omitempty"`
	auth.ExportedScram
}

func describeUser(u *kernel.User) userInfo {
	info := userInfo{
		Name: u.Name, Hash: users.PasswordHash(u), Algorithm: string(u.Password.Algorithm), Tags: nonNil(u.Tags), Limits: u.Quotas.With(nil),
		Roles: u.Roles, ExportedScram: auth.ExportScram(u),
	}
	return info
}

// listUsers is GET /api/users.
func listUsers(c *call) error { return usersOf(c, c.s.broker.Users()) }

func listUsersWithoutPermissions(c *call) error {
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
	return usersOf(c, rows)
}

func usersOf(c *call, rows []kernel.User) error {
	c.auditUserListing(len(rows))
	return list(c, rows, func(u *kernel.User) string { return u.Name }, func(u *kernel.User) any { return describeUser(u) })
}

// getUser is GET /api/users/{name}.
func getUser(c *call) error {
	u, err := c.s.broker.User(c.args[0])
	if err != nil {
		return errNotFound
	}
	c.auditUserListing(1)
	return writeObject(c, describeUser(&u))
}

// putUser is PUT /api/users/{name}. As in RabbitMQ, a body with neither password nor
// password_hash removes the user's password.
func putUser(c *call) error {
	var body definitions.UserSettings
	if err := c.read(&body); err != nil {
		return err
	}

	spec, err := body.Spec(c.args[0])
	if err != nil {
		return err
	}

	if spec.Password == nil && spec.PasswordHash == nil {
		spec.NoPassword = !bool(body.Keep)
	}
	auditOf(c.r).add(definitions.UserFields(&spec))
	_, missing := c.s.broker.User(spec.Name)
	if err := c.s.broker.PutUser(c.r.Context(), spec); err != nil {
		return err
	}
	return c.createdOrUpdated(missing != nil)
}

// deleteUser is DELETE /api/users/{name}.
func deleteUser(c *call) error {
	if _, err := c.s.broker.User(c.args[0]); err != nil {
		return errNotFound
	}
	if err := c.s.broker.DropUser(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}

// deleteUsers is POST /api/users/bulk-delete.
func deleteUsers(c *call) error {
	var body struct {
		Users []string `json:"users"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	auditOf(c.r).add(fields{"names": body.Users})
	for _, name := range body.Users {
		if err := c.s.broker.DropUser(c.r.Context(), name); err != nil && kernel.CodeOf(err) != kernel.CodeNotFound {
			return err
		}
	}
	return c.noContent()
}
