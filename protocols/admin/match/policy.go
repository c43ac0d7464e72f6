package match

import (
	"context"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// policyChange compares the policies of a tenant before and after one is set.
type policyChange struct {
	*builder
	policy        *kernel.Policy
	before, after *policy.Set
	alone         *policy.Set     // only the new policy
	versions      *policy.Set     // the new policy and the one that it replaces
	acting        map[string]bool // the keys with an effect on some object that the policy applies to
}

// Policy returns what a policy or an operator policy of the view after changes since now. A missing one has an empty report.
func Policy(ctx context.Context, now, after *metacache.View, vhost string, operator bool, name string) api.MatchReport {
	p, ok := after.State().Policy(vhost, operator, name)
	if !ok {
		return api.MatchReport{}
	}

	tenant, _ := after.Tenant(vhost) // the policy has one
	versions := []*kernel.Policy{p}
	if old, ok := now.State().Policy(vhost, operator, name); ok {
		versions = append(versions, old)
	}
	before := policy.New(nil)
	if t, ok := now.Tenant(p.Tenant); ok {
		before = t.Policies()
	}

	c := &policyChange{
		builder:  newBuilder(ctx),
		policy:   p,
		before:   before,
		after:    tenant.Policies(),
		alone:    policy.New(versions[:1]),
		versions: policy.New(versions),
		acting:   map[string]bool{},
	}

	tenant.Table().Exchanges(c.examineExchange)
	c.examineTopics(after.State())
	c.addWarnings()
	return c.report(c.describe)
}

func (c *policyChange) examineExchange(x kernel.Exchange) {
	if !c.hasTime() || c.versions.Exchange(x.Name) == nil {
		return
	}

	before, after := c.before.Exchange(x.Name), c.after.Exchange(x.Name)
	if ActsOnExchanges(c.policy) || (hasAlternate(before) && before != after) {
		c.compare("exchange", x.Name, before, after, c.alone.Exchange(x.Name) != nil)
		c.acting[policy.AlternateExchange] = c.acting[policy.AlternateExchange] || after == c.policy
	}
}

// ActsOnExchanges reports whether a policy is meant for exchanges. One for all objects usually has only keys for queues.
func ActsOnExchanges(p *kernel.Policy) bool {
	return hasAlternate(p) || p.ApplyTo == kernel.PolicyExchanges
}

func hasAlternate(p *kernel.Policy) bool {
	_, ok := policy.Value(p, policy.AlternateExchange)
	return ok
}

func (c *policyChange) examineTopics(state *catalog.State) {
	state.TopicsOf(c.policy.Tenant, func(t *kernel.Topic) {
		if t.Internal || !c.hasTime() {
			return
		}

		if subject := metacache.TopicSubject(t); subject.Kind == policy.Topic && t.Kind == kernel.Plain {
			c.examine("topic", subject)
		}
		state.ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) {
			if c.hasTime() {
				c.examine("queue", metacache.GroupSubject(t, g))
			}
		})
	})
}

// examine counts a queue, a share group or a topic. An object that is not declared as a queue counts only if a key of
// its new or its former policy has an effect on it.
func (c *policyChange) examine(kind string, subject policy.Subject) {
	if !c.versions.Matches(subject) {
		return
	}

	before, after := c.before.Choose(subject, c.policy.Operator), c.after.Choose(subject, c.policy.Operator)
	if !subject.IsDeclared() && !subject.TakesAny(c.policy) && (before == after || !subject.TakesAny(before)) {
		return
	}

	matches := c.alone.Matches(subject)
	if key := subject.UnsuitableKey(c.policy); matches && key != "" {
		c.add(class{subject.Type.String() + " queue", PassesOver, key}, subject.Name)
		matches = false
	}
	c.compare(kind, subject.Name, before, after, matches)

	if after == c.policy {
		for _, a := range c.policy.Definition {
			c.acting[a.Name] = c.acting[a.Name] || subject.Takes(a)
		}
	}
}

// compare counts an object under the outcomes that follow from its policy before and after the change. Either policy
// may be nil. eligible means that the new policy could apply.
func (c *policyChange) compare(kind, name string, before, after *kernel.Policy, eligible bool) {
	hadIt := before != nil && before.Name == c.policy.Name
	switch {
	case after == c.policy:
		c.add(class{kind, Gets, ""}, name)
		if before != nil && !hadIt {
			c.add(class{kind, Takes, before.Name}, name)
		}
		return
	case eligible && after != nil:
		c.add(class{kind, Outranked, after.Name}, name)
	}

	if hadIt {
		c.add(class{kind, Releases, ""}, name)
	}
}

func (c *policyChange) addWarnings() {
	if problem := RegexpSyntax(c.policy.Pattern); problem != "" {
		c.warn("%s", problem)
	}

	var gets, matches bool
	for class := range c.matches {
		gets = gets || class.outcome == Gets
		matches = matches || class.outcome != Releases
	}

	var idle []string
	for _, a := range c.policy.Definition {
		if !c.acting[a.Name] {
			idle = append(idle, a.Name)
		}
	}

	switch {
	case c.partial:
	case !matches:
		c.warn("the policy '%s' matches no %s now", c.policy.Name, targetNames[c.policy.ApplyTo])
	case !gets:
		c.warn("the policy '%s' applies to nothing now", c.policy.Name)
	case len(idle) > 0:
		c.warn("these keys have no effect on what the policy '%s' gets: %s", c.policy.Name, strings.Join(idle, ", "))
	}
}

var targetNames = map[kernel.PolicyTarget]string{
	kernel.PolicyAll:           "queue or exchange that it could act on",
	kernel.PolicyQueues:        "queue",
	kernel.PolicyClassicQueues: "classic queue",
	kernel.PolicyQuorumQueues:  "quorum queue",
	kernel.PolicyStreams:       "stream",
	kernel.PolicyExchanges:     "exchange",
}

func (c *policyChange) describe(m *api.Match) string {
	subject := fmt.Sprintf("The policy '%s'", c.policy.Name)
	switch m.Outcome {
	case Takes:
		return fmt.Sprintf("%s takes %s from the policy '%s', whose keys no longer apply there.", subject, describeObjects(m), m.Cause)
	case PassesOver:
		return fmt.Sprintf("%s passes over %s, because its key '%s' does not suit that type. None of its keys applies there.",
			subject, describeObjects(m), m.Cause)
	case Outranked:
		return fmt.Sprintf("%s also matches %s, where the policy '%s' has precedence.", subject, describeObjects(m), m.Cause)
	case Releases:
		return fmt.Sprintf("%s no longer applies to %s.", subject, describeObjects(m))
	}
	return fmt.Sprintf("%s applies to %s.", subject, describeObjects(m))
}
