package session

import (
	"context"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// inboxFeed is an attachment's view of its inbox. Session.mu guards changes.
type inboxFeed struct {
	topic    kernel.TopicID // zero while the session has no inbox
	revision uint64
	consumer atomic.Pointer[datagroup.Consumer] // nil before JoinInbox
}

// locate records the inbox topic that the manager has named, if any.
func (in *inboxFeed) locate(topic []byte, revision uint64) {
	if len(topic) > 0 {
		in.topic, in.revision = kernelpb.TopicID(topic), revision
	}
}

// joined returns the consumer, or nil.
func (in *inboxFeed) joined() datagroup.Consumer {
	if m := in.consumer.Load(); m != nil {
		return *m
	}
	return nil
}

// JoinInbox returns the consumer of all subscriptions that have a Subscribed.Number, or nil if the session has no inbox
// yet. Later calls return the same consumer, and ignore the receiver to.
//
// The partition of a delivery is the number of its subscription. The caller must settle every
// delivery that it sends, and must not send those of subscriptions that Subscribe or Resubscribe has
// not granted. After an error it must detach.
func (s *Session) JoinInbox(ctx context.Context, to kernel.Receiver) (Consumer, error) {
	if err := s.lock(); err != nil {
		return nil, err
	}
	defer s.mu.Unlock()

	in := &s.inbox
	if m := in.joined(); m != nil || in.topic == (kernel.TopicID{}) {
		return m, nil
	}

	target := topology.JoinTarget{Topic: in.topic, Location: s.location(), Revision: in.revision}
	opt := kernel.ConsumerOptions{Session: s.clientID, OneCopy: s.oneCopy != nil}
	for sub := range s.subs.All {
		// The subscription is not permitted. If the only copy of a message went to it, the client would get none.
		if sub.inbox && sub.to == nil {
			opt.OneCopy = false
		}
	}

	m, err := s.consumers.JoinInbox(ctx, target, opt, s.epoch, to)
	if err != nil {
		return nil, err
	}
	in.consumer.Store(&m)
	return m, nil
}
