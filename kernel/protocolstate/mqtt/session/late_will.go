package session

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// lateWillDelay is how long a late will still waits after an alarm. The statuses that the alarm has blocked are then
// stored first, and do not race with the will on their way to the subscribers.
const lateWillDelay = 2 * time.Second

var errWillBlocked = kernel.NewError(kernel.CodePressure, "an alarm is on, or has just ended")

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

// checkLateWill returns retained.ErrWillSuperseded if a will is obsolete, and CodePressure if it is too early to tell.
func (m *manager) checkLateWill(t *metacache.Tenant, w *sessionpb.Will) error {
	late := lateWill(w)
	if late == nil {
		return nil
	}
	if m.cfg.Publish.BlockedWithin(lateWillDelay) {
		return errWillBlocked
	}

	list, _, err := m.cfg.Retained.Open(t, string(w.Topic)).Next(1, 1, func(int) bool { return true })
	if len(list) > 0 && late.SupersededBy(&list[0].Record) {
		return retained.ErrWillSuperseded
	}
	return err
}
