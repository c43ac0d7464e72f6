package accounts

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// listAccess lists the permissions, rules and tags that each user and role holds directly. It does not expand a user's
// roles.
func listAccess(c *request.Caller, _ *api.NoParameters) (*rest.Rows[definitions.AccessRow], error) {
	rows := accessRows(c, func(string) bool { return true })
	for _, u := range c.Broker.Users() {
		rows = append(rows, definitions.TagRows(definitions.AccessRow{User: u.Name}, u.Tags)...)
	}
	for _, r := range c.Broker.Roles() {
		rows = append(rows, new(definitions.DescribeRole(&r)).Rows()...)
	}
	return listAccessRows(rows), nil
}

// userAccess lists everything that applies to a user: its own permissions, rules and tags, those of its roles, and the
// rules for all users in the tenants that it may enter. The user need not exist.
func userAccess(c *request.Caller, req *api.UserPath) (*rest.Rows[definitions.AccessRow], error) {
	name := req.User
	rows := accessRows(c, func(user string) bool { return user == name || user == kernel.AnyUser })

	u, err := c.Broker.User(name)
	if err != nil {
		if !slices.ContainsFunc(rows, func(r definitions.AccessRow) bool { return r.User == name }) {
			return nil, rest.ErrNotFound
		}
		return listAccessRows(rows), nil
	}

	dir := c.Broker.View.Directory()
	rows = slices.DeleteFunc(rows, func(r definitions.AccessRow) bool {
		return r.User != name && dir.Rights(name, r.VHost, "") == nil
	})
	rows = append(rows, definitions.TagRows(definitions.AccessRow{User: name}, u.Tags)...)
	for _, role := range u.Roles {
		if r, err := c.Broker.Role(role); err == nil {
			rows = append(rows, new(definitions.DescribeRole(&r)).Rows()...)
		}
	}
	return listAccessRows(rows), nil
}

// accessRows returns the patterns, topic permissions and rules of the users that wanted accepts.
func accessRows(c *request.Caller, wanted func(user string) bool) (rows []definitions.AccessRow) {
	add := func(user string, rule definitions.Rule) {
		rows = append(rows, rule.Rows(definitions.AccessRow{User: user})...)
	}

	for _, p := range c.Broker.Permissions() {
		if wanted(p.User) {
			add(p.User, definitions.Rule{VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read})
		}
	}
	for _, p := range c.Broker.TopicPermissions() {
		if wanted(p.User) {
			add(p.User, definitions.Rule{
				VHost:  p.Tenant,
				Topics: []definitions.TopicRule{{Exchange: p.Exchange, Write: p.Write, Read: p.Read}},
			})
		}
	}
	for _, set := range c.Broker.RuleSets() {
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
