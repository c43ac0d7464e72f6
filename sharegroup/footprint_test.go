package sharegroup

import "math/bits"

// Footprint counts a leading window's data structures.
type Footprint struct {
	Slots   int // held and requeued records
	Pages   int // each with up to 32 slots
	Spans   int // settled ranges above the ack floor, and holes ahead
	Failed  int // failure counts
	Logged  int // entries in the logs of consumers
	Locks   int // timed locks, including obsolete entries
	Pending int // entries of the pending settlement
}

// Footprint walks the window and counts its data structures.
func (w *Window) Footprint() Footprint {
	f := Footprint{Spans: w.settled.spans, Failed: len(w.failed)}
	inFlight := w.inFlight
	if inFlight == nil {
		return f
	}
	f.Slots, f.Pages = inFlight.pages.count(), len(inFlight.pages.live())
	f.Spans += inFlight.closing.spans + inFlight.dying.spans
	for _, h := range inFlight.holders {
		f.Logged += len(h.log)
	}
	f.Locks = len(inFlight.locks)
	f.Pending = len(inFlight.pending.Accepted) + len(inFlight.pending.Archived) + len(inFlight.pending.Failed)
	return f
}

// count returns how many records have a slot, by walking all pages.
func (d *pageDirectory) count() (n int) {
	for _, r := range d.live() {
		n += bits.OnesCount32(r.p.held | r.p.requeued)
	}
	return n
}
