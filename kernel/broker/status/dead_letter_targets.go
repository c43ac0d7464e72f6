package status

import "github.com/trivium-mq/trivium/kernel/rules/routing"

// QueueName identifies a queue among all tenants.
type QueueName struct{ Tenant, Name string }

// DeadLetterTargets returns the queues to which the dead letters of queues can be routed.
func (s *Service) DeadLetterTargets(queues []ShareGroup) map[QueueName]bool {
	f := targetFinder{targets: map[QueueName]bool{}, visited: map[deadLetterAddress]bool{}}
	for _, q := range queues {
		limits := s.cfg.View.Limits(q.Topic, q.Spec)
		tenant, ok := s.cfg.View.Tenant(q.Address.Tenant)
		if !ok || limits == nil || !limits.DeadLetter {
			continue
		}
		to := deadLetterAddress{tenant: tenant.Name(), exchange: limits.DeadLetterExchange}
		if limits.DeadLetterKey != nil {
			to.key = *limits.DeadLetterKey
			to.keyed = true
		}
		f.visit(tenant.Table(), to)
	}
	return f.targets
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
