package definitions

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// MQTTRule describes a kernel.MQTTRule.
type MQTTRule struct {
	Effect string   `json:"effect"`
	Access string   `json:"access"`
	Filter string   `json:"filter"`
	Except []string `json:"except,omitempty"`
}

// UnmarshalJSON refuses unknown fields, so that no rule means something else than was written.
func (r *MQTTRule) UnmarshalJSON(text []byte) error {
	type plain MQTTRule
	return decodeStrictly(text, (*plain)(r))
}

func decodeStrictly(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

// DescribeMQTTRule returns the JSON form of a rule.
func DescribeMQTTRule(r *kernel.MQTTRule) MQTTRule {
	effect, access := auth.MQTTRuleWords(r)
	return MQTTRule{Effect: effect, Access: access, Filter: r.Filter, Except: r.Except}
}

// DescribeMQTTRules returns the JSON form of rules, which is never nil.
func DescribeMQTTRules(rules []kernel.MQTTRule) []MQTTRule {
	list := make([]MQTTRule, len(rules))
	for i := range rules {
		list[i] = DescribeMQTTRule(&rules[i])
	}
	return list
}

func parseMQTTRules(list []MQTTRule) (rules []kernel.MQTTRule, err error) {
	for _, info := range list {
		rule, err := auth.NewMQTTRule(info.Effect, info.Access, info.Filter, info.Except...)
		if err != nil {
			return nil, err
		}
		rules = append(rules, rule)
	}
	return rules, auth.CheckMQTTRules(rules)
}

// ACL describes a kernel.ACL.
type ACL struct {
	Effect   string `json:"effect"`
	Access   string `json:"access"`
	Resource string `json:"resource"`
	Name     string `json:"name"` // may be omitted for the cluster
	Prefix   bool   `json:"prefix,omitempty"`
}

// UnmarshalJSON refuses unknown fields, so that no rule means something else than was written.
func (a *ACL) UnmarshalJSON(text []byte) error {
	type plain ACL
	return decodeStrictly(text, (*plain)(a))
}

// DescribeACL returns the JSON form of an ACL.
func DescribeACL(acl kernel.ACL) ACL {
	info := ACL{Effect: "allow", Access: acl.Operation.String(), Resource: acl.Resource.String(), Name: acl.Name, Prefix: acl.Prefix}
	if acl.Deny {
		info.Effect = "deny"
	}
	return info
}

// DescribeACLs returns the JSON form of ACLs, which is never nil.
func DescribeACLs(acls kernel.ACLs) []ACL {
	list := make([]ACL, 0, acls.Len())
	for acl := range acls.All() {
		list = append(list, DescribeACL(acl))
	}
	return list
}

func parseACLs(list []ACL) (kernel.ACLs, error) {
	acls := make([]kernel.ACL, len(list))
	for i, info := range list {
		acl := kernel.ACL{
			Deny: info.Effect == "deny", Operation: kernel.ParseOperation(info.Access),
			Resource: kernel.ParseResourceType(info.Resource), Name: info.Name, Prefix: info.Prefix,
		}
		if !acl.Deny && info.Effect != "allow" {
			return kernel.ACLs{}, kernel.NewError(kernel.CodeInvalid, "ACL '%.200s': the effect must be allow or deny", info.Name)
		}
		if acl.Resource == kernel.ResourceCluster {
			acl.Name = cmp.Or(acl.Name, kernel.ClusterName)
		}
		acls[i] = acl
	}

	set := kernel.NewACLs(acls...)
	return set, auth.CheckACLs(set)
}

// RuleSet describes a kernel.RuleSet. MQTT is nil unless the user is restricted by MQTT rules.
type RuleSet struct {
	User  string     `json:"user"`
	VHost string     `json:"vhost"`
	MQTT  []MQTTRule `json:"mqtt"`
	ACLs  []ACL      `json:"acls"`
}

// UnmarshalJSON refuses unknown fields, because a misspelled list would remove its denials.
func (info *RuleSet) UnmarshalJSON(text []byte) error {
	type plain RuleSet
	return decodeStrictly(text, (*plain)(info))
}

// DescribeRuleSet returns the JSON form of a user's rules.
func DescribeRuleSet(set *kernel.RuleSet) RuleSet {
	info := RuleSet{User: set.User, VHost: set.Tenant, ACLs: DescribeACLs(set.ACLs)}
	if set.HasMQTT {
		info.MQTT = DescribeMQTTRules(set.MQTT)
	}
	return info
}

// Parse returns the rules that info describes. Errors: CodeInvalid, CodeInvalidName.
func (info *RuleSet) Parse() (kernel.RuleSet, error) {
	mqtt, mqttErr := parseMQTTRules(info.MQTT)
	acls, err := parseACLs(info.ACLs)
	set := kernel.RuleSet{Tenant: info.VHost, User: info.User, HasMQTT: info.MQTT != nil, MQTT: mqtt, ACLs: acls}
	return set, cmp.Or(kernel.CheckName("user", info.User), mqttErr, err)
}

// RuleSetFields returns the audit details of a user's rules.
func RuleSetFields(set *kernel.RuleSet) fields {
	info := DescribeRuleSet(set)
	return fields{"tenant": set.Tenant, "name": set.User, "mqtt": info.MQTT, "acls": info.ACLs}
}

// MQTTPermission describes the MQTT rules of a kernel.RuleSet.
type MQTTPermission struct {
	User  string     `json:"user"`
	VHost string     `json:"vhost"`
	Rules []MQTTRule `json:"rules"`
}

// DescribeMQTTPermission returns the JSON form of a user's MQTT rules.
func DescribeMQTTPermission(set *kernel.RuleSet) MQTTPermission {
	return MQTTPermission{User: set.User, VHost: set.Tenant, Rules: DescribeMQTTRules(set.MQTT)}
}

// Parse returns a set with the MQTT rules that info describes. Errors: CodeInvalid.
func (info *MQTTPermission) Parse() (kernel.RuleSet, error) {
	rules, err := parseMQTTRules(info.Rules)
	return kernel.RuleSet{Tenant: info.VHost, User: info.User, HasMQTT: true, MQTT: rules}, cmp.Or(RequireKeys("rules", info.Rules == nil), err)
}

// MQTTPermissionFields returns the audit details of a user's MQTT rules.
func MQTTPermissionFields(set *kernel.RuleSet) fields {
	return fields{"tenant": set.Tenant, "name": set.User, "rules": DescribeMQTTRules(set.MQTT)}
}

// ReplaceMQTT returns the change that gives a user the MQTT rules of set, and keeps its ACLs.
func ReplaceMQTT(set kernel.RuleSet) users.RuleChange {
	return users.RuleChange{Tenant: set.Tenant, User: set.User, Edit: func(s *kernel.RuleSet) { s.HasMQTT, s.MQTT = set.HasMQTT, set.MQTT }}
}

func replaceACLs(set kernel.RuleSet) users.RuleChange {
	return users.RuleChange{Tenant: set.Tenant, User: set.User, Edit: func(s *kernel.RuleSet) { s.ACLs = set.ACLs }}
}

// UserACLs describes the ACLs of a kernel.RuleSet in definitions.
type UserACLs struct {
	User  string `json:"user"`
	VHost string `json:"vhost"`
	Rules []ACL  `json:"rules"`
}

// addMQTTPermissions plans the users' MQTT rules. Invalid ones are replaced by a denial of all topics:
// leaving them out would give the user all that its roles and permissions allow.
func (p *Plan) addMQTTPermissions(f *File) {
	for i := range f.MQTTPermissions {
		v := &f.MQTTPermissions[i]
		if err := p.checkGrant(v.User, v.VHost); err != nil {
			p.check("MQTT permission", v.VHost, v.User, err)
			continue
		}
		set, err := v.Parse()
		if err != nil {
			p.check("MQTT permission", v.VHost, v.User, errors.New(err.Error()+"; the user is denied all topics"))
			set.MQTT = []kernel.MQTTRule{{Deny: true, Actions: kernel.Actions(0).With(kernel.Read).With(kernel.Write), Filter: "#"}}
		}
		p.mqttPermissions = append(p.mqttPermissions, set)
	}
}

// addACLs is addMQTTPermissions for ACLs, whose user need not exist.
func (p *Plan) addACLs(f *File) {
	for _, v := range f.ACLs {
		if err := cmp.Or(p.needVHost(v.VHost), kernel.CheckName("user", v.User)); err != nil {
			p.check("ACLs", v.VHost, v.User, err)
			continue
		}
		acls, err := parseACLs(v.Rules)
		if err = cmp.Or(RequireKeys("rules", v.Rules == nil), err); err != nil {
			p.check("ACLs", v.VHost, v.User, errors.New(err.Error()+"; the user is denied all queues, topics, groups and transactional IDs"))
			acls = denyAll(kernel.ResourceTopic, kernel.ResourceGroup, kernel.ResourceTransactionalID)
		}
		p.acls = append(p.acls, kernel.RuleSet{Tenant: v.VHost, User: v.User, ACLs: acls})
	}
	slices.SortStableFunc(p.acls, func(a, b kernel.RuleSet) int { return users.AnyUserFirst(a.User, b.User) })
}

func denyAll(resources ...kernel.ResourceType) kernel.ACLs {
	var list []kernel.ACL
	for _, resource := range resources {
		list = append(list, kernel.ACL{Deny: true, Resource: resource, Operation: kernel.OpAll, Name: kernel.AnyName})
	}
	return kernel.NewACLs(list...)
}

// applyRules makes the change that replace returns for each set, and calls record for those that are made.
func (p *Plan) applyRules(ctx context.Context, sets []kernel.RuleSet, replace func(kernel.RuleSet) users.RuleChange, record func(*kernel.RuleSet)) error {
	put := func(ctx context.Context, batch []kernel.RuleSet) error {
		changes := make([]users.RuleChange, len(batch))
		for i, set := range batch {
			changes[i] = replace(set)
		}
		return p.b.ChangeRules(ctx, changes...)
	}
	return putAll(ctx, sets, put, func(set *kernel.RuleSet) {
		record(set)
		p.by.step()
	})
}

func (p *Plan) applyMQTTPermissions(ctx context.Context) error {
	return p.applyRules(ctx, p.mqttPermissions, ReplaceMQTT, func(set *kernel.RuleSet) {
		p.by.record("mqtt_permission.set", MQTTPermissionFields(set))
	})
}

func (p *Plan) applyACLs(ctx context.Context) error {
	return p.applyRules(ctx, p.acls, replaceACLs, func(set *kernel.RuleSet) {
		p.by.record("acl.set", fields{"tenant": set.Tenant, "name": set.User, "rules": DescribeACLs(set.ACLs)})
	})
}
