package access

import (
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// Author holds the rules of the owner of a binding, a policy or a queue's dead letters. Such an object stops
// only if its owner gets a denial or loses an MQTT rule. The object goes on if the owner loses a pattern or
// access to the tenant, or is deleted or revoked. None of these changes lifts a denial.
//
// For example, a binding that alice made from the exchange "hr" survives the removal of her read pattern, but
// stops once she has the rule "deny read exchange hr".
//
// An Author never asks an Authorizer, so its methods do not block.
type Author struct {
	nobody bool    // the owner is the zero kernel.Owner
	rules  *Rights // nil for kernel.Unrestricted
}

// maxCachedAuthors bounds an authorCache.
const maxCachedAuthors = 16384

// authorCache holds the authors of bindings and policies, because routing asks for them with each new topic.
// The zero value is empty.
type authorCache struct {
	mu      sync.RWMutex
	authors map[authorKey]Author
}

type authorKey struct {
	owner  kernel.Owner
	tenant string
}

// Author returns the rules of an owner in a tenant.
func (d *Directory) Author(owner kernel.Owner, tenant string) Author {
	if owner == kernel.Unrestricted {
		return Author{}
	}

	c, key := &d.authors, authorKey{owner, tenant}
	c.mu.RLock()
	a, ok := c.authors[key]
	c.mu.RUnlock()
	if ok {
		return a
	}

	a = Author{nobody: owner == kernel.Owner{}, rules: d.rulesOf(ParseSubject(owner.Subject(), tenant), "")}
	if a.rules.Delegated() {
		a.rules.delegation.to = refuser{}
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.authors == nil || len(c.authors) >= maxCachedAuthors {
		c.authors = make(map[authorKey]Author)
	}
	c.authors[key] = a
	return a
}

// refuser is an Authorizer that allows nothing.
type refuser struct{}

// Decide implements Authorizer.
func (refuser) Decide(Question, bool) (bool, error) { return false, nil }

// Author returns the rules of an owner from the directory of r. If r is nil, the result allows nothing,
// unless the owner is kernel.Unrestricted.
func (r *Rights) Author(owner kernel.Owner, tenant string) Author {
	if r == nil {
		return Author{nobody: owner != kernel.Unrestricted}
	}
	return r.dir.Author(owner, tenant)
}

// Limits returns the author's rules, or nil for kernel.Unrestricted. The author may have no access to the
// tenant, so the caller may use the rules to refuse, but not to allow.
func (a Author) Limits() *Rights { return a.rules }

// Source decides whether the author's binding or policy may take any message from an exchange.
func (a Author) Source(exchange string) Decision {
	return a.rules.UnlessExchangeDenied(kernel.OpRead, exchange)
}

// Message decides whether the author's object may take a message on an MQTT topic from kernel.ExchangeTopic. byRule
// is set if only an MQTT rule allowed the object.
func (a Author) Message(topic string, byRule bool) Decision {
	if d := a.Source(kernel.ExchangeTopic); !d.Allowed {
		return d
	}
	return a.filter(literal(topic), byRule)
}

// filter decides whether the author's object may take every topic that a filter matches. Only MQTT rules can
// refuse.
func (a Author) filter(filter string, byRule bool) Decision {
	n := Need{Permission: kernel.Read.String(), Kind: KindMQTT, Name: filter}
	if rule, found := a.rules.mqttRuleFor(kernel.Read, filter); found {
		return n.decide(rule)
	}

	lostRule := byRule && a.rules != nil && !a.rules.withoutMQTTRules(kernel.Read, filter).Allowed
	return Decision{Allowed: !a.nobody && !lostRule, Need: n}
}

// Binding decides whether the author's binding may take every message that the binding matches.
func (a Author) Binding(b kernel.Binding, byRule bool) Decision {
	if d := a.Source(b.Exchange); !d.Allowed || b.Exchange != kernel.ExchangeTopic {
		return d
	}
	if filter, exact := filterOfBinding(b); exact {
		return a.filter(filter, byRule)
	}

	rule, denied := a.rules.keyDenial(b)
	n := Need{Permission: kernel.Read.String(), Kind: KindKey, Name: b.Key, Exchange: b.Exchange}
	return Decision{Allowed: !a.nobody && !denied, Need: n, Rule: rule}
}

// filterOfBinding returns the filter of a binding from kernel.ExchangeTopic. exact is false for a key with dots,
// which also matches topics that have dots in a level.
func filterOfBinding(b kernel.Binding) (filter string, exact bool) {
	if same, ok := routing.AsFilterBinding(b); ok && same.Key == b.Key {
		return b.Key, true
	}
	return filterOfKey(b.Key), false
}

// PartOfBinding decides whether the author's binding may take any message at all. A refusal means that the
// binding has stopped. For example, "deny read mqtt dev/1" stops a binding of "dev/1", but only restricts one
// of "dev/#".
func (a Author) PartOfBinding(b kernel.Binding, byRule bool) Decision {
	whole := a.Binding(b, byRule)
	if whole.Allowed || a.nobody || whole.Rule.Source == ACL {
		return whole
	}

	r := a.rules
	filter, _ := filterOfBinding(b)
	overlaps := func(other string) bool { return Overlaps(r.expandFilter(other), filter) }
	hasAllowRule := false
	for s, rule := range r.mqttRules(kernel.Read) {
		switch {
		case rule.Others:
		case !rule.Deny:
			hasAllowRule = hasAllowRule || overlaps(rule.Filter)
		case Covers(r.expandFilter(rule.Filter), filter) && !slices.ContainsFunc(rule.Except, overlaps):
			return whole.Need.decide(s.rule(rule))
		}
	}

	_, deniesOthers := r.othersDenial()
	needsAllowRule := deniesOthers || (byRule && !r.WholeExchange(kernel.OpRead, b.Exchange).Allowed)
	if needsAllowRule && !hasAllowRule {
		return whole
	}
	return Decision{Allowed: true}
}

// expandFilter returns a rule's filter with its placeholders replaced; see appendFilter.
func (r *Rights) expandFilter(filter string) string {
	if !strings.Contains(filter, "{") {
		return filter
	}
	own, _ := r.appendFilter(nil, filter)
	return string(own)
}

// DeadLetters decides whether the author's dead-letter exchange may take the messages of a share group.
func (a Author) DeadLetters(table *routing.Table, addr kernel.ShareGroupAddress) Decision {
	d := a.rules.UnlessGroupDenied(kernel.OpRead, addr)
	if queue := (Checker{Table: table}).collector(addr.Topic); queue != nil {
		d = d.and(func() Decision { return a.rules.unlessCollectedDenied(addr.Topic, queue) })
	}
	if addr.Kind != kernel.Plain {
		d = d.and(func() Decision { return a.Source(kernel.ExchangeTopic) })
	}

	hasMQTTMessages := addr.Kind != kernel.Plain || Checker{Rights: a.rules, Table: table}.IsGuardedAsMQTT(addr.Topic)
	if d.Allowed && (hasMQTTMessages || a.nobody) {
		return a.filter(addr.Topic, false)
	}
	return d
}
