package status

import "github.com/trivium-mq/trivium/kernel/rules/routing"

// QueueName identifies a queue among all tenants.
type QueueName struct{ Tenant, Name string }

// DeadLetterTargets returns the queues to which the dead letters of queues can be routed.
func (s *Service) DeadLetterTargets(queues []ShareGroup) map[QueueName]bool {
	f := newTargetFinder()
	for i := range queues {
		if table, to, ok := s.deadLetterAddressOf(&queues[i]); ok {
			f.visit(table, to)
		}
	}
	return f.targets
}

// DeadLetterSources returns the queues whose dead letters can be routed to target.
func (s *Service) DeadLetterSources(target QueueName) (sources []ShareGroup) {
	reaches := map[deadLetterAddress]bool{}
	for _, q := range s.Queues(target.Tenant) {
		table, to, ok := s.deadLetterAddressOf(&q)
		if !ok {
			continue
		}

		if _, isKnown := reaches[to]; !isKnown {
			f := newTargetFinder()
			f.visit(table, to)
			reaches[to] = f.targets[target]
		}
		if reaches[to] {
			sources = append(sources, q)
		}
	}
	return sources
}

// DeadLetterExchange returns the exchange to which a queue sends its dead letters. ok is false if it has none.
func (s *Service) DeadLetterExchange(q *ShareGroup) (name string, ok bool) {
	_, to, ok := s.deadLetterAddressOf(q)
	return to.exchange, ok
}

func (s *Service) deadLetterAddressOf(q *ShareGroup) (table *routing.Table, to deadLetterAddress, ok bool) {
	limits := s.cfg.View.Limits(q.Topic, q.Spec)
	tenant, ok := s.cfg.View.Tenant(q.Address.Tenant)
	if !ok || limits == nil || !limits.DeadLetter {
		return nil, to, false
	}

	to = deadLetterAddress{tenant: tenant.Name(), exchange: limits.DeadLetterExchange}
	if limits.DeadLetterKey != nil {
		to.key = *limits.DeadLetterKey
		to.keyed = true
	}
	return tenant.Table(), to, true
}

// deadLetterAddress is where dead letters are published. Unless keyed is set, each keeps its own
// routing key.
type deadLetterAddress struct {
	tenant, exchange, key string
	keyed                 bool
}

// targetFinder routes each address once, however many queues share it.
type targetFinder struct {
	targets map[QueueName]bool
	visited map[deadLetterAddress]bool
}

func newTargetFinder() *targetFinder {
	return &targetFinder{targets: map[QueueName]bool{}, visited: map[deadLetterAddress]bool{}}
}

func (f *targetFinder) visit(table *routing.Table, to deadLetterAddress) {
	if f.visited[to] {
		return
	}

	f.visited[to] = true
	if to.keyed {
		match, _ := table.Key(to.exchange, to.key) // a missing exchange matches nothing
		for _, topic := range match.Topics {
			f.targets[QueueName{to.tenant, topic.Name}] = true
		}
		if match.Dynamic {
			f.visit(table, deadLetterAddress{tenant: to.tenant, exchange: to.exchange})
		}
		return
	}

	for _, b := range table.BindingsFrom(to.exchange) {
		if b.ToExchange {
			f.visit(table, deadLetterAddress{tenant: to.tenant, exchange: b.Queue})
		} else {
			f.targets[QueueName{to.tenant, b.Queue}] = true
		}
	}
}
