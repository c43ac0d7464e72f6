package access

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// This file decides about MQTT topics, and about the keys of topic exchanges. An MQTT rule decides if one
// applies. Otherwise the topic counts as a key of kernel.ExchangeTopic, and the user needs a right on that
// exchange.

// MQTT decides publishing to an MQTT topic name (kernel.Write), or reading all that a name or filter
// matches (kernel.Read).
func (r *Rights) MQTT(act kernel.Action, name string) Decision {
	n := Need{Permission: act.String(), Kind: KindMQTT, Name: name}
	if rule, denied := r.denial(act.Operation(), kernel.ResourceExchange, kernel.ExchangeTopic); denied {
		return n.decide(rule)
	}
	if rule, found := r.mqttRuleFor(act, name); found {
		return n.decide(rule)
	}

	d := r.withoutMQTTRules(act, name)
	if r.HasMQTTRules() { // name the topic, as the user's rules do
		d.Need = n
	} else if !d.Allowed {
		d.Narrower = new(n)
	}
	return d
}

// withoutMQTTRules decides about an MQTT topic or filter as if the user had no MQTT rules.
func (r *Rights) withoutMQTTRules(act kernel.Action, name string) Decision {
	whole := r.WholeExchange(act.Operation(), kernel.ExchangeTopic)
	if r.asksAboutTopics() && whole.Rule.Source != ACL {
		return r.askAboutTopic(act, name)
	}
	return whole.narrow(func() Decision { return r.nameByPattern(act, name) })
}

// narrow applies a topic permission to d, the decision about an exchange. A topic permission is part of a
// pattern, so it does not restrict what an ACL has allowed.
func (d Decision) narrow(byKey func() Decision) Decision {
	if !d.Allowed || d.Rule.Source == ACL {
		return d
	}
	if key := byKey(); !key.Allowed || key.Rule.Source == TopicPermission {
		return key
	}
	return d
}

// UnlessMQTTDenied decides about an MQTT topic in a request that needs no right on kernel.ExchangeTopic, such
// as a request for the Kafka topic of the same name. Only a denial or a topic permission can refuse.
func (r *Rights) UnlessMQTTDenied(act kernel.Action, name string) Decision {
	if rule, found := r.mqttRuleFor(act, name); found {
		return Need{Permission: act.String(), Kind: KindMQTT, Name: name}.decide(rule)
	}
	if rule, found := r.aclFor(act.Operation(), kernel.ResourceExchange, kernel.ExchangeTopic); found && !rule.Denies() {
		return Decision{Allowed: true, Rule: rule}
	}
	return r.nameByPattern(act, name)
}

// UnlessDeniedAsKey refuses only if an MQTT rule denies writing a topic name once dots count as level
// separators too. The bindings and the log of kernel.ExchangeTopic treat dots in that way. For example, "deny
// write mqtt admin/#" refuses "admin.reset". UnlessDeniedAsKey does not block.
func (r *Rights) UnlessDeniedAsKey(name string) Decision {
	rule, denied := r.denialAsKey(kernel.Write, literal(name))
	return Decision{Allowed: !denied, Need: Need{Permission: kernel.Write.String(), Kind: KindMQTT, Name: name}, Rule: rule}
}

// UnlessAllDenied refuses only if the MQTT denials leave no topic of a filter to write to. It does not block.
func (r *Rights) UnlessAllDenied(filter string) Decision {
	n := Need{Permission: kernel.Write.String(), Kind: KindMQTT, Name: filter}
	overlaps := func(other string) bool { return Overlaps(r.expandFilter(other), filter) }
	hasAllowRule := false
	for s, rule := range r.mqttRules(kernel.Write) {
		switch {
		case rule.Others:
		case !rule.Deny:
			hasAllowRule = hasAllowRule || overlaps(rule.Filter)
		case Covers(r.expandFilter(rule.Filter), filter) && !slices.ContainsFunc(rule.Except, overlaps):
			return n.decide(s.rule(rule))
		}
	}

	if rule, deniesOthers := r.othersDenial(); deniesOthers && !hasAllowRule {
		return n.decide(rule)
	}
	return Decision{Allowed: true}
}

