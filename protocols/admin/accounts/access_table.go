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
func listAccess(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.AccessRow], error) {
	rows := accessRows(c, func(string) bool { return true })
	for _, u := range c.Broker.Users() {
		rows = append(rows, definitions.TagRows(api.AccessRow{User: u.Name}, u.Tags)...)
	}
	for _, r := range c.Broker.Roles() {
		rows = append(rows, definitions.RoleRows(new(definitions.DescribeRole(&r)))...)
	}
	return listAccessRows(rows), nil
}

// userAccess lists everything that applies to a user: its own permissions, rules and tags, those of its roles, and the
// rules for all users in the tenants that it may enter. The user need not exist.
func userAccess(c *request.Caller, req *api.UserPath) (*rest.Rows[api.AccessRow], error) {
	name := req.User
	rows := accessRows(c, func(user string) bool { return user == name || user == kernel.AnyUser })

	u, err := c.Broker.User(name)
	if err != nil {
		if !slices.ContainsFunc(rows, func(r api.AccessRow) bool { return r.User == name }) {
			return nil, rest.ErrNotFound
		}
		return listAccessRows(rows), nil
	}

	dir := c.Broker.View.Directory()
	rows = slices.DeleteFunc(rows, func(r api.AccessRow) bool {
		return r.User != name && dir.Rights(name, r.VHost, "") == nil
	})
	rows = append(rows, definitions.TagRows(api.AccessRow{User: name}, u.Tags)...)
	for _, role := range u.Roles {
		if r, err := c.Broker.Role(role); err == nil {
			rows = append(rows, definitions.RoleRows(new(definitions.DescribeRole(&r)))...)
		}
	}
	return listAccessRows(rows), nil
}

// accessRows returns the patterns, topic permissions and rules of the users that wanted accepts.
func accessRows(c *request.Caller, wanted func(user string) bool) (rows []api.AccessRow) {
	add := func(user string, rule api.RolePermission) {
		rows = append(rows, definitions.PermissionRows(&rule, api.AccessRow{User: user})...)
	}

	for _, p := range c.Broker.Permissions() {
		if wanted(p.User) {
			add(p.User, api.RolePermission{VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read})
		}
	}
	for _, p := range c.Broker.TopicPermissions() {
		if wanted(p.User) {
			add(p.User, api.RolePermission{
				VHost:  p.Tenant,
				Topics: []api.TopicRule{{Exchange: p.Exchange, Write: p.Write, Read: p.Read}},
			})
		}
	}
	for _, set := range c.Broker.RuleSets() {
		if wanted(set.User) {
			add(set.User, api.RolePermission{
				VHost: set.Tenant,
				MQTT:  definitions.DescribeMQTTRules(set.MQTT),
				ACLs:  definitions.DescribeACLs(set.ACLs),
			})
		}
	}
	return rows
}

func listAccessRows(rows []api.AccessRow) *rest.Rows[api.AccessRow] {
	slices.SortStableFunc(rows, func(a, b api.AccessRow) int {
		return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Role, b.Role), cmp.Compare(a.User, b.User))
	})
	return rest.Items(rows, func(r *api.AccessRow) string { return r.User + r.Role })
}
