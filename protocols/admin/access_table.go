package admin

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// listAccess lists the permissions, rules and tags that each user and role holds directly. It does not expand a user's
// roles.
func listAccess(c *caller, _ *api.NoParameters) (*rest.Rows[definitions.AccessRow], error) {
	rows := c.accessRows(func(string) bool { return true })
	for _, u := range c.s.broker.Users() {
		rows = append(rows, definitions.TagRows(definitions.AccessRow{User: u.Name}, u.Tags)...)
	}
	for _, r := range c.s.broker.Roles() {
		rows = append(rows, new(definitions.DescribeRole(&r)).Rows()...)
	}
	return listAccessRows(rows), nil
}

// userAccess lists everything that applies to a user: its own permissions, rules and tags, those of its roles, and the
// rules for all users in the tenants that it may enter. The user need not exist.
func userAccess(c *caller, req *api.UserPath) (*rest.Rows[definitions.AccessRow], error) {
	name := req.User
	rows := c.accessRows(func(user string) bool { return user == name || user == kernel.AnyUser })

	u, err := c.s.broker.User(name)
	if err != nil {
		if !slices.ContainsFunc(rows, func(r definitions.AccessRow) bool { return r.User == name }) {
			return nil, rest.ErrNotFound
		}
		return listAccessRows(rows), nil
	}

	dir := c.s.broker.View.Directory()
	rows = slices.DeleteFunc(rows, func(r definitions.AccessRow) bool {
		return r.User != name && dir.Rights(name, r.VHost, "") == nil
	})
	rows = append(rows, definitions.TagRows(definitions.AccessRow{User: name}, u.Tags)...)
	for _, role := range u.Roles {
		if r, err := c.s.broker.Role(role); err == nil {
			rows = append(rows, new(definitions.DescribeRole(&r)).Rows()...)
		}
	}
	return listAccessRows(rows), nil
}

// accessRows returns the patterns, topic permissions and rules of the users that wanted accepts.
func (c *caller) accessRows(wanted func(user string) bool) (rows []definitions.AccessRow) {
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
			add(p.User, definitions.Rule{
				VHost:  p.Tenant,
				Topics: []definitions.TopicRule{{Exchange: p.Exchange, Write: p.Write, Read: p.Read}},
			})
		}
	}
	for _, set := range c.s.broker.RuleSets() {
		if wanted(set.User) {
			add(set.User, definitions.Rule{
				VHost: set.Tenant,
				MQTT:  definitions.DescribeMQTTRules(set.MQTT),
				ACLs:  definitions.DescribeACLs(set.ACLs),
			})
		}
	}
	return rows
}

func listAccessRows(rows []definitions.AccessRow) *rest.Rows[definitions.AccessRow] {
	slices.SortStableFunc(rows, func(a, b definitions.AccessRow) int {
		return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Role, b.Role), cmp.Compare(a.User, b.User))
	})
	return rest.Items(rows, func(r *definitions.AccessRow) string { return r.User + r.Role })
}
