package match

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const (
	// roleHolder is a made-up external identity. To test the rules of a role, this identity is given only that role.
	roleHolder = "ext:test:user"
	// otherName is a client ID, and is appended to a name to get one that only a prefix matches.
	otherName = "~other"
)

// warnOfIdleRules warns of the allow rules that a denial overrides, or that allow only what is allowed without them.
func (c *ruleChange) warnOfIdleRules() {
	tenant, exists := c.view.Tenant(c.Rules.Tenant)
	if !exists || !c.hasTime() {
		return
	}

	id := kernel.Identity{User: c.Rules.User, Tenant: c.Rules.Tenant}
	if c.Role != "" {
		id.User = roleHolder
		id.Grant = &kernel.Grant{Tenants: []string{id.Tenant}, Roles: []string{c.Role}}
	} else if kernel.IsExternal(id.User) {
		id.Grant = &kernel.Grant{Tenants: []string{id.Tenant}}
	}
	with := c.directoryAfter(func(set *kernel.RuleSet) {
		set.MQTT = slices.Concat(set.MQTT, c.Rules.MQTT)
		set.ACLs = kernel.NewACLs(slices.AppendSeq(slices.Collect(set.ACLs.All()), c.Rules.ACLs.All())...)
	})

	c.warnOfIdleFilters(id, with)
	for name := range c.names.All() {
		if name.Deny || !c.hasTime() {
			continue
		}

		// A rule with several operations, such as readwrite, is stored as one ACL for each.
		isPart := func(acl kernel.ACL) bool {
			acl.Operation = kernel.OpAll
			return acl == name
		}
		decide := func(dir *access.Directory) (list []access.Decision) {
			for acl := range c.Rules.ACLs.All() {
				if isPart(acl) {
					list = append(list, decideACL(c.Topology.ActorIn(dir, tenant, access.OwnerOf(id)), acl)...)
				}
			}
			return list
		}
		without := c.directoryWithout(func(set *kernel.RuleSet) {
			set.ACLs = kernel.NewACLs(slices.DeleteFunc(slices.Collect(set.ACLs.All()), isPart)...)
		})

		c.warnIfOverridden(describeACL(name), decide(with))
		c.warnIfAllowed(describeACL(name), decide(without))
	}
}

// warnOfIdleFilters is warnOfIdleRules for the MQTT rules. The directory with has all rules.
func (c *ruleChange) warnOfIdleFilters(id kernel.Identity, with *access.Directory) {
	values := strings.NewReplacer("{{", "{", access.PlaceholderUser, id.Name(), access.PlaceholderClient, otherName)
	isAllowedByPattern := false
	for i, r := range c.Rules.MQTT {
		if r.Deny || !c.hasTime() {
			continue
		}

		decide := func(dir *access.Directory) (list []access.Decision) {
			for _, action := range []kernel.Action{kernel.Read, kernel.Write} {
				if r.Actions.Has(action) {
					list = append(list, dir.RightsOf(id, otherName).MQTT(action, values.Replace(r.Filter)))
				}
			}
			return list
		}
		without := decide(c.directoryWithout(func(set *kernel.RuleSet) {
			set.MQTT = slices.Concat(c.Rules.MQTT[:i], c.Rules.MQTT[i+1:])
		}))

		rule := "allow mqtt '" + r.Filter + "'"
		if !kernel.HasWildcard(r.Filter) { // a denial may overlap only a part of a filter
			c.warnIfOverridden(rule, decide(with))
		}
		if c.warnIfAllowed(rule, without) && without[0].Rule.MQTT == nil {
			isAllowedByPattern = true
		}
	}

	// An allow rule looks like a restriction to its filter, but restricts nothing if a permission allows more.
	if isAllowedByPattern {
		words, name := []string{"rule", "deny", "--others"}, id.User
		if c.Role != "" {
			words, name = append(words, "--role"), c.Role
		}
		c.warn("to allow only the MQTT topics that rules name, run: %s", kernel.Command(id.Tenant, words, name, "mqtt"))
	}
}

// warnIfOverridden warns if denials refuse all requests that a rule is meant for.
func (c *ruleChange) warnIfOverridden(rule string, with []access.Decision) {
	isNotDenied := func(d access.Decision) bool {
		return d.Allowed || (d.Rule.ACL == nil && (d.Rule.MQTT == nil || d.Rule.MQTT.Others))
	}
	if len(with) > 0 && !slices.ContainsFunc(with, isNotDenied) {
		c.warn("the rule %s adds nothing: %s overrides it", rule, with[0].Rule.String())
	}
}

// warnIfAllowed warns, and returns true, if all requests that a rule is meant for are allowed without it.
func (c *ruleChange) warnIfAllowed(rule string, without []access.Decision) bool {
	if len(without) == 0 || slices.ContainsFunc(without, func(d access.Decision) bool { return !d.Allowed }) {
		return false
	}
	c.warn("the rule %s adds nothing: %s already allows this", rule, without[0].Rule.String())
	return true
}

// directoryWithout returns the permissions without one rule of the query. If the view has the rule, remove removes it.
func (c *ruleChange) directoryWithout(remove func(*kernel.RuleSet)) *access.Directory {
	if c.IsInView {
		return c.directoryAfter(remove)
	}
	return c.view.Directory()
}

// directoryAfter returns the permissions after an edit of a shallow copy of the rules of the query's user or role.
func (c *ruleChange) directoryAfter(edit func(*kernel.RuleSet)) *access.Directory {
	after := func(op catalog.Op) *access.Directory {
		state, _, _ := c.state.Apply([]catalog.Op{op}) // a refusal leaves the state as it is
		return c.view.Directory().Next(state)
	}
	if c.Role == "" {
		stored, _ := c.state.RuleSet(c.Rules.Tenant, c.Rules.User)
		set := *cmp.Or(stored, &kernel.RuleSet{Tenant: c.Rules.Tenant, User: c.Rules.User})
		edit(&set)
		return after(catalog.PutRuleSet{Set: set})
	}

	role := kernel.Role{Name: c.Role}
	if stored, ok := c.state.Role(c.Role); ok {
		role.Rules = slices.Clone(stored.Rules)
	}
	i := slices.IndexFunc(role.Rules, func(r kernel.Rule) bool { return r.Tenant == c.Rules.Tenant })
	if i < 0 {
		i = len(role.Rules)
		role.Rules = append(role.Rules, kernel.Rule{Tenant: c.Rules.Tenant})
	}

	set := kernel.RuleSet{MQTT: role.Rules[i].MQTT, ACLs: role.Rules[i].ACLs}
	edit(&set)
	role.Rules[i].MQTT, role.Rules[i].ACLs = set.MQTT, set.ACLs
	return after(catalog.PutRole{Role: role})
}

// decideACL decides the requests that an allow rule is meant for.
func decideACL(client *topology.Client, acl kernel.ACL) (list []access.Decision) {
	if acl.Prefix || acl.Name == kernel.AnyName {
		acl.Name += otherName
	}

	checker := client.Checker()
	for _, op := range acl.Resource.Operations() {
		if acl.Operation != op && acl.Operation != kernel.OpAll {
			continue
		}
		list = append(list, checker.Operation(op, access.KindOf(acl.Resource), acl.Name))
		if acl.Resource == kernel.ResourceQueue && op == kernel.OpWrite {
			list = append(list, checker.Publish(kernel.ExchangeDefault, acl.Name))
		}
	}
	return list
}
