package definitions

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// DescribeMQTTRule returns the JSON form of a rule.
func DescribeMQTTRule(r *kernel.MQTTRule) api.MQTTRule {
	effect, access := access.MQTTRuleWords(r)
	return api.MQTTRule{Effect: effect, Access: access, Filter: r.Filter, Except: r.Except, Others: r.Others}
}

// DescribeMQTTRules returns the JSON form of rules, which is never nil.
func DescribeMQTTRules(rules []kernel.MQTTRule) []api.MQTTRule {
	list := make([]api.MQTTRule, len(rules))
	for i := range rules {
		list[i] = DescribeMQTTRule(&rules[i])
	}
	return list
}

func parseMQTTRule(r *api.MQTTRule) (kernel.MQTTRule, error) {
	if !r.Others {
		return access.NewMQTTRule(r.Effect, r.Access, r.Filter, r.Except...)
	}

	if r.Effect != "deny" || cmp.Or(r.Access, readWrite) != readWrite || r.Filter != "" || len(r.Except) > 0 {
		return kernel.MQTTRule{}, kernel.NewError(kernel.CodeInvalid,
			"an MQTT rule for the other topics denies readwrite, and has no filter")
	}
	return kernel.DenyOtherTopics, nil
}

func parseMQTTRules(list []api.MQTTRule) (rules []kernel.MQTTRule, err error) {
	for _, info := range list {
		rule, err := parseMQTTRule(&info)
		if err != nil {
			return nil, err
		}
		rules = append(rules, rule)
	}
	return rules, access.CheckMQTTRules(rules)
}

// DescribeACL returns the JSON form of an ACL.
func DescribeACL(acl kernel.ACL) api.ACL {
	info := api.ACL{
		Effect:   "allow",
		Access:   acl.Operation.String(),
		Resource: acl.Resource.String(),
		Name:     acl.Name,
		Prefix:   acl.Prefix,
	}
	if acl.Deny {
		info.Effect = "deny"
	}
	return info
}

// DescribeACLs returns the JSON form of ACLs, which is never nil.
func DescribeACLs(acls kernel.ACLs) []api.ACL {
	list := make([]api.ACL, 0, acls.Len())
	for acl := range acls.All() {
		list = append(list, DescribeACL(acl))
	}
	return list
}

// The accesses that stand for several operations.
const (
	readWrite = "readwrite"
	configure = "configure" // as in RabbitMQ
)

// ACLOperations returns the operations that an ACL names. An unknown operation is returned as zero.
func ACLOperations(a *api.ACL) []kernel.Operation {
	resource := kernel.ParseResourceType(a.Resource)
	switch {
	case a.Access == readWrite:
		return []kernel.Operation{kernel.OpRead, kernel.OpWrite}
	case a.Access == configure && resource == kernel.ResourceQueue:
		return []kernel.Operation{kernel.OpCreate, kernel.OpDelete, kernel.OpAlter}
	case a.Access == configure && resource == kernel.ResourceExchange:
		return []kernel.Operation{kernel.OpCreate, kernel.OpDelete}
	}
	return []kernel.Operation{kernel.ParseOperation(a.Access)}
}

func parseACLs(list []api.ACL) (kernel.ACLs, error) {
	acls := make([]kernel.ACL, 0, len(list))
	for _, info := range list {
		acl := kernel.ACL{
			Deny:     info.Effect == "deny",
			Resource: kernel.ParseResourceType(info.Resource),
			Name:     info.Name,
			Prefix:   info.Prefix,
		}
		if !acl.Deny && info.Effect != "allow" {
			return kernel.ACLs{}, kernel.NewError(kernel.CodeInvalid, "ACL '%.200s': the effect must be allow or deny", info.Name)
		}
		if acl.Resource == kernel.ResourceCluster {
			acl.Name = cmp.Or(acl.Name, kernel.ClusterName)
		}

		for _, acl.Operation = range ACLOperations(&info) {
			acls = append(acls, acl)
		}
	}

	set := kernel.NewACLs(acls...)
	return set, access.CheckACLs(set)
}

// DescribeRuleSet returns the JSON form of a user's rules.
func DescribeRuleSet(set *kernel.RuleSet) api.RuleSet {
	return api.RuleSet{User: set.User, VHost: set.Tenant, MQTT: DescribeMQTTRules(set.MQTT), ACLs: DescribeACLs(set.ACLs)}
}

// ParseRuleSet returns the rules that info describes. Errors: CodeInvalid, CodeInvalidName.
func ParseRuleSet(info *api.RuleSet) (kernel.RuleSet, error) {
	mqtt, mqttErr := parseMQTTRules(info.MQTT)
	acls, err := parseACLs(info.ACLs)
	set := kernel.RuleSet{Tenant: info.VHost, User: info.User, MQTT: mqtt, ACLs: acls}
	return set, cmp.Or(kernel.CheckName("user", info.User), mqttErr, err)
}

