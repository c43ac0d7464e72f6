package session

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// takeoverWait is how long a connection may take to give up its session,
	// and the longest delay of a takeover by the rate limit.
	takeoverWait = 5 * time.Second
	// remoteTakeoverWait replaces takeoverWait if the connection's node does not answer.
	remoteTakeoverWait = time.Second
	// maxDetaching is the number of concurrent detaches above which wills and presence events are
	// left to the sweeper, which paces them.
	maxDetaching = 1024
)

// Attach implements sessionpb.ManagerServer. It asks the connection that holds the session to detach, so that this
// holder can save its deliveries in flight. A holder that does not detach in time is replaced.
func (m *manager) Attach(ctx context.Context, req *sessionpb.AttachRequest) (*sessionpb.AttachResponse, error) {
	if err := m.cfg.Controller.AwaitRevision(ctx, req.Revision); err != nil {
		return nil, err
	}

	n := nameOf(req.Holder)
	if movedAt, err := m.checkSlot(n); movedAt != 0 || err != nil {
		return &sessionpb.AttachResponse{MovedAt: movedAt}, err
	}
	defer m.unpin(n, m.pin(n)) // the entry counts takeovers, also while the holder has detached

	var asked *sessionpb.Attachment
	for {
		r, err := m.lock(ctx, n)
		if err != nil {
			return nil, err
		}

		holder := r.Attachment
		if err = r.mayAttach(req); err == nil && (holder == nil || holder.Is(asked) || holder.Is(req.Holder.Attachment)) {
			defer r.finishLater()
			return r.attach(ctx, req)
		}

		var delay time.Duration
		if err == nil && asked == nil {
			delay, err = r.throttleTakeover()
		}
		r.finishLater()
		if err != nil {
			return nil, err
		}

		asked = holder
		if m.disconnect(ctx, holder, delay) != nil {
			return nil, ctx.Err()
		}
	}
}

// mayAttach returns CodeLocked if the session belongs to another user. An administrator may
// take over any session and becomes its owner.
func (r *record) mayAttach(req *sessionpb.AttachRequest) error {
	a, next := r.Attachment, req.Holder.GetAttachment()
	if a != nil && a.Connection == next.GetConnection() && !a.Is(next) {
		return kernel.Errorf(kernel.CodeNotAllowed, "session", r.clientID, "the session is already attached to this connection")
	}
	if _, ownerDeleted := r.deleted(); !r.exists() || ownerDeleted ||
		len(r.Owner) == 0 || bytes.Equal(r.Owner, req.User) || req.Administrator {
		return nil
	}
	return kernel.Errorf(kernel.CodeLocked, "session", r.clientID, "the session belongs to another user")
}

// throttleTakeover returns how long a connection must wait before it takes over the session.
func (r *record) throttleTakeover() (time.Duration, error) {
	l, e := &r.m.cfg.Limits, r.entry
	if e.takeovers == nil {
		e.takeovers = rate.NewLimiter(rate.Limit(l.Takeovers)/60, l.TakeoverBurst)
	}
	now := r.m.cfg.Now()
	token := e.takeovers.ReserveN(now, 1)
	delay := token.DelayFrom(now)
	if delay > takeoverWait {
		token.CancelAt(now)
		return 0, kernel.Errorf(kernel.CodeLimit, "session", r.clientID, "too many session takeovers (limit %d per minute, "+
			"mqtt.max_takeovers) after the first %d; several clients may be using the same client ID",
			l.Takeovers, l.TakeoverBurst)
	}

	if delay > 0 {
		r.m.limitLog.Warn().Str("client", r.clientID).Dur("delay", delay).
			Msg("too many session takeovers (mqtt.max_takeovers); the connection is delayed")
	}
	return delay, nil
}

// disconnect waits for delay, tells a holder to detach, and waits briefly for it to do so. It fails only if ctx ends.
func (m *manager) disconnect(ctx context.Context, holder *sessionpb.Attachment, delay time.Duration) error {
	if !wakeup.Sleep(ctx, delay) {
		return ctx.Err()
	}

	waiting, done := context.WithTimeout(ctx, takeoverWait)
	defer done()

	go func() {
		// The call goes on until an unreachable process returns or ends. If it fails, the epoch
		// still fences the holder.
		_, _ = m.peerAt(holder.Process()).Disconnect(m.Service.ctx, holder)
		done()
	}()

	if holder.Process() != m.cfg.Controller.Process() {
		probe := time.AfterFunc(remoteTakeoverWait/4, func() {
			if !m.answers(waiting, holder.Process()) {
				done()
			}
		})
		defer probe.Stop()
	}
	<-waiting.Done()
	return ctx.Err()
}

// answers reports whether a process responds to a call. This distinguishes a holder that is still handling its input
// from a holder whose process is unreachable.
func (m *manager) answers(ctx context.Context, id kernel.ProcessID) bool {
	ctx, cancel := context.WithTimeout(ctx, remoteTakeoverWait*3/4)
	defer cancel()
	_, err := m.peerAt(id).Disconnect(ctx, &sessionpb.Attachment{}) // no attachment has the ID 0
	return err == nil
}

