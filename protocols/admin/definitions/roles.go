package definitions

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

// Role describes a kernel.Role in requests, listings and definitions.
type Role struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Tags        Tags   `json:"tags"`
	Permissions []Rule `json:"permissions"`
}

// Rule describes a kernel.Rule.
type Rule struct {
	VHost     string      `json:"vhost"`
	Configure string      `json:"configure"`
	Write     string      `json:"write"`
	Read      string      `json:"read"`
	Topics    []TopicRule `json:"topics"`
	MQTT      []MQTTRule  `json:"mqtt,omitempty"`
	ACLs      []ACL       `json:"acls,omitempty"`
}

// UnmarshalJSON refuses unknown fields, because a misspelled "topics" would allow all routing keys.
func (r *Rule) UnmarshalJSON(text []byte) error {
	type plain Rule
	return decodeStrictly(text, (*plain)(r))
}

// TopicRule describes a kernel.TopicRule.
type TopicRule struct {
	Exchange string `json:"exchange"`
	Write    string `json:"write"`
	Read     string `json:"read"`
}

// DescribeRole returns the JSON form of a role.
func DescribeRole(r *kernel.Role) Role {
	info := Role{Name: r.Name, Description: r.Description, Tags: orEmpty(r.Tags), Permissions: []Rule{}}
	for _, rule := range r.Rules {
		topics := []TopicRule{}
		for _, t := range rule.Topics {
			topics = append(topics, TopicRule(t))
		}
		info.Permissions = append(info.Permissions, Rule{
			rule.Tenant, rule.Configure, rule.Write, rule.Read, topics, DescribeMQTTRules(rule.MQTT), DescribeACLs(rule.ACLs),
		})
	}
	return info
}

// Parse returns the role that info describes, and the error of users.CheckRole.
func (info *Role) Parse() (kernel.Role, error) {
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
		r, err := f.Roles[i].Parse()
		p.check("role", "", r.Name, err)
		if err == nil {
			p.roles = append(p.roles, r)
			p.roleNames[r.Name] = true
		}
	}
	for _, r := range f.Revoked {
		err := users.CheckExternalUser(r.Name)
		p.check("revoked identity", "", r.Name, err)
		if err == nil {
			p.revoked = append(p.revoked, r.Name)
		}
	}
}

// needRoles checks that the roles of a user, which may be nil, will exist.
func (p *Plan) needRoles(names *[]string) error {
	if names == nil {
		return nil
	}
	for _, name := range *names {
		if _, err := p.b.Role(name); err != nil && !p.roleNames[name] {
			return fmt.Errorf("no role '%s'", name)
		}
	}
	return nil
}
