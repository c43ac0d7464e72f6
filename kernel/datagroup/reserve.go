package datagroup

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A leader that is low on disk space refuses an append, which then waits at the head of its node's queue until the alarm
// ends. The same leader accepts the appends of the delay service (kernel.IdempotencyKey.UsesReserve), and they may be the
// only way to end the alarm. They must therefore not wait behind the refused append.
//
// So the two kinds take turns. If a leader has ended a stream under pressure while appends of the delay service were
// queued, only those are sent for the next reserveTurn. Then all are sent again, which shows whether the pressure has ended.
// Each kind keeps its order, and a publisher uses the reserve only while it has no append of the other kind in flight.

// reserveTurn is as long as the leader holds a refused append.
const reserveTurn = pressureWait

func (e *entry) usesReserve() bool { return e.msg.Key.GetUsesReserve() }

// beginReserveTurn lets the appends of the delay service go first, if there are any.
func (g *group) beginReserveTurn() {
	g.mu.Lock()
	defer g.mu.Unlock()

	q := &g.queue
	if q.isReserveTurn || !slices.ContainsFunc(q.entries, (*entry).usesReserve) {
		return
	}

	q.isReserveTurn = true
	time.AfterFunc(reserveTurn, g.endReserveTurn)
}

func (g *group) endReserveTurn() {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.queue.isReserveTurn = false
	wakeup.Signal(g.queue.wake)
}

// sendable returns the entries that may be sent now, after it has made them the first unsent ones.
func (q *appendQueue) sendable() []*entry {
	unsent := q.entries[q.sent:]
	if !q.isReserveTurn {
		return unsent
	}

	var first []*entry
	others := len(unsent)
	for _, e := range slices.Backward(unsent) {
		if e.usesReserve() {
			first = append(first, e)
		} else {
			others--
			unsent[others] = e
		}
	}

	slices.Reverse(first)
	return unsent[:copy(unsent, first)]
}
