package definitions

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// fields are the details of an audit entry. The functions below list each field explicitly, so that no secret reaches
// the log.
type fields = map[string]any

// UserFields returns the audit details of a user.
func UserFields(u *users.UserSpec) fields {
	f := fields{
		"name":             u.Name,
		"tags":             orEmpty(u.Tags),
		"password_changed": u.Password != nil || u.PasswordHash != nil || u.NoPassword,
	}
	if u.KeepTags {
		delete(f, "tags")
	}
	if u.Roles != nil {
		f["roles"] = *u.Roles
	}
	return f
}

// PermissionFields returns the audit details of a permission.
func PermissionFields(p *kernel.Permission) fields {
	return fields{"tenant": p.Tenant, "name": p.User, "configure": p.Configure, "write": p.Write, "read": p.Read}
}

// TopicPermissionFields returns the audit details of a topic permission.
func TopicPermissionFields(p *kernel.TopicPermission) fields {
	return fields{"tenant": p.Tenant, "name": p.User, "exchange": p.Exchange, "write": p.Write, "read": p.Read}
}

func mqttFields(set *kernel.RuleSet) fields {
	return fields{"tenant": set.Tenant, "name": set.User, "rules": DescribeMQTTRules(set.MQTT)}
}

func aclFields(set *kernel.RuleSet) fields {
	return fields{"tenant": set.Tenant, "name": set.User, "rules": DescribeACLs(set.ACLs)}
}

// PolicyFields returns the audit details of a policy.
func PolicyFields(p *kernel.Policy) fields {
	return fields{"tenant": p.Tenant, "name": p.Name, "pattern": p.Pattern, "definition": fieldtable.ObjectOf(p.Definition)}
}

// RoleFields returns the audit details of a role.
func RoleFields(r *kernel.Role) fields {
	info := DescribeRole(r)
	return fields{"name": r.Name, "tags": info.Tags, "permissions": info.Permissions}
}

// RouteFields returns the audit details of a route.
func RouteFields(r *kernel.TopicRoute) fields {
	return fields{"route": DescribeRoute(r, r.Tenant)}
}

// ShovelFields returns the audit details of a shovel, which have no secrets.
func ShovelFields(spec *shovel.Spec) fields {
	return fields{"shovel": DescribeShovel(spec, spec.Tenant)}
}
