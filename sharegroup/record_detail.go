package sharegroup

// RecordDetail is the state of a record, with what an operator needs to explain it.
type RecordDetail struct {
	State RecordState
	// Holder is the consumer that holds the record, if Held is set. An unacked record without a holder is being
	// settled.
	Holder ConsumerID
	Held   bool
	// Due is the retry time of a delayed record, in Unix milliseconds.
	Due int64
	// Failures counts the failed deliveries of an unsettled record.
	Failures int
}

// Detail returns the state of a record at now, in Unix milliseconds.
func (w *Window) Detail(offset, now int64) RecordDetail {
	d := RecordDetail{State: w.State(offset)}
	if d.State == RecordSettled {
		return d
	}

	d.Failures = int(w.failed[offset])
	if w.inFlight == nil {
		if t, _ := w.retryTimes.get(offset); t.due > now {
			d.State = RecordDelayed
			d.Due = t.due
		}
		return d
	}

	if r, waits := w.inFlight.waiting.get(offset); waits {
		d.Due = r.due
		d.Failures = int(r.failed)
		return d
	}

	if p := w.inFlight.pages.find(offset); p != nil && (p.held|p.requeued)&p.mask(offset, offset) != 0 {
		s := &p.slots[offset&pageMask]
		d.Failures = int(s.failed)
		if d.State == RecordUnacked {
			d.Holder = s.consumer
			d.Held = true
		}
	}
	return d
}
