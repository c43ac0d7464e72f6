package sharegroup

import "slices"

// highestMark returns the offset below which records of any priority may have been delivered.
func (w *Window) highestMark() int64 {
	if len(w.levelMarks) == 0 {
		return w.deliveryMark
	}
	return max(w.deliveryMark, slices.Max(w.levelMarks))
}

// Unclaimed reports whether a record is available that a consumer of an earlier leader may still
// hold.
func (g *Group) Unclaimed() bool {
	return slices.ContainsFunc(g.windows, func(w *Window) bool {
		_, ok := w.Unclaimed()
		return ok
	})
}

// Unclaimed returns the lowest available or waiting offset, and whether a consumer of an earlier leader may still hold
// that record.
func (w *Window) Unclaimed() (offset int64, ok bool) {
	offset, ok = w.Oldest()
	return offset, ok && offset < w.inFlight.inherited
}

// Reclaim gives a consumer a record that it got from an earlier leader and has held since. That
// continues the delivery: no count changes, and no batch limit applies. It returns false if the
// record is settled or held, or if no earlier leader can have delivered it. As for Reacquire, the
// caller should rank the records up to offset first.
func (g *Group) Reclaim(id ConsumerID, partition int32, offset int64) bool {
	w, c := g.Window(partition), g.byID[id]
	if w == nil || c == nil || offset >= w.inFlight.inherited {
		return false
	}
	next, _ := g.limits(w, offset, c)
	if !w.reacquire(id, offset, false) {
		return false
	}
	if !c.throttle.exempt {
		g.throttle.add(c, next)
	}
	return true
}
