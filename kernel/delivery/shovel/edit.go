package shovel

import (
	"context"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// What a shovel has collected from an exchange or an MQTT filter exists nowhere else, so an edit keeps
// it. An exchange of this cluster is read through the same queue, whatever its name and key, and another
// broker keeps the same queue or session. Any other queue with such messages becomes a former source.

// maxFormer limits Spec.Former and Spec.Cancelled.
const maxFormer = 8

// collects reports whether a source has a queue or a session that collects messages for the shovel.
func (e *Endpoint) collects() bool { return e.Exchange != nil || e.Protocol == MQTT }

// sameQueue reports whether two sources in this cluster that collect messages do so in one queue.
func (e *Endpoint) sameQueue(other *Endpoint) bool {
	return e.collects() && other.collects() && !e.Remote() && !other.Remote() && e.Tenant == other.Tenant && e.Topic == other.Topic
}

// sameSession reports whether other reads the queue or session in which a remote source collects messages.
func (e *Endpoint) sameSession(other *Endpoint) bool {
	return other.Remote() && other.collects() && e.Protocol == other.Protocol && e.broker() == other.broker()
}

// sources returns the shovel itself, and a copy for each former source.
func (s *Spec) sources() []*Spec {
	list := []*Spec{s}
	for _, e := range s.Former {
		former := *s
		former.Source, former.Former = e, nil
		former.Until, former.Filter = Never, e.FormerFilter
		list = append(list, &former)
	}
	return list
}

// current returns the shovel with the source that it reads now: its oldest former one, or else its own.
func (s *Spec) current() *Spec {
	if len(s.Former) == 0 {
		return s
	}
	return s.sources()[1]
}

// inherit takes over the progress and the backlog of the definition that s replaces.
func (s *Spec) inherit(old *Spec) error {
	if old.Result == nil && old.Source.identity() == s.Source.identity() && old.Until == s.Until && old.Count == s.Count {
		s.ID, s.Created = old.ID, old.Created
	}
	s.Subscriber = old.SubscriberID()
	s.Former, s.Cancelled = slices.Clone(old.Former), slices.Clone(old.Cancelled)

	switch e := old.Source; {
	case !e.collects():
	case e.Remote():
		s.Cancelled = append(s.Cancelled, e.subscription())
		if !e.sameSession(&s.Source) {
			s.Warning = fmt.Sprintf("messages that the former source has collected stay at %s until its queue or session expires; set that source again to move them", Redact(e.URIs[0]))
		}
	default:
		e.FormerFilter = old.Filter
		s.Former = append(s.Former, e)
	}

	s.Former = slices.DeleteFunc(s.Former, func(e Endpoint) bool { return e.sameQueue(&s.Source) })
	s.Cancelled = slices.DeleteFunc(s.Cancelled, func(c Subscription) bool { return s.Source.Remote() && c == s.Source.subscription() })
	s.Cancelled = s.Cancelled[max(len(s.Cancelled)-maxFormer, 0):]
	if len(s.Former) > maxFormer {
		return kernel.Errorf(kernel.CodeLimit, kindShovel, s.Name, "too many former sources whose messages the shovel has not moved (limit %d); start it, or delete it", maxFormer)
	}
	return nil
}

// Subscription is a binding or an MQTT filter at another broker.
type Subscription struct {
	Exchange string `json:"exchange,omitempty"`
	Key      string `json:"key,omitempty"`
	Filter   string `json:"filter,omitempty"`
}

func (e *Endpoint) subscription() Subscription {
	return Subscription{Exchange: orElse(e.Exchange, ""), Key: orElse(e.Key, ""), Filter: e.Topic}
}

// forgetFormer removes the oldest former source of a shovel, unless that has been replaced.
func (s *Service) forgetFormer(ctx context.Context, spec *Spec) error {
	_, _, err := s.change(ctx, spec.Tenant, spec.Name, func(_ *controller.Tx, old *Spec) (*Spec, error) {
		if old == nil || len(old.Former) == 0 || !old.Former[0].sameQueue(&spec.Former[0]) {
			return old, nil
		}
		next := *old
		next.Former = old.Former[1:]
		return &next, nil
	})
	return err
}

// deleteUnusedQueues deletes the queues that old has declared for itself and next, which may be nil,
// does not use. Those of former sources are deleted early if they are empty, so that they stop collecting.
func (s *Service) deleteUnusedQueues(ctx context.Context, old, next *Spec) {
	state := s.cfg.View.State()
	for _, source := range old.sources() {
		name, _ := sourceQueue(state, source)
		at := -1
		if next != nil {
			at = slices.IndexFunc(next.sources(), func(other *Spec) bool {
				otherName, _ := sourceQueue(state, other)
				return other.Source.Tenant == source.Source.Tenant && otherName == name
			})
		}
		if at != 0 {
			s.deleteOwnQueue(ctx, source, at > 0)
		}
	}

	if next == nil || !sameDeadLetters(old, next) {
		s.deleteDeadLetterQueue(ctx, old)
	}
}
