package access

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// This file evaluates RabbitMQ's permissions: the three patterns with their topic permissions, or an
// Authorizer in their place. It knows no other rules.

// byPattern decides whether one of the actions is permitted on the name of n.
func (r *Rights) byPattern(n Need, kind Resource, actions ...kernel.Action) Decision {
	switch {
	case r == nil:
		return n.refuse(NoAccess)
	case r.all:
		return n.decide(Rule{Source: Unrestricted})
	}

	for _, act := range actions {
		if r.delegation != nil {
			if d := r.ask(n, Question{Resource: kind, Action: act, Name: n.Name}); d.Allowed || d.IsUnanswered() {
				return d
			}
			continue
		}

		for i := range r.patterns {
			if p := &r.patterns[i]; r.match(p.acts[act], n.Name) {
				return n.decide(Rule{Source: Pattern, Pattern: p.texts[act], Role: p.role})
			}
		}
	}

	if r.delegation != nil && len(actions) > 0 {
		return n.refuse(Backend)
	}
	return n.refuse(NoRule)
}

// keyByPattern decides whether the topic permission at an exchange allows a routing key (kernel.Write) or a
// binding key (kernel.Read).
func (r *Rights) keyByPattern(act kernel.Action, exchange, key string) Decision {
	n := Need{Permission: act.String(), Kind: KindKey, Name: key, Exchange: exchange}
	if act == kernel.Read {
		return r.byTopicPermission(n, act, key, quoteBinding)
	}
	return r.byTopicPermission(n, act, key, quoteLiteral)
}

// nameByPattern decides whether the topic permission at kernel.ExchangeTopic allows an MQTT topic name or
// filter. Only "/" separates levels, so `^dev\.d1\.` does not cover "dev/d1.x/cmd". An Authorizer is asked about the
// key that RabbitMQ would send, in which dots separate levels too.
func (r *Rights) nameByPattern(act kernel.Action, name string) Decision {
	n := Need{Permission: act.String(), Kind: KindKey, Name: name, Exchange: kernel.ExchangeTopic}
	switch {
	case r.asksAboutTopics():
		return r.askAboutTopic(act, name)
	case r.Delegated():
		return r.byTopicPermission(n, act, strings.ReplaceAll(kernel.KeyOfName(name), "+", "*"), nil)
	}

	d := r.byTopicPermission(n, act, levelKey.Replace(name), quoteLevel)

	// A publish also reaches AMQP bindings, under a routing key that may differ.
	if d.Allowed && act == kernel.Write && strings.ContainsAny(name, ".*") {
		return r.byTopicPermission(n, act, kernel.KeyOfName(name), quoteLiteral)
	}
	return d
}

// byTopicPermission matches key against the topic permissions at the exchange of n; see expand for quote. If
// no topic permission narrows the keys, the decision allows, with the zero Rule.
//
// Only the patterns that allow the action on the exchange count, so that an unrelated pattern without topic
// permissions lifts no restriction. If no pattern allows the action, the key is a name with levels in another
// protocol, and every pattern that restricts keys counts.
func (r *Rights) byTopicPermission(n Need, act kernel.Action, key string, quote func(string) string) Decision {
	switch {
	case r == nil:
		return n.refuse(NoAccess)
	case r.all:
		return n.decide(Rule{Source: Unrestricted})
	case r.delegation != nil:
		return r.ask(n, Question{Resource: ResourceTopic, Action: act, Name: n.Exchange, Key: key})
	}

	usable := len(r.patterns) > 1 && r.byPattern(Need{Name: n.Exchange}, ResourceExchange, act).Allowed
	d := Decision{Allowed: true, Need: n}
	for i := range r.patterns {
		p := &r.patterns[i]
		if usable && !r.match(p.acts[act], n.Exchange) {
			continue
		}

		text, narrowed := r.topicPattern(p, act, n.Exchange)
		rule := Rule{Source: TopicPermission, Pattern: text, Role: p.role}
		switch {
		case narrowed && r.matchKey(text, key, quote):
			return n.decide(rule)
		case narrowed:
			d = Decision{Need: n, Rule: rule}
		case usable:
			return Decision{Allowed: true, Need: n}
		}
	}
	return d
}

// topicPattern returns the pattern that narrows the keys of a rule at an exchange. A local user's own topic
// permission applies to every rule that has no topic permission for that exchange.
func (r *Rights) topicPattern(p *patternRule, act kernel.Action, exchange string) (text string, ok bool) {
	var found kernel.TopicRule
	for _, t := range p.topics {
		if t.Exchange == exchange || (t.Exchange == kernel.AnyExchange && !ok) {
			found, ok = t, true
		}
	}
	if !ok && r.id.Grant == nil {
		if own, has := r.dir.src.TopicPermission(r.id.Tenant, r.id.User, exchange); has {
			found, ok = kernel.TopicRule{Write: own.Write, Read: own.Read}, true
		}
	}

	if act == kernel.Write {
		return found.Write, ok
	}
	return found.Read, ok
}

func (r *Rights) matchKey(text, key string, quote func(string) string) bool {
	if expanded := expand(text, r.id.Name(), r.id.Tenant, r.client, quote); expanded != text {
		// The pattern is specific to the connection, so it is not cached globally.
		own, err := compile(expanded)
		return err == nil && r.match(own, key)
	}
	return r.match(r.dir.compiled.load(text), key)
}

var (
	anyAction     = []kernel.Action{kernel.Configure, kernel.Write, kernel.Read}
	onlyConfigure = anyAction[0:1]
	onlyWrite     = anyAction[1:2]
	onlyRead      = anyAction[2:3]
)

// actionsFor returns the actions that permit an operation. A matching pattern for any one of them is enough.
// The result must not be modified.
func actionsFor(op kernel.Operation, resource kernel.ResourceType) []kernel.Action {
	switch {
	case resource == kernel.ResourceCluster:
		return nil
	case op == kernel.OpRead, resource == kernel.ResourceGroup && (op == kernel.OpDescribe || op == kernel.OpDelete):
		return onlyRead
	case op == kernel.OpWrite:
		return onlyWrite
	case op.Describes():
		return anyAction
	}
	return onlyConfigure
}
