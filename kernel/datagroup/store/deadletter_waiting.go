package store

import (
	"slices"

	"github.com/trivium-mq/trivium/sharegroup"
)

// A dead letter waits if it is held, or if the oldest one of its group is stuck. That can last for days, during which
// leaders and policies change. Under kernel.Limits.KeepsDeadLetters, the death of its record is therefore logged, so that
// a later leader goes on with the dead letter. Otherwise that leader would deliver a rejected record again, and would
// discard an expired one if the group has no dead-letter exchange by then.

// logDeath logs that the record of a pending dead letter is dead, and whether it waits with AtLeastOnce. A record that may
// return to its queue needs no entry, because no leader discards it.
func (sg *shareGroup) logDeath(g *pendingDeadLetter) {
	isLogged := g.logged && g.atLeastOnce == sg.isAtLeastOnce(g)
	if isLogged || !sg.limits.KeepsDeadLetters || sg.mayReturn(g) {
		return
	}

	g.logged = true
	g.atLeastOnce = sg.isAtLeastOnce(g)
	if w := sg.window(g.partition); w != nil {
		w.LogDeath(sharegroup.Death{Offset: g.offset, Reason: g.reason, AtLeastOnce: g.atLeastOnce})
	}
}

// logPendingDeaths calls logDeath for all pending dead letters.
func (sg *shareGroup) logPendingDeaths() {
	for g := range sg.pendingDeadLetters {
		sg.logDeath(g)
	}
}

// resumeDeadLetters queues the dead letters that earlier leaders have logged in a window.
func (sg *shareGroup) resumeDeadLetters(w *window) {
	for d := range w.Deaths() {
		sg.enqueueDeadLetter(pendingDeadLetter{
			offset:      d.Offset,
			partition:   w.part.Index,
			reason:      d.Reason,
			logged:      true,
			atLeastOnce: d.AtLeastOnce,
		})
	}
}

// isPurgeable reports whether a purge below the given offsets takes the record of a dead letter. It spares the dead letters
// that are merely on their way, such as that of a message which was rejected just before.
func (sg *shareGroup) isPurgeable(g *pendingDeadLetter, below map[PartitionID]int64) bool {
	w := sg.window(g.partition)
	waits := sg.isOldestStuck || g.held != notHeld || g.logged
	return waits && w != nil && g.offset < below[w.part.ID]
}

// purgeDeadLetters archives the records below the given offsets whose dead letters wait, and returns their number.
func (sg *shareGroup) purgeDeadLetters(below map[PartitionID]int64) (n int64) {
	for g := range sg.pendingDeadLetters {
		if sg.isPurgeable(g, below) {
			sg.archiveDead(g)
			g.purged = true
			n++
		}
	}

	isPurged := func(g pendingDeadLetter) bool { return g.purged }
	sg.deadLetters = slices.DeleteFunc(sg.deadLetters, isPurged)
	sg.heldDeadLetters = slices.DeleteFunc(sg.heldDeadLetters, isPurged)
	sg.isOldestStuck = false
	return n
}
