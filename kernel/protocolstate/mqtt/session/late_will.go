package session

import (
	"bytes"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// lateWillDelay is how long a late will still waits after an alarm. The statuses that the alarm has blocked are then
// stored first, and do not race with the will on their way to the subscribers.
const lateWillDelay = 2 * time.Second

var (
	errWillBlocked  = kernel.NewError(kernel.CodePressure, "an alarm is on, or has just ended")
	errWillReplaced = kernel.NewError(kernel.CodePrecondition,
		"the will was postponed, and its client is connected again with a will on the same topic")
)

// markWillsLate records that the wills in the outbox are postponed. The caller commits the record.
func (r *record) markWillsLate() {
	for _, msg := range r.Outbox {
		if msg.Will != nil {
			msg.Will.Late = true
		}
	}
}

// retryLateWills makes the outbox due now if it has a retained will that was postponed and need not wait any longer.
func (r *record) retryLateWills() {
	isLate := func(msg *sessionpb.Message) bool { return lateWill(msg.Will) != nil }
	if slices.ContainsFunc(r.Outbox, isLate) && !r.m.cfg.Publish.BlockedWithin(lateWillDelay) {
		r.postpone(0)
	}
}

// lateWill describes w if it is retained and was postponed, and otherwise returns nil. w may be nil.
func lateWill(w *sessionpb.Will) *retained.LateWill {
	if !w.GetRetain() || !w.Late {
		return nil
	}
	return &retained.LateWill{Connection: kernel.ConnectionID(w.Connection), SetAt: w.SetAt}
}

// replacesWill reports whether the user who set w is connected with another will on the same topic. The new will reports
// the next loss of the client, whereas w would follow what the client has published since its return.
func (r *record) replacesWill(w *sessionpb.Will) bool {
	// The record may have been locked before this node learned that the process of the attachment has ended.
	connected := r.Attachment != nil && !r.abandoned()
	if !connected || r.Will == nil || !bytes.Equal(r.Will.Topic, w.Topic) {
		return false
	}
	userOf := func(w *sessionpb.Will) string { return access.ParseSubject(string(w.Subject), r.tenant).User }
	return userOf(r.Will) == userOf(w)
}

// checkLateWill returns CodePrecondition if a postponed will is obsolete, and CodePressure if it is too early to tell.
func (r *record) checkLateWill(t *metacache.Tenant, w *sessionpb.Will) error {
	cfg := &r.m.cfg
	if w.Late && r.replacesWill(w) {
		if cfg.Publish.BlockedWithin(0) { // the client may leave again before it could publish anything
			return errWillBlocked
		}
		return errWillReplaced
	}

	late := lateWill(w)
	if late == nil {
		return nil
	}
	if cfg.Publish.BlockedWithin(lateWillDelay) {
		return errWillBlocked
	}

	list, _, err := cfg.Retained.Open(t, string(w.Topic)).Next(1, 1, func(int) bool { return true })
	if len(list) > 0 && late.SupersededBy(&list[0].Record) {
		return retained.ErrWillSuperseded
	}
	return err
}