// UnlessKeyDenied refuses only if an MQTT rule, or a rule on the exchange, denies publishing to
// kernel.ExchangeTopic with a routing key. It does not block.
func (r *Rights) UnlessKeyDenied(key string) Decision {
	if d := r.UnlessExchangeDenied(kernel.OpWrite, kernel.ExchangeTopic); !d.Allowed || !r.HasMQTTRules() {
		return d
	}

	name := kernel.NameOfKey(key)
	d := r.UnlessDeniedAsKey(name)
	if rule, found := r.mqttRuleFor(kernel.Write, name); found && d.Allowed {
		d = d.Need.decide(rule)
	}
	d.Need = Need{Permission: kernel.Write.String(), Kind: KindKey, Name: key, Exchange: kernel.ExchangeTopic}
	return d
}

// RoutingKey decides publishing to a topic exchange with a key. At kernel.ExchangeTopic the key stands for
// an MQTT topic.
func (r *Rights) RoutingKey(exchange, key string) Decision {
	whole := r.WholeExchange(kernel.OpWrite, exchange)
	if exchange != kernel.ExchangeTopic || whole.Rule.Denies() {
		return whole.narrow(func() Decision { return r.keyByPattern(kernel.Write, exchange, key) })
	}
	if d := r.UnlessKeyDenied(key); d.Rule.Source == MQTTRule {
		return d
	}

	if !whole.Allowed && r.HasMQTTRules() { // an MQTT rule may imply the right on the exchange, so name the key
		whole.Need = Need{Permission: kernel.Write.String(), Kind: KindKey, Name: key, Exchange: exchange}
	}
	return whole.narrow(func() Decision {
		if kernel.KeyIsName(key) {
			if d := r.nameByPattern(kernel.Write, key); d.Allowed {
				return d
			}
		}
		return r.keyByPattern(kernel.Write, exchange, key)
	})
}

// keyOfExchange decides reading what a topic exchange routes by a key, without the MQTT rules.
func (r *Rights) keyOfExchange(exchange, key string) Decision {
	return r.WholeExchange(kernel.OpRead, exchange).narrow(func() Decision { return r.keyByPattern(kernel.Read, exchange, key) })
}

// MayReceiveKey implements routing.Reader, for a message that was published to a topic exchange with a key.
func (r *Rights) MayReceiveKey(exchange, key string) bool {
	if exchange == kernel.ExchangeTopic {
		return r.MayReceive(kernel.NameOfKey(key))
	}
	return r.keyOfExchange(exchange, key).Allowed
}

// MayReceive implements routing.Reader. It reports whether the user may read a message on an MQTT topic. In
// that topic, "+" and "#" are ordinary characters.
func (r *Rights) MayReceive(topic string) bool { return r.receive(topic).Allowed }

func (r *Rights) receive(topic string) Decision {
	if r.HasMQTTRules() {
		topic = literal(topic)
	}
	return r.MQTT(kernel.Read, topic)
}

// BindingKey decides the key of a binding from a topic exchange, and returns the binding to store.
//
// At kernel.ExchangeTopic, the dots of a key match both "/" and ".". The key "dev.#" therefore also matches
// the topic "dev.x", which "allow read mqtt dev/#" does not allow. If only such a rule allows the binding,
// the stored binding has the filter "dev/#" as its key.
func (r *Rights) BindingKey(b kernel.Binding) (kernel.Binding, Decision) {
	switch {
	case b.Exchange != kernel.ExchangeTopic:
		return b, r.keyOfExchange(b.Exchange, b.Key)
	case routing.IsFilterBinding(&b):
		return b, r.MQTT(kernel.Read, b.Key)
	case !r.HasMQTTRules():
		return b, r.keyOfExchange(b.Exchange, b.Key)
	}

	n := Need{Permission: kernel.Read.String(), Kind: KindKey, Name: b.Key, Exchange: b.Exchange}
	var asKey Decision
	if rule, denied := r.keyDenial(b); denied {
		asKey = n.decide(rule)
	} else {
		asKey = r.keyOfExchange(b.Exchange, b.Key)
		asKey.Need = n
	}

	exact, ok := routing.AsFilterBinding(b)
	if _, byRule := r.mqttRuleFor(kernel.Read, exact.Key); asKey.Allowed || asKey.IsUnanswered() || !ok || !byRule {
		return b, asKey
	}
	return exact, r.MQTT(kernel.Read, exact.Key)
}

