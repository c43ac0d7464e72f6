package match

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// RuleQuery asks what some rules of a user or a role match.
type RuleQuery struct {
	// Rules holds the rules and their tenant, which for a role may contain "*". Rules.User is used only if Role is
	// empty.
	Rules          kernel.RuleSet
	Role           string
	Authenticators Authenticators
	Stored         Stored
	Topology       *topology.Service
	IsInView       bool // the view already has the rules
}

// Stored lists the objects that are not in the catalog. An error makes a report partial.
type Stored interface {
	// KafkaNames returns a tenant's consumer groups or transactional IDs.
	KafkaNames(ctx context.Context, tenant string, resource kernel.ResourceType) ([]string, error)
	// RetainedTopics calls fn with the topics of the retained messages that a filter matches, until fn returns false.
	RetainedTopics(ctx context.Context, tenant, filter string, fn func(topic string) bool) error
	// Activity returns the connections and sessions of an external identity.
	Activity(user string) (Activity, error)
	// Exceeds reports whether a topic may hold more than some bytes.
	Exceeds(t *kernel.Topic, bytes int64) bool
}

// maxRetained is how many retained messages are counted for one filter.
const maxRetained = 1000

// ruleChange examines the users and objects of a RuleQuery.
type ruleChange struct {
	*builder
	RuleQuery
	view    *metacache.View
	state   *catalog.State
	names   kernel.ACLs // one for each pattern of the rules, whatever their operations
	filters []mqttFilter
}

// mqttFilter is the filter of an MQTT rule.
type mqttFilter struct {
	text   string
	widest string // it has "+" in place of each level with a placeholder
	except []string
}

// Rules returns the users to whom some valid rules apply, and the existing objects that their patterns match.
func Rules(ctx context.Context, view *metacache.View, q RuleQuery) api.MatchReport {
	c := &ruleChange{
		builder:   newBuilder(ctx),
		RuleQuery: q,
		view:      view,
		state:     view.State(),
		names:     distinctNames(q.Rules.ACLs),
		filters:   distinctFilters(q.Rules.MQTT),
	}
	if q.Role != "" {
		c.examineRole()
	} else {
		c.examineUser()
	}

	c.warnOfIdleRules()

	hasTenant := false
	c.state.Tenants(func(t *kernel.Tenant) {
		if t.Name == q.Rules.Tenant || (q.Role != "" && access.MatchAny([]string{q.Rules.Tenant}, t.Name)) {
			hasTenant = true
			c.examineTenant(t.Name)
		}
	})
	if !hasTenant {
		c.warn("there is no tenant '%s'", q.Rules.Tenant)
	}

	c.addWarnings()
	return c.report(describeRuleMatch)
}

func distinctNames(acls kernel.ACLs) kernel.ACLs {
	var list []kernel.ACL
	for acl := range acls.All() {
		if acl.Resource != kernel.ResourceCluster {
			acl.Operation = kernel.OpAll
			list = append(list, acl)
		}
	}
	return kernel.NewACLs(list...)
}

func distinctFilters(rules []kernel.MQTTRule) (filters []mqttFilter) {
	seen := map[string]bool{}
	for _, r := range rules {
		if r.Others || seen[r.Filter] {
			continue
		}
		seen[r.Filter] = true

		levels := strings.Split(r.Filter, "/")
		for i, level := range levels {
			levels[i] = strings.ReplaceAll(level, "{{", "{")
			if placeholder.MatchString(level) {
				levels[i] = "+"
			}
		}
		filters = append(filters, mqttFilter{r.Filter, strings.Join(levels, "/"), r.Except})
	}
	return filters
}

func (c *ruleChange) examineTenant(tenant string) {
	if !c.hasTime() {
		return
	}

	groups := map[string]bool{} // a group may read many topics
	countsGroups := c.hasRuleFor(kernel.ResourceGroup)
	c.state.TopicsOf(tenant, func(t *kernel.Topic) {
		if t.Internal || !c.hasTime() {
			return
		}

		c.examineTopic(t)
		c.state.ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) {
			if g.Address.IsPrivate() || !c.hasTime() {
				return
			}
			c.examineName(kernel.ResourceQueue, "queue", metacache.QueueName(g.Address))
			if countsGroups && !g.Address.IsOwn() {
				groups[g.Address.Group] = true
			}
		})
	})

	for _, name := range c.kafkaNames(tenant, kernel.ResourceGroup) {
		groups[name] = true
	}
	for name := range groups {
		c.examineName(kernel.ResourceGroup, "group", name)
	}
	for _, id := range c.kafkaNames(tenant, kernel.ResourceTransactionalID) {
		c.examineName(kernel.ResourceTransactionalID, "transactional ID", id)
	}

	if t, ok := c.view.Tenant(tenant); ok && c.hasRuleFor(kernel.ResourceExchange) {
		c.examineName(kernel.ResourceExchange, "exchange", kernel.DefaultExchangeResource)
		t.Table().Exchanges(func(x kernel.Exchange) {
			if c.hasTime() {
				c.examineName(kernel.ResourceExchange, "exchange", x.Name)
			}
		})
	}
	c.examineRetained(tenant)
}

