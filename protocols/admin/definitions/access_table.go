package definitions

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// PermissionRows returns a row for each part of a rule, with the user or the role of holder.
func PermissionRows(r *api.RolePermission, holder api.AccessRow) (rows []api.AccessRow) {
	add := func(effect, access, resource, match string) *api.AccessRow {
		rows = append(rows, api.AccessRow{
			VHost:    r.VHost,
			User:     holder.User,
			Role:     holder.Role,
			Effect:   effect,
			Access:   access,
			Resource: resource,
			Match:    match,
		})
		return &rows[len(rows)-1]
	}

	for _, p := range [][2]string{{configure, r.Configure}, {"write", r.Write}, {"read", r.Read}} {
		if pattern := p[1]; pattern != "" && pattern != "^$" {
			add("allow", p[0], "any", "pattern "+pattern).Pattern = pattern
		}
	}
	for _, t := range r.Topics {
		for _, p := range [][2]string{{"write", t.Write}, {"read", t.Read}} {
			row := add("narrow", p[0], "routing_key", "pattern "+p[1]+" on "+t.Exchange)
			row.Pattern, row.Exchange = p[1], t.Exchange
		}
	}

	for _, rule := range r.MQTT {
		match := strings.Join(append([]string{rule.Filter}, rule.Except...), " except ")
		if rule.Others {
			match = "--others"
		}
		row := add(rule.Effect, rule.Access, "mqtt", match)
		row.Filter, row.Except, row.Others = rule.Filter, rule.Except, rule.Others
	}
	for _, acl := range r.ACLs {
		if acl.Prefix {
			add(acl.Effect, acl.Access, acl.Resource, "prefix "+acl.Name).Prefix = acl.Name
		} else {
			add(acl.Effect, acl.Access, acl.Resource, acl.Name).Name = acl.Name
		}
	}
	return rows
}

// RoleRows returns a row for each tag of a role, and for each part of its permissions.
func RoleRows(info *api.RoleDefinition) []api.AccessRow {
	holder := api.AccessRow{Role: info.Name}
	rows := TagRows(holder, info.Tags)
	for i := range info.Permissions {
		rows = append(rows, PermissionRows(&info.Permissions[i], holder)...)
	}
	return rows
}

// TagRows returns a row for each tag of the user or the role of holder.
func TagRows(holder api.AccessRow, tags []string) (rows []api.AccessRow) {
	for _, tag := range tags {
		rows = append(rows, api.AccessRow{
			VHost:    kernel.AnyName,
			User:     holder.User,
			Role:     holder.Role,
			Effect:   "allow",
			Access:   tag,
			Resource: "tag",
		})
	}
	return rows
}
