package leader

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

var errNoInboxes = &kernel.Error{Code: kernel.CodeNotFound, Detail: "the data group has no session inboxes"}

// Inboxes serves the kernel.Inbox topics of one Leader. It is safe for concurrent use.
type Inboxes interface {
	// Match reports whether a subscription in topic may match one of the names.
	Match(ctx context.Context, topic kernel.TopicID, names []kernel.InboxName) (bool, error)
	// Append stores an append that has Names, under the contract of datagroup.Group.Append. set holds its only target.
	Append(a *datagroup.Append, set *store.TargetSet, done kernel.Completion, token uint64) error
	// Join adds the consumer of a session's inbox, under the contract of datagroup.Group.Join. req.IsInbox is true.
	Join(ctx context.Context, req *datagroup.JoinRequest, to kernel.Receiver) (datagroup.Consumer, error)
	// SyncAcks waits until the acks that have arrived are committed.
	SyncAcks(ctx context.Context) error
	// PauseDelivery stops or resumes all deliveries.
	PauseDelivery(paused bool)
	// CheckSplit returns an error while the sessions of an inbox topic must not move to another data group.
	CheckSplit(topic kernel.TopicID) error
}

// SetInboxes sets the server of the leader's inbox topics. Only TermConfig.Open may call it.
func (l *Leader) SetInboxes(x Inboxes) { l.inboxes = x }

// Inboxes returns the value given to SetInboxes, or nil.
func (l *Leader) Inboxes() Inboxes { return l.inboxes }

// MatchInbox reports whether a subscription in an inbox topic matches one of the names. It waits
// while a new leader loads the subscriptions.
func (l *Leader) MatchInbox(ctx context.Context, topic kernel.TopicID, names []kernel.InboxName) (bool, error) {
	if l.ctx.Err() != nil {
		return false, rpc.ErrNotLeader
	}
	if l.inboxes == nil {
		return false, nil
	}
	return l.inboxes.Match(ctx, topic, names)
}

func (l *Leader) joinInbox(ctx context.Context, req *datagroup.JoinRequest, to kernel.Receiver) (datagroup.Consumer, error) {
	if l.inboxes == nil {
		return nil, errNoInboxes
	}
	return l.inboxes.Join(ctx, req, to)
}

// pauseDelivery stops or resumes the deliveries of share groups and inboxes.
func (l *Leader) pauseDelivery(paused bool) {
	l.store.PauseDelivery(paused)
	if l.inboxes != nil {
		l.inboxes.PauseDelivery(paused)
	}
}
