package sharegroup

// IsAvailable reports whether a record waits for a consumer, now or after its retry delay. It is
// false if the window does not lead.
func (w *Window) IsAvailable(offset int64) bool {
	if f := w.inFlight; f == nil || offset >= f.end || f.closing.contains(offset) {
		return false
	}
	state := w.State(offset)
	return state == RecordReady || state == RecordDelayed
}

// Withdraw accepts an available record without delivering it, and reports whether it was
// available. No other record changes, nor does the delivery mark. The record stays available until
// the settlement is applied, so a consumer may still receive it.
func (w *Window) Withdraw(offset int64) bool {
	if !w.IsAvailable(offset) {
		return false
	}
	w.accept(offset, offset)
	return true
}
