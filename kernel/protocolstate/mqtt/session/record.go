package session

import (
	"cmp"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

const (
	// deleteBatch is the size in bytes above which a session's keys are deleted in several commits.
	deleteBatch = 1 << 20
	// smallInbox is the number of subscriptions up to which an inbox is certain to be deleted in one commit.
	smallInbox = 8
	// maxCached is the size in bytes of the largest record that an entry keeps.
	maxCached = 512
)

// record is a locked session at its manager. Every change is stored before it has an effect
// elsewhere, and the stored record says what remains to be done, so any leader can continue.
type record struct {
	*sessionpb.Session
	name
	m       *manager
	entry   *entry
	indexed due  // of the stored record
	dirty   bool // Session has changes that are not stored
	failed  bool // Session may differ from the stored record
	corrupt bool // the stored record cannot be decoded
	left    bool // the next commit must detach the inbox
	expired bool // the session has ended because its client stayed away
}

func (r *record) read() (err error) {
	r.Session = &sessionpb.Session{}
	r.dirty = false
	key := r.key()
	value := r.entry.stored
	if value == nil {
		value, err = r.get(key)
	}
	if err == nil {
		err = decode(key, value, r.Session)
		r.corrupt = err != nil
	}
	r.failed = err != nil
	r.indexed = r.nextWork()
	return err
}

// A writer commits writes together with a change of the session's inbox.
type writer func(extraWrites []kernel.KV) error

// commit stores the record, if it has changed, together with extraWrites.
func (r *record) commit(extraWrites ...kernel.KV) error {
	if !r.dirty && len(extraWrites)+len(r.entry.unsaved) == 0 {
		return nil
	}
	return r.commitWith(nil, extraWrites)
}

// commitWith stores the record, its entry in the index of due work, and extraWrites. write may be nil.
func (r *record) commitWith(write writer, extraWrites []kernel.KV) error {
	for {
		// RetryAt puts a record with an outbox or a cleanup into the index, so that the work survives this
		// term.
		if !r.Ended && len(r.Outbox) == 0 {
			r.RetryAt = 0
		} else if r.RetryAt == 0 {
			r.RetryAt = r.m.cfg.Now().UnixMilli()
		}

		// A record without an epoch and without an outbox is empty, so its key is deleted.
		put := kernel.KV{Key: r.key()}
		if r.Epoch != 0 || len(r.Outbox) > 0 {
			put = encode(put.Key, r.Session)
		}
		puts := append(append(make([]kernel.KV, 0, len(extraWrites)+3), extraWrites...), put)
		next := r.nextWork()
		if next != r.indexed && r.indexed.at != 0 {
			puts = append(puts, kernel.KV{Key: r.indexed.key(r.name)})
		}
		if next != r.indexed && next.at != 0 {
			puts = append(puts, kernel.KV{Key: next.key(r.name), Value: []byte{}})
		}

		// If the write fails, the stored record is unknown and must be read again.
		r.entry.stored = nil
		err := r.put(write, puts)
		switch tooLarge := kernel.CodeOf(err) == kernel.CodeTooLarge; {
		case err == nil:
			r.dirty = false
			r.left = false
			r.indexed = next
			if len(put.Value) <= maxCached {
				r.entry.stored = put.Value
			}
			return nil
		case tooLarge && len(r.ResumeState)+len(r.PacketIds) > 0:
			// A record that is too large is written again with less: first without the resume state, and then
			// without the oldest messages of its outbox.
			r.dropResumeState()
		case tooLarge && len(r.Outbox) > 1:
			r.dropMessage(err)
		default:
			r.failed = true
			return err
		}
	}
}

// postpone delays the next attempt to publish the outbox or to remove an ended session.
func (r *record) postpone(d time.Duration) {
	r.RetryAt = r.m.cfg.Now().Add(d).UnixMilli()
	r.dirty = true
}

func (r *record) dropResumeState() {
	r.ResumeState = nil
	r.PacketIds = nil
	r.PacketDigests = nil
}

// exists reports whether there is a session to resume.
func (r *record) exists() bool { return r.Epoch != 0 && !r.Ended }

// deleted reports whether the session's tenant and its owner have been deleted since its last
// attachment, even if their names are in use again.
func (r *record) deleted() (tenant, owner bool) {
	s := r.m.cfg.View.State()
	gone := func(created uint64) bool {
		return r.Revision != 0 && s.Revision() > r.Revision && (created == 0 || created > r.Revision)
	}
	return gone(s.TenantCreated(r.tenant)), len(r.Owner) > 0 && gone(s.UserCreated(string(r.Owner)))
}

// abandoned reports whether the session is attached in a process that has ended.
func (r *record) abandoned() bool {
	return r.Attachment != nil && r.m.cfg.View.State().ProcessEnded(r.Attachment.Process())
}

// outdated reports whether the catalog or the settings require a change that is not in the index
// of due work.
func (r *record) outdated() bool {
	tenantDeleted, ownerDeleted := r.deleted()
	return r.exists() && (tenantDeleted || (r.Attachment == nil && (ownerDeleted || r.exceedsMaxExpiry())))
}

func (r *record) exceedsMaxExpiry() bool { return time.Duration(r.Expiry) > r.m.cfg.Limits.Expiry }

// advance applies the passage of time and the catalog's changes to the record.
func (r *record) advance() {
	tenantDeleted, ownerDeleted := r.deleted()
	if tenantDeleted && (r.exists() || len(r.Outbox) > 0) {
		r.Attachment = nil
		r.Will = nil
		r.WillAt = 0
		r.Outbox = nil
		r.end()
	}

	if r.abandoned() {
		if r.Will != nil {
			r.Will.Late = true
		}
		r.dropResumeState()
		r.detach(reasonNodeFailure)
	}

	if r.Attachment == nil && r.exists() && r.exceedsMaxExpiry() {
		r.startDelays()
	}
	now := r.m.cfg.Now().UnixMilli()
	if r.Attachment == nil && r.ExpiresAt != 0 && r.ExpiresAt <= kernel.ExpiryTime(now) {
		r.postponeExpiry()
	}

	switch {
	case r.Attachment != nil || !r.exists():
	case ownerDeleted:
		r.end()
	case r.ExpiresAt != 0 && r.ExpiresAt <= kernel.ExpiryTime(now):
		r.expired = true
		r.end()
	case r.WillAt <= now:
		r.enqueueWill()
	}
}

// detach ends the attachment and starts the delays of the will and of the session's expiry.
func (r *record) detach(reason string) {
	r.enqueuePresence(presenceEvent{Event: eventDisconnected, Reason: reason})
	r.Attachment = nil
	r.left = r.Durable
	r.dirty = true
	if !r.Durable || r.Expiry <= 0 {
		r.end()
		return
	}
	r.DetachedAt = r.m.cfg.Now().UnixMilli()
	r.startDelays()
	r.advance()
}

// startDelays sets when a detached session expires and when its will is due.
func (r *record) startDelays() {
	after := func(d int64) int64 { return r.DetachedAt + time.Duration(d).Milliseconds() + 1 } // never early
	r.Expiry = int64(r.m.limitExpiry(time.Duration(r.Expiry)))
	if time.Duration(r.Expiry) != kernel.SessionForever {
		r.ExpiresAt = after(r.Expiry)
	}
	if delay := min(r.Will.GetDelay(), r.Expiry); delay > 0 {
		r.WillAt = after(delay)
	}
	r.dirty = true
}

// postponeExpiry moves the expiry of a detached session back after a restore, so that the time which the session spent
// in backups does not count.
func (r *record) postponeExpiry() {
	since := r.m.cfg.View.State().Restores().Since(r.DetachedAt)
	if at := since + time.Duration(r.Expiry).Milliseconds() + 1; since != r.DetachedAt && at > r.ExpiresAt {
		r.ExpiresAt = at
		r.dirty = true
	}
}

// end marks a session without an attachment as ended, and makes its will due. A call of remove must follow.
func (r *record) end() {
	r.enqueueWill()
	r.dropResumeState()
	r.Ended, r.dirty = true, true
}

// remove releases the share groups of an ended session, and deletes its QoS 2 state, its
// subscriptions, its inbox and the record, of which only the outbox stays.
func (r *record) remove() error {
	subs, err := r.ownSubscriptions()
	if err != nil {
		return err
	}

	grouped := slices.DeleteFunc(slices.Clone(subs), func(s *sessionpb.Subscription) bool { return !s.Grouped })
	if tenantDeleted, _ := r.deleted(); tenantDeleted {
		grouped = nil // their names may belong to a new tenant or session
	}

	if len(grouped)+len(r.Groups) > 0 || r.InboxSubscriptions > smallInbox {
		// The end is stored first if the removal takes several steps. The commit also shows that
		// this node still leads.
		r.dirty = true
		if err := r.flush(); err != nil {
			return err
		}
		if err := cmp.Or(r.forgetPacketIDs(), r.release(grouped)); err != nil {
			return err
		}
	}

	var deletes []kernel.KV
	size := 0
	for _, sub := range subs {
		key := r.subscriptionKey(sub.Filter)
		deletes = append(deletes, kernel.KV{Key: key})
		size += len(key)
		if size >= deleteBatch {
			if err := r.commit(deletes...); err != nil {
				return err
			}
			deletes, size = nil, 0
		}
	}

	ended := r.Session
	r.Session = &sessionpb.Session{
		Outbox:   r.Outbox,
		Revision: r.Revision,
		Owner:    r.Owner,
		RetryAt:  r.RetryAt,
		Failures: r.Failures,
	}
	if !ended.Durable {
		return r.commitWith(nil, deletes)
	}

	err = r.commitWith(r.deleteInbox, deletes)
	if kernel.CodeOf(err) == kernel.CodePressure { // nothing was written
		r.Session = ended
		r.failed = false
	}
	return err
}

// deleteInbox deletes the session's inbox, and commits extraWrites with that. It is a writer.
func (r *record) deleteInbox(extraWrites []kernel.KV) error {
	discarded, err := r.m.inboxes.Delete(r.m.ctx, []inbox.Name{r.inbox()}, extraWrites)
	if discarded > 0 && r.expired {
		r.m.limitLog.Warn().Str("vhost", r.tenant).Str("session", r.clientID).Int64("messages", discarded).
			Msg("deleted an expired MQTT session and discarded its messages")
	}
	return err
}

// settle stores the record and does the work that it lists. A removal that fails is stored as
// work for later, unless r.failed is set.
func (r *record) settle() error {
	if !r.Ended {
		return r.flush()
	}
	err := r.remove()
	switch {
	case err == nil:
		return r.flush()
	case !r.failed:
		r.postpone(retryPause)
		return cmp.Or(r.commit(), err)
	}
	return err
}

// finish settles and unlocks the record. The sweeper repeats work that fails.
func (r *record) finish() {
	if !r.failed {
		if err := r.settle(); err != nil && !kernel.UnavailableOrUnknown(err) && r.m.ctx.Err() == nil {
			r.m.leader.Tasks().Report(updateTask, err)
			r.m.limitLog.Warn().Err(err).Str("session", r.clientID).Msg("failed to update an MQTT session; will retry")
		}
	}
	r.unlock()
}

// finishLater unlocks the record like finish, but does any remaining work in the background, so that the caller does
// not wait for commits.
func (r *record) finishLater() {
	if !r.failed && (r.dirty || r.Ended || len(r.Outbox) > 0) {
		go r.finish()
	} else {
		r.unlock()
	}
}