func (c *ruleChange) hasRuleFor(resource kernel.ResourceType) bool {
	for acl := range c.names.All() {
		if acl.Resource == resource {
			return true
		}
	}
	return false
}

// examineTopic counts a topic for the rules on Kafka's topics, which may have either of its names, and for MQTT rules.
func (c *ruleChange) examineTopic(t *kernel.Topic) {
	if t.Kind == kernel.Plain {
		escaped, _ := kafkaname.FromTopic(t.Name)
		c.examineName(kernel.ResourceTopic, "topic", t.Name, escaped)

		// A queue and a topic of one name are one log, so a denial on the queue also covers a topic that is no queue.
		if _, isQueue := c.state.ShareGroup(t.ID, t.Name); !isQueue {
			for _, acl := range c.matching(kernel.ResourceQueue, t.Name) {
				if acl.Deny {
					c.add(class{"topic", Matches, describeACL(acl)}, t.Name)
				}
			}
		}
	}

	for _, f := range c.filters {
		if f.overlaps(t.Name) {
			c.add(class{"stored topic", Matches, f.String()}, t.Name)
		}
	}
}

// examineName counts an object for each ACL that matches one of its names.
func (c *ruleChange) examineName(resource kernel.ResourceType, kind string, names ...string) {
	for _, acl := range c.matching(resource, names...) {
		c.add(class{kind, Matches, describeACL(acl)}, names[0])
	}
}

func (c *ruleChange) matching(resource kernel.ResourceType, names ...string) (list []kernel.ACL) {
	for _, name := range names {
		for acl := range c.names.Matching(resource, name) {
			if !slices.Contains(list, *acl) {
				list = append(list, *acl)
			}
		}
	}
	return list
}

func (c *ruleChange) kafkaNames(tenant string, resource kernel.ResourceType) []string {
	if !c.hasRuleFor(resource) || !c.hasTime() {
		return nil
	}

	ctx, cancel := context.WithDeadline(c.ctx, c.deadline)
	defer cancel()
	names, err := c.Stored.KafkaNames(ctx, tenant, resource)
	c.partial = c.partial || err != nil
	return names
}

func (c *ruleChange) examineRetained(tenant string) {
	ctx, cancel := context.WithDeadline(c.ctx, c.deadline)
	defer cancel()

	for _, f := range c.filters {
		if !c.hasTime() {
			return
		}

		seen := 0
		err := c.Stored.RetainedTopics(ctx, tenant, f.widest, func(topic string) bool {
			if f.overlaps(topic) {
				c.add(class{"retained message", Matches, f.String()}, topic)
			}
			seen++
			return seen < maxRetained
		})
		c.partial = c.partial || err != nil || seen >= maxRetained
	}
}

// overlaps reports whether the rule applies to some topic of a name or a filter.
func (f *mqttFilter) overlaps(name string) bool {
	isExcepted := func(except string) bool { return access.Covers(except, name) }
	return access.Overlaps(f.widest, name) && !slices.ContainsFunc(f.except, isExcepted)
}

func (f *mqttFilter) String() string { return fmt.Sprintf("mqtt '%s'", f.text) }

// describeACL returns text such as "deny queue-prefix 'pay.'".
func describeACL(acl kernel.ACL) string {
	effect, resource := "allow", acl.Resource.String()
	if acl.Deny {
		effect = "deny"
	}
	if acl.Prefix {
		resource += "-prefix"
	}
	return fmt.Sprintf("%s %s '%s'", effect, resource, acl.Name)
}

// addWarnings warns of the patterns that match nothing. A pattern that matches an object gets no warning, even if it
// looks like another syntax.
func (c *ruleChange) addWarnings() {
	matched := map[string]bool{}
	for class := range c.matches {
		matched[class.cause] = true
	}

	for acl := range c.names.All() {
		if matched[describeACL(acl)] {
			continue
		}
		c.warnOfSyntax(nameSyntax(acl))
		if isAny := acl.Name == kernel.AnyName && !acl.Prefix; !isAny && !c.partial {
			c.warn("the rule %s matches no %s now", describeACL(acl), strings.ReplaceAll(acl.Resource.String(), "_id", " ID"))
		}
	}

	// An MQTT topic needs no declaration, so an allow rule often exists before any matching topic. Only a denial gets a
	// warning for matching nothing.
	for _, r := range c.Rules.MQTT {
		f := mqttFilter{text: r.Filter}
		problem := filterSyntax(r.Filter)
		switch {
		case r.Others || matched[f.String()]:
		case problem != "":
			c.warn("%s", problem)
		case r.Deny && !c.partial:
			c.warn("the denial of %s matches no stored topic or retained message now; it applies to what is published there",
				f.String())
		}

		matched[f.String()] = true // several rules may have it
		for _, except := range r.Except {
			c.warnOfSyntax(filterSyntax(except))
		}
	}
}

func describeRuleMatch(m *api.Match) string {
	switch {
	case m.Kind == authenticatorKind:
		return fmt.Sprintf("The rules can apply to identities of %s.", describeObjects(m))
	case m.Cause == "":
		return fmt.Sprintf("The rules apply to %s.", describeObjects(m))
	}
	return fmt.Sprintf("The rule %s matches %s.", m.Cause, describeObjects(m))
}
