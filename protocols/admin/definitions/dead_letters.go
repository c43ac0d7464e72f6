package definitions

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// deadLetterTargets are the objects that dead letters can reach once a file is applied.
type deadLetterTargets struct {
	exchanges    map[objectKey]bool
	destinations map[objectKey]bool // queues and topics
	pending      []objectKey        // exchanges whose bindings have not been followed
}

// splitDeadLetterTargets separates the declarations that must precede the plan's policies from the rest. For example,
// a file may give a full queue max-length and dead-letter-exchange, and define that exchange with a queue behind it.
// If the policy came first, the queue would discard its excess messages.
func (p *Plan) splitDeadLetterTargets() (first, rest declarations) {
	t := p.findDeadLetterTargets()
	rest = p.declarations
	first.topics, rest.topics = split(p.topics, t.destinations, func(s *topology.TopicSpec) string { return s.Name })
	first.queues, rest.queues = split(p.queues, t.destinations, func(q *topology.QueueSpec) string { return q.Name })
	first.exchanges, rest.exchanges = split(p.exchanges, t.exchanges, func(x *kernel.Exchange) string { return x.Name })
	first.exchangeLogs, rest.exchangeLogs = split(p.exchangeLogs, t.exchanges, func(l *topology.ExchangeLogSpec) string {
		return l.Exchange
	})
	first.bindings, rest.bindings = split(p.bindings, t.exchanges, func(b *ownedBinding) string { return b.Exchange })
	return first, rest
}

// split returns the objects whose names are selected, and the others.
func split[T any](objects []inVHost[T], selected map[objectKey]bool, name func(*T) string) (in, out []inVHost[T]) {
	for _, o := range objects {
		if selected[objectKey{o.vhost, name(&o.object)}] {
			in = append(in, o)
		} else {
			out = append(out, o)
		}
	}
	return in, out
}

// findDeadLetterTargets returns the objects that dead letters can reach. It examines only the virtual hosts that
// already have queues and whose policies change. For an import, a policy must also have a limit.
func (p *Plan) findDeadLetterTargets() *deadLetterTargets {
	limited := map[string]bool{}
	isLimit := func(a kernel.Argument) bool { return slices.Contains(DiscardingKeys, a.Name) }
	for _, planned := range p.policies {
		if (p.exact || slices.ContainsFunc(planned.Definition, isLimit)) && p.b.Topology.QueueCount(planned.Tenant) > 0 {
			limited[planned.Tenant] = true
		}
	}
	for _, op := range p.dropped { // its queues may fall to a policy with a limit
		limited[op.Tenant] = true
	}

	t := &deadLetterTargets{exchanges: map[objectKey]bool{}, destinations: map[objectKey]bool{}}
	if len(limited) == 0 {
		return t
	}

	// The limit and the dead-letter exchange may come from different policies, or the latter from an argument.
	for _, known := range slices.Concat(p.policies, p.b.Topology.Policies()) {
		if limited[known.Tenant] {
			t.addSettings(known.Tenant, func(key string) any {
				value, _ := policy.Value(&known, key) // nil if it is absent
				return value
			})
		}
	}
	for vhost := range limited {
		for _, q := range p.b.Status.Queues(vhost) {
			if declared := q.Queue(); declared != nil {
				t.addSettings(vhost, argumentOf(declared.Arguments))
			}
		}
	}

	p.followDeadLetters(t)
	return t
}

// argumentOf returns a function that gives the value of a queue's argument by its policy key, or nil.
func argumentOf(arguments []kernel.Argument) func(key string) any {
	return func(key string) any {
		if a := queuesettings.Find(arguments, key); a != nil {
			return a.Value
		}
		return nil
	}
}

// addSettings adds the targets that a policy or a queue names. With the default exchange, the routing key is a queue.
func (t *deadLetterTargets) addSettings(vhost string, value func(key string) any) {
	for _, key := range []string{queuesettings.DeadLetterExchange, policy.AlternateExchange} {
		if exchange, ok := value(key).(string); ok {
			t.addExchange(objectKey{vhost, exchange})
		}
	}
	if queue, ok := value(queuesettings.DeadLetterKey).(string); ok {
		t.destinations[objectKey{vhost, queue}] = true
	}
}

func (t *deadLetterTargets) addExchange(key objectKey) {
	if !t.exchanges[key] {
		t.exchanges[key] = true
		t.pending = append(t.pending, key)
	}
}

// followDeadLetters adds what the exchanges lead to, through stored and planned bindings and through exchange logs.
func (p *Plan) followDeadLetters(t *deadLetterTargets) {
	planned := map[objectKey][]kernel.Binding{} // by source
	for _, b := range p.bindings {
		source := objectKey{b.vhost, b.object.Exchange}
		planned[source] = append(planned[source], b.object.Binding)
	}

	for isDone := false; !isDone; isDone = len(t.pending) == 0 {
		sources := t.pending
		t.pending = nil
		for _, source := range sources {
			t.addBindings(source.vhost, planned[source])
			t.addBindings(source.vhost, p.b.Status.BindingsFrom(source.vhost, source.name))
		}

		// An exchange log creates its topic, so a binding to that topic needs the log and the log's exchange.
		for _, l := range p.exchangeLogs {
			exchange, topic := objectKey{l.vhost, l.object.Exchange}, objectKey{l.vhost, l.object.Topic.Name}
			if t.exchanges[exchange] || t.destinations[topic] {
				t.addExchange(exchange)
				t.destinations[topic] = true
			}
		}
	}
}

func (t *deadLetterTargets) addBindings(vhost string, bindings []kernel.Binding) {
	for _, b := range bindings {
		target := objectKey{vhost, b.Queue}
		if b.ToExchange {
			t.addExchange(target)
		} else {
			t.destinations[target] = true
		}
	}
}
