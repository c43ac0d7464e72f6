package problem

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// unprotectedQueues are the queues that lack a dead-letter exchange because they pass over a policy that has one. A
// queue passes over a policy if the pattern matches but one of the keys does not suit the queue's type.
type unprotectedQueues struct {
	count int64
	first policy.Subject
}

// ofPolicies returns one problem for each policy whose dead-letter exchange some queues lack only because another of
// its keys does not suit their type.
func (s *Service) ofPolicies(ctx context.Context) (list []Problem) {
	state, suspects := s.broker.View.State(), map[string][]*kernel.Policy{}
	state.Policies(func(p *kernel.Policy) {
		if mayWithholdDeadLetters(p) {
			suspects[p.Tenant] = append(suspects[p.Tenant], p)
		}
	})

	for name, policies := range suspects {
		if tenant, ok := s.broker.View.Tenant(name); ok {
			for p, queues := range findUnprotected(ctx, state, tenant, policies) {
				list = append(list, describeUnprotected(p, queues))
			}
		}
	}
	return list
}

// mayWithholdDeadLetters reports whether a policy has a dead-letter exchange, and is meant for a type of queue that
// passes it over. Streams have no dead letters.
func mayWithholdDeadLetters(p *kernel.Policy) bool {
	passesOver := func(t kernel.QueueType) bool {
		subject := policy.Subject{Kind: policy.Queue, Type: t}
		return subject.IsTargetOf(p) && subject.UnsuitableKey(p) != ""
	}
	return hasDeadLetterExchange(p) && (passesOver(kernel.Classic) || passesOver(kernel.Quorum))
}

func hasDeadLetterExchange(p *kernel.Policy) bool {
	_, ok := policy.Value(p, queuesettings.DeadLetterExchange)
	return ok
}

// findUnprotected examines the queues of a tenant that match one of some policies.
func findUnprotected(ctx context.Context, state *catalog.State, tenant *metacache.Tenant, suspects []*kernel.Policy,
) map[*kernel.Policy]unprotectedQueues {
	all, suspected := tenant.Policies(), policy.New(suspects)
	found := map[*kernel.Policy]unprotectedQueues{}
	state.TopicsOf(suspects[0].Tenant, func(t *kernel.Topic) {
		if ctx.Err() != nil || t.Queue == nil || t.Queue.Type == kernel.Stream {
			return
		}

		subject := metacache.TopicSubject(t)
		if queuesettings.Find(t.Queue.Arguments, queuesettings.DeadLetterExchange) != nil || !suspected.Matches(subject) {
			return
		}
		if p := withheldPolicy(all, subject); p != nil {
			queues := found[p]
			if queues.count == 0 {
				queues.first = subject
			}
			queues.count++
			found[p] = queues
		}
	})
	return found
}

// withheldPolicy returns the first policy with a dead-letter exchange that a queue passes over, or nil if the policy
// that applies to the queue instead has a dead-letter exchange too.
func withheldPolicy(all *policy.Set, queue policy.Subject) (withheld *kernel.Policy) {
	for p := range all.Matching(queue, false) {
		applies := queue.UnsuitableKey(p) == ""
		switch {
		case applies && hasDeadLetterExchange(p):
			return nil
		case applies:
			return withheld
		case withheld == nil && hasDeadLetterExchange(p):
			withheld = p
		}
	}
	return withheld
}

func describeUnprotected(p *kernel.Policy, queues unprotectedQueues) Problem {
	key := queues.first.UnsuitableKey(p)
	text := Text{
		Message: fmt.Sprintf("The policy '%s' does not apply to %s, because its key '%s' does not suit %s queues. "+
			"Rejected and expired messages are discarded there, instead of reaching its dead-letter exchange.%s",
			p.Name, counted(queues.count, "queue"), key, queues.first.Type, example("queue", queues.first.Name)),
		Advice: fmt.Sprintf(
			"Give those queues a policy without '%s'. If they need no dead letters, narrow the pattern or the apply-to of '%s'.",
			key, p.Name),
	}
	if key == queuesettings.DeliveryLimit {
		text.Advice += " If they need the limit, replace them with quorum queues, and fill those with `trivium queue move`."
	}
	return Problem{
		Kind:     Policy,
		Severity: Warning,
		Tenant:   p.Tenant,
		Name:     p.Name,
		Title:    "A queue lacks the dead-letter exchange of a policy",
		Object:   Object{QueueObject, queues.first.Name},
		Message:  text.Message,
		Advice:   text.Advice,
		Public:   text,
	}
}
