package sharegroup

// RecordState is the delivery state of a record, as operators see it.
type RecordState string

// The states of a record. They summarize the finer states that the package comment lists.
const (
	// RecordReady is the state of a record that is unread, is requeued, or waits for anything but a retry.
	RecordReady RecordState = "ready"
	// RecordDelayed is the state of a record that waits for the time of its next retry.
	RecordDelayed RecordState = "delayed"
	// RecordUnacked is the state of a record that a consumer holds, or whose settlement has not been applied yet.
	RecordUnacked RecordState = "unacked"
	// RecordSettled is the state of a record that was accepted, rejected or discarded. The window does not
	// remember which of the three happened.
	RecordSettled RecordState = "settled"
)

// State returns the state of the record at an offset.
//
// The window stores no state per record, so State looks for the offset in each structure that can hold it.
// For example, a consumer receives the offsets 0 to 2 of five, accepts 0, and fails 1 under a retry policy.
// Once that settlement is applied, 0 is settled, 1 is delayed, 2 is unacked, and 3 and 4 are ready.
//
// Only the leader knows about deliveries. In any other window, every unsettled record is ready.
func (w *Window) State(offset int64) RecordState {
	if w.Settled(offset) {
		return RecordSettled
	}
	inFlight := w.inFlight
	if inFlight == nil {
		return RecordReady
	}

	// A waiting record without a retry time is withheld, or waits behind another record with the same key.
	if record, isWaiting := inFlight.waiting.get(offset); isWaiting {
		if record.due != 0 {
			return RecordDelayed
		}
		return RecordReady
	}

	if page := inFlight.pages.find(offset); page != nil {
		switch bit := page.mask(offset, offset); {
		case page.held&bit != 0:
			return RecordUnacked
		case page.requeued&bit != 0:
			return RecordReady
		}
	}

	// With priorities, a record below next can still be unread. The priority index holds such records.
	if inFlight.ranked != nil {
		if _, isUnread := inFlight.ranked.levelOf(offset); isUnread {
			return RecordReady
		}
	}
	if offset >= inFlight.next && !inFlight.dying.contains(offset) {
		return RecordReady
	}

	// The record is dead, or was read and is in none of the structures, so its settlement or its dead letter is under way.
	return RecordUnacked
}
