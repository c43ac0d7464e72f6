package sharegroup

import "iter"

// SettledEnd returns the offset after the last record that is durably settled. It equals the ack floor unless records
// were settled out of order.
func (w *Window) SettledEnd() int64 {
	blocks := w.settled.blocks
	if len(blocks) == 0 {
		return w.ackFloor
	}

	last := blocks[len(blocks)-1]
	return last[len(last)-1].Last + 1
}

// UnsettledIn yields the offsets in [from, to) that are not durably settled, in ascending ranges that do not touch. It
// also works on followers. The window must not change meanwhile.
func (w *Window) UnsettledIn(from, to int64) iter.Seq[Span] {
	return func(yield func(Span) bool) {
		for next := max(from, w.ackFloor); next < to; {
			settled, ok := w.settled.from(next)
			if !ok || settled.First >= to {
				yield(Span{next, to - 1})
				return
			}

			if settled.First > next && !yield(Span{next, settled.First - 1}) {
				return
			}
			next = settled.Last + 1
		}
	}
}
