package access

import (
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// Author holds the rules of a user whose binding or policy takes messages from MQTT topics. Such an object stops
// only for its author's denials or lost MQTT rules. It never stops for lost patterns, or because its author is
// gone, and no Authorizer is asked. The methods do not block.
type Author struct {
	nobody bool    // it is the zero kernel.Owner
	rules  *Rights // also without access to the tenant; nil if the user is gone
}

// maxCachedAuthors bounds an authorCache.
const maxCachedAuthors = 4096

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
	if owner.Subject() == "" {
		return Author{nobody: owner != kernel.Unrestricted}
	}

	c, key := &d.authors, authorKey{owner, tenant}
	c.mu.RLock()
	a, ok := c.authors[key]
	c.mu.RUnlock()
	if ok {
		return a
	}

	a = Author{rules: d.rulesOf(ParseSubject(owner.Subject(), tenant), "")}
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.authors == nil || len(c.authors) >= maxCachedAuthors {
		c.authors = make(map[authorKey]Author)
	}
	c.authors[key] = a
	return a
}

// Author is Directory.Author in the directory of r. If r is nil, the result has no rules.
func (r *Rights) Author(owner kernel.Owner, tenant string) Author {
	if r == nil {
		return Author{}
	}
	return r.dir.Author(owner, tenant)
}

// Message decides whether the author's object may take a message on an MQTT topic. byRule is set if only an
// MQTT rule allowed the object.
func (a Author) Message(topic string, byRule bool) Decision { return a.Filter(literal(topic), byRule) }

// Filter is Message for all that a filter matches.
func (a Author) Filter(filter string, byRule bool) Decision {
	n := Need{Permission: kernel.Read.String(), Kind: KindMQTT, Name: filter}
	if rule, found := a.rules.mqttRuleFor(kernel.Read, filter); found {
		return n.decide(rule)
	}

	lostRule := byRule && a.rules != nil && (a.rules.Delegated() || !a.rules.withoutMQTTRules(kernel.Read, filter).Allowed)
	return Decision{Allowed: !a.nobody && !lostRule, Need: n}
}

// Binding is Message for all that a binding from kernel.ExchangeTopic matches.
func (a Author) Binding(b kernel.Binding, byRule bool) Decision {
	if exact, ok := routing.AsFilterBinding(b); ok && exact.Key == b.Key {
		return a.Filter(b.Key, byRule)
	}

	rule, denied := a.rules.keyDenial(b)
	n := Need{Permission: kernel.Read.String(), Kind: KindKey, Name: b.Key, Exchange: b.Exchange}
	return Decision{Allowed: !a.nobody && !denied, Need: n, Rule: rule}
}

// DeadLetters decides whether the author's dead-letter exchange may take the messages of a share group.
func (a Author) DeadLetters(table *routing.Table, addr kernel.ShareGroupAddress) Decision {
	d := a.rules.UnlessGroupDenied(kernel.OpRead, addr)
	hasMQTTMessages := addr.Kind != kernel.Plain || Checker{Rights: a.rules, Table: table}.IsGuardedAsMQTT(addr.Topic)
	if d.Allowed && (hasMQTTMessages || a.nobody) {
		return a.Filter(addr.Topic, false)
	}
	return d
}
