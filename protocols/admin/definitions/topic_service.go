package definitions

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// TopicService describes a login service that decides about the MQTT topics that no rule names. It is not asked again
// about running subscriptions, so only a denial stops them. The zero value stands for no such service.
type TopicService struct {
	Name  string   // of its authenticator
	Roles []string // of its identities
}

const subscriptionsContinue = "running subscriptions continue without the removed allow rule, because auth_http.topic_path " +
	"is set; to stop them, add a denial or close their connections"

// RoleWarning returns a warning if a change of a role removes a rule that may have allowed a subscription of the
// service's clients, and otherwise "".
func (s TopicService) RoleWarning(old, next *kernel.Role) string {
	if !slices.Contains(s.Roles, old.Name) {
		return ""
	}

	for _, rule := range old.Rules {
		var remaining []kernel.MQTTRule
		for _, other := range next.Rules {
			if access.MatchAny([]string{other.Tenant}, rule.Tenant) {
				remaining = append(remaining, other.MQTT...)
			}
		}
		if removesReadRule(rule.MQTT, remaining) {
			return subscriptionsContinue
		}
	}
	return ""
}

// UserWarning is RoleWarning for the rules of a user, or of all users.
func (s TopicService) UserWarning(user string, old, next []kernel.MQTTRule) string {
	authenticator, _ := kernel.SplitUser(user)
	applies := user == kernel.AnyUser || authenticator == s.Name
	if s.Name != "" && applies && removesReadRule(old, next) {
		return subscriptionsContinue
	}
	return ""
}

// removesReadRule reports whether old allows reading a filter that no rule of next allows.
func removesReadRule(old, next []kernel.MQTTRule) bool {
	allowsRead := func(r kernel.MQTTRule) bool { return !r.Deny && r.Actions.Has(kernel.Read) }
	return slices.ContainsFunc(old, func(rule kernel.MQTTRule) bool {
		covers := func(other kernel.MQTTRule) bool { return allowsRead(other) && access.Covers(other.Filter, rule.Filter) }
		return allowsRead(rule) && !slices.ContainsFunc(next, covers)
	})
}

// warnOfRemovedRules adds the warnings of the TopicService.
func (c *Changes) warnOfRemovedRules() {
	service := c.options.Configured.TopicService
	report := func(id objectID, warning string) {
		if warning != "" {
			c.file.report(false, id.problem(warning))
		}
	}
	compareRules := func(tenant, user string, next []kernel.MQTTRule) {
		report(objectID{mqttRulesKind, tenant, user}, service.UserWarning(user, c.b.RuleSet(tenant, user).MQTT, next))
	}

	for _, next := range c.plan.roles {
		old, _ := c.b.Role(next.Name) // a new role has no rules
		report(objectID{kind: roleKind, name: next.Name}, service.RoleWarning(&old, &next))
	}
	for _, next := range c.plan.mqttPermissions {
		compareRules(next.Tenant, next.User, next.MQTT)
	}
	for _, change := range c.list {
		if change.Action == api.ActionDelete && change.id.kind == mqttRulesKind {
			compareRules(change.VHost, change.Name, nil)
		}
	}
}
