package sharegroup

// A single active consumer gets its records in order, and the delays of kept records (kept.go) must not change that. A
// kept record therefore blocks all later records of its partition while it is delayed. So does a record over the limit
// whose dead letter is on its way, because Keep may take it back. Earlier records are still delivered, and a kept record
// that is due is requeued in its place.
//
// For example, the records 0 to 2 are delayed, and 1 is due first. Nothing is delivered until 0 is due, and then 0 and 1 are.
//
// Under a RetryPolicy the user has asked that later records pass, so nothing blocks.

// keepsOrder reports whether kept records block later ones.
func (p *Policy) keepsOrder() bool { return p.SingleActive && p.Limit.Keeps && !p.Retry.Enabled() }

// blockIfOrdered makes a record block the later ones, if the policy says so.
func (f *inFlight) blockIfOrdered(offset int64) {
	if f.policy.keepsOrder() {
		f.kept.blocking.set(offset, struct{}{})
	}
}

// unblock makes the records of first..last block no later ones.
func (f *inFlight) unblock(first, last int64) {
	if f.kept.blocking.len > 0 {
		f.kept.blocking.remove(first, last, nil)
	}
}

// isBlocked reports whether the record at offset must wait for an earlier one.
func (f *inFlight) isBlocked(offset int64) bool {
	if f.kept.blocking.len == 0 {
		return false
	}
	first, _ := f.kept.blocking.from(0)
	return first.offset < offset
}

// headIsBlocked reports whether the record that would be delivered next must wait for an earlier one.
func (w *Window) headIsBlocked() bool {
	if w.inFlight.kept.blocking.len == 0 {
		return false
	}
	head, ok := w.Head()
	return !ok || w.inFlight.isBlocked(head)
}

// LetPass makes a dead record block no later ones. Call it if the record's dead letter has to wait.
func (w *Window) LetPass(offset int64) {
	if w.inFlight != nil && w.isSettling(offset) {
		w.inFlight.unblock(offset, offset)
		w.wake()
	}
}

// applyOrderPolicy updates the blocking records after a change of the policy.
func (w *Window) applyOrderPolicy() {
	f := w.inFlight
	if f.policy.keepsOrder() {
		for offset := range f.kept.offsets.all() {
			if r, _ := f.waiting.get(offset); r.due != 0 {
				f.blockIfOrdered(offset)
			}
		}
		return
	}

	blocking := f.kept.blocking
	f.kept.blocking = offsetMap[struct{}]{}
	if f.policy.Limit.Keeps {
		return
	}

	// The limit that has delayed these records is gone. Later records would pass them if they stayed delayed.
	for offset := range blocking.all() {
		if r, isWaiting := f.waiting.get(offset); isWaiting {
			w.endWait(offset, r)
		}
	}
}

// isStalled reports whether a window delivers nothing until a blocking record is due or gone.
func (g *Group) isStalled() bool {
	if !g.policy.keepsOrder() {
		return false
	}
	for _, w := range g.windows {
		if w.headIsBlocked() {
			return true
		}
	}
	return false
}
