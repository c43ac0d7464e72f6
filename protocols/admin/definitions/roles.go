package definitions

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// DescribeRole returns the JSON form of a role.
func DescribeRole(r *kernel.Role) api.RoleDefinition {
	info := api.RoleDefinition{Name: r.Name, Description: r.Description, Tags: orEmpty(r.Tags), Permissions: []api.RolePermission{}}
	for _, rule := range r.Rules {
		topics := []api.TopicRule{}
		for _, t := range rule.Topics {
			topics = append(topics, api.TopicRule(t))
		}
		info.Permissions = append(info.Permissions, api.RolePermission{
			VHost:     rule.Tenant,
			Configure: rule.Configure,
			Write:     rule.Write,
			Read:      rule.Read,
			Topics:    topics,
			MQTT:      DescribeMQTTRules(rule.MQTT),
			ACLs:      DescribeACLs(rule.ACLs),
		})
	}
	return info
}

// ParseRole returns the role that info describes, and the error of users.CheckRole.
func ParseRole(info *api.RoleDefinition) (kernel.Role, error) {
	r := kernel.Role{Name: info.Name, Description: info.Description, Tags: info.Tags}
	for _, p := range info.Permissions {
		mqtt, err := parseMQTTRules(p.MQTT)
		if err != nil {
			return r, err
		}
		acls, err := parseACLs(p.ACLs)
		if err != nil {
			return r, err
		}

		rule := kernel.Rule{Tenant: p.VHost, Configure: p.Configure, Write: p.Write, Read: p.Read, MQTT: mqtt, ACLs: acls}
		for _, t := range p.Topics {
			rule.Topics = append(rule.Topics, kernel.TopicRule(t))
		}
		r.Rules = append(r.Rules, rule)
	}
	return r, users.CheckRole(&r)
}

// Revocation is a revoked identity in definitions.
type Revocation struct {
	Name string `json:"name"`
}

// addRoles plans the roles and revoked identities of a definitions file.
func (p *Plan) addRoles(f *File) {
	for i := range f.Roles {
		r, err := ParseRole(&f.Roles[i])
		p.check("role", "", r.Name, err)
		if err == nil {
			p.roles = append(p.roles, r)
		}
	}
	p.check("roles", "", "", p.after.PutRoles(onCopy, p.roles))

	for _, r := range f.Revoked {
		err := users.CheckExternalUser(r.Name)
		p.check("revoked identity", "", r.Name, err)
		if err == nil {
			p.revoked = append(p.revoked, r.Name)
		}
	}
}
