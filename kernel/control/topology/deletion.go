package topology

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Deleting a queue or a subscription deletes its share group. The topic is deleted too only if
// nothing else needs it:
//
//   - A topic that was created or configured as a topic, or that a Kafka consumer group reads,
//     stays until it is deleted as a topic.
//   - Any other topic stays until its last share group is deleted.
//
// The bindings stay only if the topic was created as a topic, so that reading a queue never changes routing. For
// the same reason, a topic that a reader may have created loses them with its queue; see kernel.Topic.IsUnclaimed.

// keptForKafka reports whether a topic must outlive its share groups. It may wait, as hasConsumerGroup does.
func (s *Service) keptForKafka(ctx context.Context, t *kernel.Topic) bool {
	return t.KeepsHistory() || t.Produced || len(t.Config) > 0 || s.hasConsumerGroup(ctx, t)
}

// hasConsumerGroup reports whether a Kafka consumer group reads a topic that was not created as one. It may wait for
// the group coordinator. If that does not answer, the result is true, because a deletion cannot be undone.
func (s *Service) hasConsumerGroup(ctx context.Context, t *kernel.Topic) bool {
	if !t.Fetched {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()

	read, err := s.cfg.HasConsumerGroup(ctx, t)
	if err != nil {
		s.limitLog.Warn().Err(err).Str("vhost", t.Tenant).Str("topic", t.Name).
			Msg("failed to list the consumer groups of a topic; it is not deleted with its queue")
	}
	return read || err != nil
}

// TryDeletion deletes the share group at an address as DeleteQueue does, whatever its messages and its owner. The service
// must be on a copy of the catalog.
func (s *Service) TryDeletion(ctx context.Context, addr kernel.ShareGroupAddress) error {
	tenant, hasTenant := s.view.Tenant(addr.Tenant)
	g, hasGroup := findGroup(s.view.State(), addr)
	if !hasTenant || !hasGroup || !s.isCopy() {
		return NoQueue(addr.Tenant, metacache.QueueName(addr))
	}
	return s.drop(ctx, tenant, g, (*change).dropQueue)
}

// isOwnQueue reports whether g is a topic's own group, unless a Kafka share consumer created it.
func (g shareGroup) isOwnQueue() bool {
	return g.Address.IsOwn() && !metacache.CreatedByKafka(g.ShareGroup)
}

// dropQueue deletes a share group that may be a queue.
func (ch *change) dropQueue(g shareGroup) {
	if !g.isOwnQueue() {
		ch.dropGroup(g)
		return
	}
	if g.topic.IsCollector() { // its history must not become an ordinary topic, which others could read
		ch.add(catalog.DropTopic{ID: g.Topic})
		return
	}

	stays := ch.s.keptForKafka(ch.ctx, g.topic)
	if !stays && ch.state.ShareGroupCount(g.Topic) == 1 {
		ch.add(catalog.DropTopic{ID: g.Topic})
		return
	}

	next := *g.topic
	next.Kept = (stays && !next.Log) || next.IsUnclaimed()
	next.Auto = !stays
	next.Queue = nil
	next.QueueDeleted = true
	next.ExpiresAt = time.Time{}
	next.Retention = ch.retentionWithoutQueue(g.topic, stays)
	ch.add(catalog.PutTopic{Topic: next}, catalog.DropShareGroup{Topic: g.Topic, Group: g.Address.Group})
	if next.IsUnclaimed() {
		ch.unbind(&next)
	}
	ch.unbindHistory(g.Topic)
}

// unbindHistory deletes the bindings of a topic if only its history is left; see metacache.OnlyHistory.
func (ch *change) unbindHistory(id kernel.TopicID) {
	t, ok := ch.state.TopicByID(id)
	if ok && t.Kind == kernel.Plain && metacache.OnlyHistory(ch.state, t) {
		ch.unbind(t)
	}
}

// unbind deletes the bindings of a topic whose queue is gone.
func (ch *change) unbind(t *kernel.Topic) {
	var ops []catalog.Op
	ch.state.BindingsTo(t.Tenant, t.Name, false, func(b *catalog.Binding) {
		ops = append(ops, catalog.DropBinding{Binding: *b})
	})
	if len(ops) == 0 {
		return
	}

	ch.add(ops...)
	if t.IsUnclaimed() || ch.state.AnyShareGroup(t.ID, metacache.CreatedByKafka) || ch.s.hasConsumerGroup(ch.ctx, t) {
		ch.logs = append(ch.logs, func() {
			ch.s.cfg.Logger.Warn().Str("vhost", t.Tenant).Str("topic", t.Name).
				Msg("deleted a queue with its bindings, so the Kafka groups of its topic get no more messages from exchanges; " +
					"to feed the topic without a queue, run `trivium topic create` and bind it again")
		})
	}
}

// dropGroup deletes a share group, and an automatic topic that has no other reader.
func (ch *change) dropGroup(g shareGroup) {
	ch.add(catalog.DropShareGroup{Topic: g.Topic, Group: g.Address.Group})
	ch.dropIfUnread(g.Topic)
	ch.unbindHistory(g.Topic)
}

// unread reports whether t is an automatic topic without share groups.
func unread(s *catalog.State, t *kernel.Topic) bool {
	return t.Auto && t.Queue == nil && s.ShareGroupCount(t.ID) == 0
}

// dropIfUnread deletes an automatic topic that has no share groups left, or makes it permanent if
// a consumer group reads it.
func (ch *change) dropIfUnread(id kernel.TopicID) {
	t, ok := ch.state.TopicByID(id)
	if !ok || !unread(ch.state, t) {
		return
	}
	ch.lock(lockTopic, t.Name)
	if ch.s.keptForKafka(ch.ctx, t) {
		ch.add(catalog.PutTopic{Topic: ch.s.withKeptHistory(t)})
		ch.unbindHistory(id)
	} else {
		ch.add(catalog.DropTopic{ID: id})
	}
}

// closeGroup prepares the deletion of a share group at its leaders; see datagrouppb.Group.
func (s *Service) closeGroup(ctx context.Context, g shareGroup, when datagroup.CloseIf) (*datagrouppb.CloseResponse, error) {
	if err := s.cfg.Controller.CheckPrecondition(ctx); err != nil {
		return nil, err
	}
	resp, err := s.ops(g).Close(ctx, when)
	return resp, closedIfMissing(err)
}

// flushDeadLetters waits for the pending dead letters of a share group that is about to be
// deleted. A group that is closed already has none.
func (s *Service) flushDeadLetters(ctx context.Context, g shareGroup) error {
	if l := s.view.Limits(g.topic, g.ShareGroup); l == nil || !l.DeadLetter {
		return nil
	}
	if _, err := s.closeGroup(ctx, g, datagroup.CloseIf{}); err != errClosed {
		return err
	}
	return nil
}

// deleteIdle deletes a share group that its leader has closed.
func (s *Service) deleteIdle(ctx context.Context, addr kernel.ShareGroupAddress, created uint64, why leader.Reason) error {
	tenant, ok := s.view.Tenant(addr.Tenant)
	if !ok {
		return nil
	}

	if g, ok := findGroup(s.view.State(), addr); ok && g.Created == created && (why == leader.Deleted || why == leader.Unused) {
		if _, err := s.ops(g).CloseOthers(ctx); err != nil { // they may have dead letters to store
			return err
		}
	}

	return s.update(ctx, tenant, func(ch *change) error {
		ch.lock(lockTopic, addr.Topic)
		g, ok := findGroup(ch.state, addr)
		switch {
		case !ok || g.Created != created:
		case why == leader.Provisional:
			if !g.topic.ExpiresAt.IsZero() {
				ch.dropQueue(g)
			}
		case why == leader.Unsubscribed:
			if g.unsubscribed(ch.state) {
				ch.dropGroup(g)
			}
		default:
			if addr.IsOwn() && (g.topic.Queue != nil || why == leader.Deleted) {
				ch.addTombstone(addr.Topic)
			}
			ch.dropQueue(g)
		}
		return nil
	})
}

// unsubscribed reports whether g was created by a subscription and has no holder left.
func (g shareGroup) unsubscribed(s *catalog.State) bool {
	return g.Auto && metacache.Declaration(g.topic, g.ShareGroup) == nil && s.Holders(g.Topic, g.Address.Group) == 0
}