// RuleSetFields returns the audit details of a user's rules.
func RuleSetFields(set *kernel.RuleSet) fields {
	info := DescribeRuleSet(set)
	return fields{"tenant": set.Tenant, "name": set.User, "mqtt": info.MQTT, "acls": info.ACLs}
}

// MQTTPermission describes the MQTT rules of a kernel.RuleSet in definitions.
type MQTTPermission struct {
	User  string         `json:"user"`
	VHost string         `json:"vhost"`
	Rules []api.MQTTRule `json:"rules"`
}

// DescribeMQTTPermission returns the JSON form of a user's MQTT rules.
func DescribeMQTTPermission(set *kernel.RuleSet) MQTTPermission {
	return MQTTPermission{User: set.User, VHost: set.Tenant, Rules: DescribeMQTTRules(set.MQTT)}
}

// Parse returns a set with the MQTT rules that info describes. Errors: CodeInvalid.
func (info *MQTTPermission) Parse() (kernel.RuleSet, error) {
	rules, err := parseMQTTRules(info.Rules)
	return kernel.RuleSet{Tenant: info.VHost, User: info.User, MQTT: rules}, cmp.Or(RequireKeys("rules", info.Rules == nil), err)
}

func replaceMQTT(set kernel.RuleSet) users.RuleChange {
	return users.RuleChange{Tenant: set.Tenant, User: set.User, Edit: func(s *kernel.RuleSet) { s.MQTT = set.MQTT }}
}

func replaceACLs(set kernel.RuleSet) users.RuleChange {
	return users.RuleChange{Tenant: set.Tenant, User: set.User, Edit: func(s *kernel.RuleSet) { s.ACLs = set.ACLs }}
}

// UserACLs describes the ACLs of a kernel.RuleSet in definitions.
type UserACLs struct {
	User  string    `json:"user"`
	VHost string    `json:"vhost"`
	Rules []api.ACL `json:"rules"`
}

// addMQTTPermissions plans the MQTT rules of users, who need not exist. Invalid ones are replaced by a denial of all
// topics: leaving them out would give the user all that its roles and permissions allow.
func (p *Plan) addMQTTPermissions(f *File) {
	for i := range f.MQTTPermissions {
		v := &f.MQTTPermissions[i]
		if err := cmp.Or(p.needVHost(v.VHost), kernel.CheckName("user", v.User)); err != nil {
			p.check("MQTT permission", v.VHost, v.User, err)
			continue
		}
		set, err := v.Parse()
		if err != nil {
			p.check("MQTT permission", v.VHost, v.User, errors.New(err.Error()+"; the user is denied all topics"))
			set.MQTT = []kernel.MQTTRule{{
				Deny:    true,
				Actions: kernel.Actions(0).With(kernel.Read).With(kernel.Write),
				Filter:  "#",
			}}
		}
		p.mqttPermissions = append(p.mqttPermissions, set)
	}
	slices.SortStableFunc(p.mqttPermissions, func(a, b kernel.RuleSet) int { return users.AnyUserFirst(a.User, b.User) })
}

// addACLs plans the ACLs of users. As in addMQTTPermissions, invalid ones are replaced by a denial of everything.
func (p *Plan) addACLs(f *File) {
	for _, v := range f.ACLs {
		if err := cmp.Or(p.needVHost(v.VHost), kernel.CheckName("user", v.User)); err != nil {
			p.check("ACLs", v.VHost, v.User, err)
			continue
		}
		acls, err := parseACLs(v.Rules)
		if err = cmp.Or(RequireKeys("rules", v.Rules == nil), err); err != nil {
			p.check("ACLs", v.VHost, v.User,
				errors.New(err.Error()+"; the user is denied all queues, exchanges, topics, groups and transactional IDs"))
			acls = denyAll(kernel.ResourceQueue, kernel.ResourceExchange,
				kernel.ResourceTopic, kernel.ResourceGroup, kernel.ResourceTransactionalID)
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

// putRules returns a function that commits the change that replace returns for each set.
func (p *Plan) putRules(replace func(kernel.RuleSet) users.RuleChange) func(context.Context, []kernel.RuleSet) error {
	return func(ctx context.Context, batch []kernel.RuleSet) error {
		changes := make([]users.RuleChange, len(batch))
		for i, set := range batch {
			changes[i] = replace(set)
		}
		return p.b.ChangeRules(ctx, changes...)
	}
}
