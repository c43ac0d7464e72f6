package admin

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// listAccess is GET /api/access. It lists what each user and role has under its own name.
func listAccess(c *call) error {
	rows := c.accessRows(func(string) bool { return true })
	for _, u := range c.s.broker.Users() {
		rows = append(rows, definitions.TagRows(definitions.AccessRow{User: u.Name}, u.Tags)...)
	}
	for _, r := range c.s.broker.Roles() {
		rows = append(rows, new(definitions.DescribeRole(&r)).Rows()...)
	}
	return c.listAccessRows(rows)
}

// userAccess is GET /api/users/{user}/access. It lists all that applies to a user: what it has itself, what its roles
// have, and the rules for all users in the tenants that it may enter. The user need not exist.
func userAccess(c *call) error {
	name := c.args[0]
	rows := c.accessRows(func(user string) bool { return user == name || user == kernel.AnyUser })

	u, err := c.s.broker.User(name)
	if err != nil {
		if !slices.ContainsFunc(rows, func(r definitions.AccessRow) bool { return r.User == name }) {
			return errNotFound
		}
		return c.listAccessRows(rows)
	}

	dir := c.s.broker.View.Directory()
	rows = slices.DeleteFunc(rows, func(r definitions.AccessRow) bool { return r.User != name && dir.Rights(name, r.VHost, "") == nil })
	rows = append(rows, definitions.TagRows(definitions.AccessRow{User: name}, u.Tags)...)
	for _, role := range u.Roles {
		if r, err := c.s.broker.Role(role); err == nil {
			rows = append(rows, new(definitions.DescribeRole(&r)).Rows()...)
		}
	}
	return c.listAccessRows(rows)
}

// accessRows returns the patterns, topic permissions and rules of some users.
func (c *call) accessRows(wanted func(user string) bool) (rows []definitions.AccessRow) {
	add := func(user string, rule definitions.Rule) {
		rows = append(rows, rule.Rows(definitions.AccessRow{User: user})...)
	}

	for _, p := range c.s.broker.Permissions() {
		if wanted(p.User) {
			add(p.User, definitions.Rule{VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read})
		}
	}
	for _, p := range c.s.broker.TopicPermissions() {
		if wanted(p.User) {
			add(p.User, definitions.Rule{VHost: p.Tenant, Topics: []definitions.TopicRule{{Exchange: p.Exchange, Write: p.Write, Read: p.Read}}})
		}
	}
	for _, set := range c.s.broker.RuleSets() {
		if wanted(set.User) {
			add(set.User, definitions.Rule{VHost: set.Tenant, MQTT: definitions.DescribeMQTTRules(set.MQTT), ACLs: definitions.DescribeACLs(set.ACLs)})
		}
	}
	return rows
}

func (c *call) listAccessRows(rows []definitions.AccessRow) error {
	slices.SortStableFunc(rows, func(a, b definitions.AccessRow) int {
		return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Role, b.Role), cmp.Compare(a.User, b.User))
	})
	return list(c, rows, func(r *definitions.AccessRow) string { return r.User + r.Role }, func(r *definitions.AccessRow) any { return r })
}
