package session

import (
	"cmp"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
)

// deleteBatch is the size in bytes above which a session's keys are deleted in several commits.
const deleteBatch = 1 << 20

// record is a locked session at its manager. Every change is stored before it has an effect
// elsewhere, and the stored record says what remains to be done, so any leader can continue.
type record struct {
	*sessionpb.Session
	name
	m      *manager
	totals *tenant
	entry  *entry
	dirty  bool // Session has changes that are not stored
	failed bool // Session may differ from the stored record
}

func (r *record) read() error {
	r.Session, r.dirty = &sessionpb.Session{}, false
	key := r.key()
	value, err := r.get(key)
	if err == nil {
		err = decode(key, value, r.Session)
	}
	r.failed = err != nil
	if r.failed {
		r.postpone(retryPause)
	}
	return err
}

// commit stores the record, if it has changed, together with more.
func (r *record) commit(more ...kernel.KV) error {
	if !r.dirty && len(more)+len(r.entry.unsaved) == 0 {
		return nil
	}
	for {
		put := kernel.KV{Key: r.key()}
		if r.Epoch != 0 || len(r.Outbox) > 0 {
			put = encode(put.Key, r.Session)
		}
		err := r.put(append(more, put))
		switch tooLarge := kernel.CodeOf(err) == kernel.CodeTooLarge; {
		case err == nil:
			r.dirty = false
			return nil
		case tooLarge && len(r.ResumeState)+len(r.PacketIds) > 0:
			r.dropResumeState()
		case tooLarge && len(r.Outbox) > 1:
			r.dropMessage(err)
		default:
			r.failed = true
			r.postpone(retryPause)
			return err
		}
	}
}

// postpone delays the session's background work.
func (r *record) postpone(d time.Duration) { r.entry.retryAt = r.m.cfg.Now().Add(d).UnixMilli() }

func (r *record) dropResumeState() { r.ResumeState, r.PacketIds = nil, nil }

// exists reports whether there is a session to resume.
func (r *record) exists() bool { return r.Epoch != 0 && !r.Ended }

func (r *record) counts() (c counts) {
	if r.exists() {
		c.sessions, c.subscriptions = 1, int32(r.Subscriptions)
	}
	if a := r.Attachment; a != nil && !a.Silent {
		c.connected = 1
	}
	return c
}

func (r *record) tenantExists() bool {
	_, ok := r.m.cfg.View.Tenant(r.tenant)
	return ok
}

// deleted reports whether the session's tenant and its owner have been deleted since its last
// attachment, even if their names are in use again.
func (r *record) deleted() (tenant, owner bool) {
	s := r.m.cfg.View.State()
	gone := func(created uint64) bool {
		return r.Revision != 0 && s.Revision() > r.Revision && (created == 0 || created > r.Revision)
	}
	return gone(s.TenantCreated(r.tenant)), len(r.Owner) > 0 && gone(s.UserCreated(string(r.Owner)))
}

// nextWork returns when the session next needs its manager, in Unix milliseconds, or 0 if never.
func (r *record) nextWork(now int64) int64 {
	tenantDeleted, ownerDeleted := r.deleted()
	switch {
	case r.Ended, len(r.Outbox) > 0, r.Epoch != 0 && tenantDeleted:
		return now
	case r.Attachment != nil && r.m.cfg.View.State().ProcessEnded(r.Attachment.Process()):
		return now
	case r.Attachment != nil, r.Epoch == 0:
		return 0
	case ownerDeleted:
		return now
	case r.Will != nil:
		return r.WillAt
	}
	return r.ExpiresAt
}

// advance applies the passage of time and the catalog's changes to the record.
func (r *record) advance() {
	tenantDeleted, ownerDeleted := r.deleted()
	if tenantDeleted && (r.exists() || len(r.Outbox) > 0) {
		r.Attachment = nil
		r.Will = nil
		r.Outbox = nil
		r.end()
	}
	if a := r.Attachment; a != nil && r.m.cfg.View.State().ProcessEnded(a.Process()) {
		r.dropResumeState()
		r.detach(reasonNodeFailure)
	}
	now := r.m.cfg.Now().UnixMilli()
	switch {
	case r.Attachment != nil || !r.exists():
	case ownerDeleted:
		r.end()
	case r.ExpiresAt != 0 && r.ExpiresAt <= now:
		r.logExpiredBacklog()
		r.end()
	case r.WillAt <= now:
		r.enqueueWill()
	}
}

// detach ends the attachment and starts the delays of the will and of the session's expiry.
func (r *record) detach(reason string) {
	r.enqueuePresence(presenceEvent{Event: eventDisconnected, Reason: reason})
	r.Attachment, r.dirty = nil, true
	if !r.Durable || r.Expiry <= 0 {
		r.end()
		return
	}
	now := r.m.cfg.Now()
	after := func(d int64) int64 { return now.Add(time.Duration(d)).UnixMilli() + 1 } // never early
	if time.Duration(r.Expiry) != kernel.SessionForever {
		r.ExpiresAt = after(r.Expiry)
	}
	if delay := min(r.Will.GetDelay(), r.Expiry); delay > 0 {
		r.WillAt = after(delay)
	}
	r.advance()
}

// end ends a session without an attachment. remove must follow.
func (r *record) end() {
	r.enqueueWill()
	r.dropResumeState()
	r.Ended, r.dirty = true, true
}

// remove deletes the share groups, QoS 2 state and subscriptions of an ended session, and then
// clears the record. It returns writes for the next commit.
func (r *record) remove() (deletes []kernel.KV, err error) {
	subs, err := r.subscriptions()
	if err != nil {
		return nil, err
	}
	grouped := slices.DeleteFunc(slices.Clone(subs), func(s *sessionpb.Subscription) bool { return !s.Grouped })
	if tenantDeleted, _ := r.deleted(); tenantDeleted {
		grouped = nil // their names may belong to a new tenant
	}
	if len(grouped)+len(r.Groups) > 0 {
		r.dirty = true // the commit also shows that this node still leads
		if err := r.flush(); err != nil {
			return nil, err
		}
		if err := cmp.Or(r.forgetPacketIDs(), r.release(grouped)); err != nil {
			return nil, err
		}
	}
	size := 0
	for _, sub := range subs {
		key := r.subscriptionKey(sub.Filter)
		deletes = append(deletes, kernel.KV{Key: key})
		size += len(key)
		if size >= deleteBatch {
			if err := r.commit(deletes...); err != nil {
				return nil, err
			}
			deletes, size = nil, 0
		}
	}
	r.Session, r.dirty = &sessionpb.Session{Outbox: r.Outbox, Revision: r.Revision, Owner: r.Owner}, true
	return deletes, nil
}

// settle stores the record and does the work that it lists.
func (r *record) settle() error {
	var deletes []kernel.KV
	if r.Ended {
		var err error
		if deletes, err = r.remove(); err != nil {
			r.postpone(retryPause)
			return err
		}
	}
	return r.flush(deletes...)
}

// finish settles and unlocks the record. The session's timer repeats work that fails.
func (r *record) finish() {
	if !r.failed {
		if err := r.settle(); err != nil && !kernel.Unserved(err) && r.m.ctx.Err() == nil {
			r.m.limitLog.Warn().Err(err).Str("session", r.clientID).Msg("failed to update an MQTT session; will retry")
		}
	}
	r.unlock()
}

// finishLater is finish that does not make the caller wait for commits.
func (r *record) finishLater() {
	if r.dirty || r.Ended || len(r.Outbox) > 0 {
		go r.finish()
	} else {
		r.unlock()
	}
}
