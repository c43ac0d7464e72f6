package placement

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// staleDeliveries counts a consumer's unacked deliveries from before a rewind. If a
// record was redelivered since, its first ack belongs to the older delivery.
type staleDeliveries map[kernel.RecordID]uint32

// markStale records all unacked deliveries before a rewind, so that a late ack cannot
// settle a redelivery of the same offset.
func (sh *shareGroup) markStale(w *window) {
	at := kernel.RecordID{Partition: w.part.index}
	var held []int64
	for id := range sh.consumers {
		if held = w.HeldBy(held[:0], id); len(held) == 0 {
			continue
		}
		if sh.stale == nil {
			sh.stale = make(map[sharegroup.ConsumerID]staleDeliveries)
		}
		g := sh.stale[id]
		if g == nil {
			g = make(staleDeliveries, len(held))
			sh.stale[id] = g
		}
		for _, at.Offset = range held {
			g[at]++
		}
	}
}

// filterAcks consumes one stale delivery per acked record and calls rest with the
// remaining ranges. Its cost is linear in the smaller of the range and the set.
func (g staleDeliveries) filterAcks(a *ack, rest func(*ack)) {
	var gone []int64
	at := kernel.RecordID{Partition: a.partition}
	if a.last-a.first < int64(len(g)) {
		for at.Offset = a.first; at.Offset <= a.last; at.Offset++ {
			if g[at] > 0 {
				gone = append(gone, at.Offset)
			}
		}
	} else {
		for p := range g {
			if p.Partition == a.partition && a.first <= p.Offset && p.Offset <= a.last {
				gone = append(gone, p.Offset)
			}
		}
		slices.Sort(gone)
	}
	part := *a
	for _, at.Offset = range gone {
		if g[at]--; g[at] == 0 {
			delete(g, at)
		}
		if part.last = at.Offset - 1; part.first <= part.last {
			rest(&part)
		}
		part.first = at.Offset + 1
	}
	if part.last = a.last; part.first <= part.last {
		rest(&part)
	}
}

// takeStale consumes a stale delivery of the record and reports whether there was one.
func (sh *shareGroup) takeStale(m *Consumer, partition int32, offset int64) bool {
	g := sh.stale[m.id]
	if len(g) == 0 {
		return false
	}
	old := true
	g.filterAcks(&ack{first: offset, last: offset, partition: partition}, func(*ack) { old = false })
	return old
}
