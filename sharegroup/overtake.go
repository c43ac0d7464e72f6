package sharegroup

import "slices"

// A suspect record waits at the head of its partition until a client holds few enough others.
// Clients may hold records for hours, as Celery does with scheduled tasks. If they settle nothing
// for maxDrainWait, later records overtake the suspect one, which alone keeps waiting.

// maxDrainWait is in nanoseconds.
const maxDrainWait = 3_000_000_000

// drainWait is the wait of a suspect record for a client that may take it.
type drainWait struct {
	window  *Window // nil if no record waits
	offset  int64
	since   int64 // start of the wait, or the last time that the consumers held fewer records
	held    int   // records that the consumers held at the last Pump
	refused bool  // the last Pump withheld the record from a consumer with credit
	over    bool  // later records overtake it

	overtaking bool            // Pump or Acquire is in its second pass
	skipped    []skippedRecord // unavailable until that pass ends
}

// skippedRecord is the state of a requeued record while others overtake it.
type skippedRecord struct {
	window *Window
	offset int64
	slot   slot
	level  uint8
}

// AwaitsDrain reports whether the last Pump left records waiting behind a suspect one. The caller
// must call Pump from time to time while it is true.
func (g *Group) AwaitsDrain() bool {
	d := &g.throttle.drain
	return d.window != nil && d.refused && !d.over
}

// withhold notes that a consumer holds too many records to take the head of w. It reports whether
// that record was skipped, so that the consumer may take the next one.
func (d *drainWait) withhold(w *Window, offset, now int64) (skipped bool) {
	if d.overtaking {
		d.skipped = append(d.skipped, w.skip(offset))
		return true
	}
	if d.window != w || d.offset != offset {
		*d = drainWait{window: w, offset: offset, since: now}
	}
	d.refused = true
	return false
}

// drainTimedOut updates the wait after the first pass of Pump or Acquire, and reports whether later
// records are to overtake the waiting one.
func (g *Group) drainTimedOut(now int64) bool {
	d := &g.throttle.drain
	if d.window == nil {
		return false
	}
	if head, ok := d.window.Head(); !ok || head != d.offset {
		*d = drainWait{}
		return false
	}

	held := 0
	for _, w := range g.windows {
		held += w.InFlight()
	}
	if held < d.held {
		d.since = now
	}
	d.held = held
	d.over = d.over || now-d.since >= maxDrainWait
	return d.over && d.refused
}

// overtake calls assign a second time, and skips the suspect records that consumers may not take.
func (g *Group) overtake(assign func()) {
	d := &g.throttle.drain
	d.overtaking = true
	assign()
	d.overtaking = false
	for _, r := range d.skipped {
		r.restore()
	}
	d.skipped = nil
	if i := slices.Index(g.ready, d.window); i > 0 { // a client that becomes empty takes its head first
		copy(g.ready[1:i+1], g.ready[:i])
		g.ready[0] = d.window
	}
}

// skip makes the head record unavailable until it is restored.
func (w *Window) skip(offset int64) skippedRecord {
	f := w.inFlight
	if offset >= f.next {
		w.passOver(offset)
	} else if f.ranked != nil {
		w.requeueUnread(offset)
	}
	p := f.dir.find(offset)
	i := int(offset & pageMask)
	r := skippedRecord{window: w, offset: offset, slot: p.slots[i], level: p.levels[i]}
	f.removeRequeued(p, i)
	f.drain(p)
	return r
}

func (r skippedRecord) restore() {
	f := r.window.inFlight
	p := f.dir.ensure(r.offset)
	i := int(r.offset & pageMask)
	p.slots[i] = r.slot
	p.levels[i] = r.level
	f.addRequeued(p, i)
	r.window.wake()
}
