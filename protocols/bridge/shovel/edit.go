package shovel

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// The messages that a shovel has collected from an exchange or an MQTT filter exist nowhere else, so an edit must keep
// them. An exchange of this cluster is read through the same queue after an edit, whatever its name and key, and
// another broker keeps the same queue or session. Any other queue with such messages becomes a "former source", which
// the shovel empties before it reads the new source.
//
// A former queue collects until it is deleted, so some messages are in two queues. The edit therefore declares the new
// queue and then stores the end offsets of the former queue. No message falls between the two queues, and only the
// messages that are published between these two steps are sent twice.

// maxFormer limits Spec.Former and Spec.Cancelled.
const maxFormer = 8

// Mark is the end of a queue's log at some time.
type Mark struct {
	Topic   string          `json:"topic"`   // its ID
	Offsets map[int32]int64 `json:"offsets"` // by partition
	Time    int64           `json:"time"`    // in Unix milliseconds
}

// in returns the offsets of the mark, or nil if the mark was taken in another topic.
func (k *Mark) in(topic kernel.TopicID) map[int32]int64 {
	if k.Topic != topic.String() {
		return nil
	}
	return k.Offsets
}

// isAfter reports whether k, which may be nil, was taken after m had been stored in a topic. It also compares
// the times, because a restored cluster uses offsets again.
func (k *Mark) isAfter(topic kernel.TopicID, m *Message) bool {
	return k != nil && !m.retained && m.View.Timestamp <= k.Time && m.Offset < k.in(topic)[m.Partition]
}

// markOf returns the current end of the queue that a shovel reads in this cluster. It has no offsets if the
// queue is missing.
func (s *Service) markOf(ctx context.Context, spec *Spec) (*Mark, error) {
	state := s.cfg.View.State()
	topic, g := findSource(state, spec)
	if g == nil {
		return &Mark{}, nil
	}

	partitions, err := s.cfg.Groups.ShareGroup(topic, g.Address.Group, g.Created, state.Revision()).Progress(ctx)
	if err != nil {
		return nil, err
	}
	mark := &Mark{Topic: topic.ID.String(), Offsets: map[int32]int64{}, Time: kernel.Millis()}
	for _, p := range partitions {
		mark.Offsets[p.Partition] = max(p.End, p.WaitingEnd)
	}
	return mark, nil
}

// storeFormerEnds gives each former source of a shovel its End, unless the shovel has been replaced.
func (s *Service) storeFormerEnds(ctx context.Context, spec *Spec) error {
	if !slices.ContainsFunc(spec.Former, func(e Endpoint) bool { return e.End == nil }) {
		return nil
	}
	if spec.Source.collects() && !spec.Source.Remote() {
		if err := s.declareSource(ctx, spec); err != nil {
			return fmt.Errorf("source: %w", err)
		}
	}

	former := slices.Clone(spec.Former)
	for i, source := range spec.sources()[1:] {
		if former[i].End != nil {
			continue
		}
		var err error
		if former[i].End, err = s.markOf(ctx, source); err != nil {
			return err
		}
	}

	_, _, err := s.change(ctx, spec.Tenant, spec.Name, func(_ *controller.Tx, old *Spec) (*Spec, error) {
		if old == nil || !reflect.DeepEqual(old.Former, spec.Former) || old.ID != spec.ID {
			return old, nil
		}
		next := *old
		next.Former = former
		return &next, nil
	})
	return err
}

// formerEnd is where the queue of a former source ended just before an edit returned to it.
type formerEnd struct {
	mark       *Mark
	definition []byte // the encoded definition that the edit replaces
}

// endBeforeReturn handles an edit that returns to a former MQTT filter of the shovel, and returns the current end of
// that filter's queue. For any other edit the result is zero. The queue has gone on collecting messages that the later
// sources also have. Without its end, those messages would be sent twice.
func (s *Service) endBeforeReturn(ctx context.Context, next *Spec) formerEnd {
	old, ok := s.Get(next.Tenant, next.Name)
	if !ok || next.Source.Protocol != MQTT || !slices.ContainsFunc(old.Former, next.Source.isReturnTo) {
		return formerEnd{}
	}
	mark, _ := s.markOf(ctx, next)
	return formerEnd{mark, old.encoded}
}

// isReturnTo reports whether e reads the queue of a former source.
func (e *Endpoint) isReturnTo(former Endpoint) bool { return e.sameQueue(&former) }

// collects reports whether a source has a queue or a session that collects messages for the shovel.
func (e *Endpoint) collects() bool { return e.Exchange != nil || e.Protocol == MQTT }

// sameQueue reports whether two sources in this cluster that collect messages do so in one queue.
func (e *Endpoint) sameQueue(other *Endpoint) bool {
	return e.collects() && other.collects() && !e.Remote() &&
		!other.Remote() && e.Tenant == other.Tenant && e.Topic == other.Topic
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

// current returns the definition with the source that the shovel reads now: the oldest former source, or else Source.
func (s *Spec) current() *Spec {
	if len(s.Former) == 0 {
		return s
	}
	return s.sources()[1]
}

// inherit takes over the progress and the backlog of the definition that s replaces.
func (s *Spec) inherit(old *Spec, returned formerEnd) error {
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
			s.Warning = fmt.Sprintf("messages that the former source has collected stay at %s until its queue or session expires; "+
				"set that source again to move them", Redact(e.URIs[0]))
		}
	case e.sameQueue(&s.Source):
		s.Source.Start = e.Start
	default:
		e.FormerFilter = old.Filter
		s.Former = append(s.Former, e)
	}

	hasEnds := !slices.ContainsFunc(old.Former, func(e Endpoint) bool { return e.End == nil })
	switch {
	case old.Source.sameQueue(&s.Source):
	case returned.mark != nil && hasEnds && slices.Equal(returned.definition, old.encoded):
		s.Source.Start = returned.mark
	default: // the backlog of the former source is read as part of the new one
		s.Former = slices.DeleteFunc(s.Former, s.Source.isReturnTo)
	}

	s.Cancelled = slices.DeleteFunc(s.Cancelled, func(c Subscription) bool {
		return s.Source.Remote() && c == s.Source.subscription()
	})
	s.Cancelled = s.Cancelled[max(len(s.Cancelled)-maxFormer, 0):]
	if len(s.Former) > maxFormer {
		return kernel.Errorf(kernel.CodeLimit, kindShovel, s.Name,
			"too many former sources whose messages the shovel has not moved (limit %d); start it, or delete it", maxFormer)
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

// forgetFormer removes the oldest former source from a shovel's definition, unless an edit has changed it meanwhile.
func (s *Service) forgetFormer(ctx context.Context, spec *Spec) error {
	_, _, err := s.change(ctx, spec.Tenant, spec.Name, func(_ *controller.Tx, old *Spec) (*Spec, error) {
		if old == nil || len(old.Former) == 0 || !reflect.DeepEqual(old.Former[0], spec.Former[0]) {
			return old, nil
		}
		next := *old
		next.Former = old.Former[1:]
		return &next, nil
	})
	return err
}

// deleteUnusedQueues deletes the queues that the definition old has declared for itself and that next does not use.
// next may be nil. The queue of a former source is deleted early if it is empty, so that it stops collecting.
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
