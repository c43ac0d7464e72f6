package sharegroup

// RecordState is the delivery state of a record, as operators see it.
type RecordState string

// The states of a record.
const (
	RecordReady RecordState = "ready"
	// RecordDelayed waits for a retry.
	RecordDelayed RecordState = "delayed"
	// RecordUnacked is held by a consumer, or its settlement has not been applied yet.
	RecordUnacked RecordState = "unacked"
	// RecordSettled was accepted, rejected or discarded. The window does not remember which.
	RecordSettled RecordState = "settled"
)

// State returns the state of a record. A window that does not lead has no unacked records.
func (w *Window) State(offset int64) RecordState {
	f := w.inFlight
	if w.Settled(offset) {
		return RecordSettled
	}
	if f == nil {
		return RecordReady
	}
	if r, waits := f.aside.get(offset); waits {
		if r.due != 0 {
			return RecordDelayed
		}
		return RecordReady
	}

	if p := f.dir.find(offset); p != nil {
		switch bit := p.mask(offset, offset); {
		case p.held&bit != 0:
			return RecordUnacked
		case p.back&bit != 0:
			return RecordReady
		}
	}

	if f.ranked != nil {
		if _, unread := f.ranked.levelOf(offset); unread {
			return RecordReady
		}
	}
	if offset >= f.next {
		return RecordReady
	}
	return RecordUnacked
}