// attach makes the caller the session's holder, unless it already is.
func (r *record) attach(ctx context.Context, req *sessionpb.AttachRequest) (*sessionpb.AttachResponse, error) {
	// The caller repeats a request whose answer was lost. That must not end the caller's own attachment.
	repeated := r.Attachment.Is(req.Holder.Attachment)
	epoch := r.Epoch
	if !repeated {
		if err := r.vacate(ctx, req); err != nil {
			return nil, err
		}
		epoch = max(r.m.epochs.Add(1), r.Epoch+1)
	}

	subs, err := r.ownSubscriptions()
	if err != nil {
		return nil, err
	}

	// The data groups are fenced before the new epoch is stored, so that the previous attachment can no
	// longer change the QoS 2 state that the response reports.
	groups, err := r.fence(ctx, epoch, r.Groups)
	if err != nil {
		return nil, err
	}

	if !repeated {
		r.Epoch = epoch
		r.Since = cmp.Or(r.Since, epoch)
		r.Revision = req.Revision
		r.Owner = req.User
		r.Durable = r.Durable || req.Expiry > 0
		r.Expiry = int64(r.m.limitExpiry(time.Duration(req.Expiry)))
		r.ExpiresAt = 0
		r.DetachedAt = 0
		r.Attachment = req.Holder.Attachment
		r.Will = req.Will
		if r.Will.GetRetain() {
			r.Will.Connection = r.Attachment.Connection
			r.Will.SetAt = r.m.cfg.Now().UnixMilli()
		}
		r.WillAt = 0
		r.dirty = true
		r.enqueuePresence(presenceEvent{Event: eventConnected, Protocol: req.Version})
	}

	var state inbox.State
	// The record and the inbox's new epoch are stored in one commit, so that a crash cannot separate them.
	if r.Durable {
		err = r.commitWith(func(extraWrites []kernel.KV) (err error) {
			state, err = r.m.inboxes.Attach(r.m.ctx, r.inbox(), epoch, extraWrites)
			return err
		}, nil)
	} else {
		err = r.commit()
	}

	if err != nil {
		return nil, err
	}
	res := &sessionpb.AttachResponse{
		Epoch:   epoch,
		Present: r.Since != epoch,
		Durable: r.Durable,
		Subscriptions: appendInbox(subs,
			state.Subscriptions),
		Groups:        groups,
		ResumeState:   r.ResumeState,
		PacketIds:     r.PacketIds,
		PacketDigests: r.PacketDigests,
	}
	if state.Topic != (kernel.TopicID{}) {
		res.InboxTopic = state.Topic[:]
		res.InboxRevision = state.Revision
	}

	for _, d := range state.Deliveries {
		res.InboxDeliveries = append(res.InboxDeliveries, sessionpb.NewDelivery(d))
	}
	return res, nil
}

// vacate ends the current attachment, and the session too for a clean start. A will that is due
// is published first, so that it cannot replace what the next connection publishes.
func (r *record) vacate(ctx context.Context, req *sessionpb.AttachRequest) error {
	if r.Attachment != nil {
		r.dropResumeState()
		r.detach(ReasonTakenOver)
	}
	if req.Clean && r.exists() {
		r.end()
	}
	r.retryLateWills()
	if r.Ended || len(r.Outbox) > 0 {
		if err := r.settle(); err != nil {
			return err
		}
	}

	state := r.m.cfg.View.State()
	r.Groups = slices.DeleteFunc(r.Groups, func(l *sessionpb.Location) bool {
		return l.Process != 0 && state.ProcessEnded(l.Kernel().Process)
	})
	if old := r.entry.counted; r.exists() || (old.sessions > 0 && old.owner == string(req.User)) {
		return nil // it resumes or replaces a session that is counted
	}

	r.count()
	_, err := r.admit(ctx, resourceSessions, string(req.User), 1)
	return err
}

// Detach implements sessionpb.ManagerServer. It returns after the first attempt to publish the
// will and to remove a session without expiry, unless very many sessions are detaching.
func (m *manager) Detach(ctx context.Context, req *sessionpb.DetachRequest) (*kernelpb.Empty, error) {
	r, err := m.lockHeld(ctx, req.Holder)
	if err != nil {
		return nil, err
	}

	if req.DropWill {
		r.Will = nil
	}

	// A client that ends its connection may reconnect before this call, which looks like a takeover.
	// The connections of clients that compete for the session end only by takeovers.
	if endedByItself := req.DropWill || req.Reason != ReasonTakenOver; endedByItself {
		r.entry.takeovers = nil
	}

	if req.ResumeState != nil {
		r.ResumeState = req.ResumeState
	}
	r.Expiry = req.Expiry
	r.PacketIds = req.PacketIds
	r.PacketDigests = req.PacketDigests
	r.detach(req.Reason)
	busy := m.detaching.Add(1) > maxDetaching
	defer m.detaching.Add(-1)

	if busy && len(r.Outbox) > 0 {
		r.markWillsLate()
		err = r.commit()
	} else if err = r.settle(); !r.failed {
		err = nil // at most the removal has failed, which the sweeper repeats
	}
	r.unlock()
	return &kernelpb.Empty{}, err
}