// keyDenial returns an MQTT denial that may cover some of the topics that a binding key with dots matches.
func (r *Rights) keyDenial(b kernel.Binding) (Rule, bool) {
	if rule, denied := r.othersDenial(); denied {
		return rule, true
	}
	return r.denialAsKey(kernel.Read, filterOfKey(b.Key))
}

// filterOfKey returns a filter that matches at least the topics that a binding key matches, if dots count as
// "/". For example, "a.*.#.b" gives "a/+/#".
func filterOfKey(key string) string {
	levels := strings.Split(key, ".")
	if rest := slices.Index(levels, "#"); rest >= 0 {
		levels = levels[:rest+1]
	}
	for i, word := range levels {
		if word == "*" {
			levels[i] = "+"
		}
	}
	return strings.Join(levels, "/")
}

// NeedsMQTTRule reports whether only an MQTT rule lets the identity make a binding that BindingKey has
// allowed. b is the binding that was passed to BindingKey, and stored is the binding that BindingKey
// returned.
func (r *Rights) NeedsMQTTRule(b, stored kernel.Binding) bool {
	if b.Exchange != kernel.ExchangeTopic || !r.HasMQTTRules() {
		return false
	}
	if _, denied := r.othersDenial(); denied || stored.Key != b.Key {
		return true
	}

	if routing.IsFilterBinding(&b) {
		return !r.withoutMQTTRules(kernel.Read, b.Key).Allowed
	}
	return !r.keyOfExchange(b.Exchange, b.Key).Allowed
}

// PrivateSubscription decides an MQTT subscription that is not shared. Each message must also pass Delivery,
// so a user with any allowing MQTT rule may use any filter. An Authorizer cannot be asked about each message,
// so its users need the right on the whole filter.
//
// Unless kind is kernel.Filter, the subscription also gets what is written to the queue or Kafka topic with
// the filter's name, and needs the right to read that log.
func (c Checker) PrivateSubscription(kind kernel.TopicKind, filter string) Decision {
	r := c.Rights
	if kind != kernel.Filter {
		if d := r.Log(kernel.OpRead, filter); !d.Allowed {
			return d
		}
	}

	d := r.MQTT(kernel.Read, filter)
	if d.Allowed || !r.HasMQTTRules() || d.Rule.Source == ACL {
		return d
	}

	for _, act := range anyAction {
		if rule, ok := r.someAllowRule(act); ok && !r.Delegated() {
			return d.Need.decide(rule)
		}
	}
	if other := r.withoutMQTTRules(kernel.Read, filter); other.Allowed || other.IsUnanswered() {
		return other
	}
	return d
}

// WholeDelivery reports whether Delivery allows every message of a filter that PrivateSubscription has allowed.
// It does not block.
func (r *Rights) WholeDelivery(filter string) bool {
	if r.Delegated() {
		return r.unlessReadDenied(filter).Allowed
	}
	return r.MQTT(kernel.Read, filter).Allowed
}

// Delivery reports whether a subscription that PrivateSubscription has allowed gets a message. It does not block.
func (r *Rights) Delivery(filter, topic string) bool {
	if r.Delegated() {
		return r.unlessReadDenied(literal(topic)).Allowed
	}
	if rule, found := r.mqttRuleFor(kernel.Read, literal(topic)); found {
		return !rule.Denies()
	}
	return r.withoutMQTTRules(kernel.Read, filter).Allowed || r.withoutMQTTRules(kernel.Read, topic).Allowed
}

// unlessReadDenied refuses only if an MQTT rule, or a rule on kernel.ExchangeTopic, denies reading some topic of a
// filter. It does not block.
func (r *Rights) unlessReadDenied(filter string) Decision {
	if rule, _ := r.mqttRuleFor(kernel.Read, filter); rule.Denies() {
		return Need{Permission: kernel.Read.String(), Kind: KindMQTT, Name: filter}.decide(rule)
	}
	return r.UnlessExchangeDenied(kernel.OpRead, kernel.ExchangeTopic)
}
