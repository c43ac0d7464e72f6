package store

import (
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// A small entry normally waits until the one before it is applied, which shares the cost of the fsyncs among more
// publishes. With distant replicas a commit is mostly a round trip in which no disk works, and that wait would double
// the time to a confirm. In that case a small entry waits only for a short pause after the one before it was proposed.
// The pause spreads the entries over the round trip; a mere limit on their number would be used up at the start of each
// round trip.
//
// The pause grows with the part of a commit that the network does not explain. Entries thus do not queue
// up at a follower whose disk is slower than the leader's.

const (
	overlapsPerCommit   = 16 // pauses in the time of one commit
	overlapsPerDiskWait = 2  // pauses in the part of that time that is not the round trip
	minOverlapPause     = time.Millisecond

	// overlapMax limits the entries in flight when commits stall.
	overlapMax = overlapsPerCommit + 4
)

// overlap is the part of a proposer that lets small entries overlap. proposer.mu guards it.
type overlap struct {
	// roundTrip returns the network's round-trip time to a quorum.
	roundTrip func() time.Duration
	// startTimer schedules a call of proposer.overlapTimeout after a pause, and cancels an earlier such call. It does
	// not block.
	startTimer func(time.Duration)

	commitTime time.Duration // see committed
	allowed    bool          // the pause after the last entry has passed
}

// committed records how long an entry took from its proposal until it was applied. The estimate rises at once and falls
// slowly. The estimate would otherwise oscillate, because each sample shows the effect of the pauses of one commit
// earlier.
func (o *overlap) committed(took time.Duration) {
	o.commitTime = max(took, o.commitTime-(o.commitTime-took)/overlapsPerCommit)
}

// beginPause is called for each entry that is proposed. If the round trip is short, no timer is started, so small
// entries do not overlap.
func (o *overlap) beginPause() {
	o.allowed = false
	roundTrip := o.roundTrip()
	if roundTrip < transport.LongRoundTrip {
		return
	}

	commit := max(o.commitTime, roundTrip)
	o.startTimer(max(minOverlapPause, commit/overlapsPerCommit, (commit-roundTrip)/overlapsPerDiskWait))
}

// overlapTimeout ends the pause after the last entry.
func (p *proposer) overlapTimeout() {
	p.mu.Lock()
	p.overlap.allowed = true
	p.mu.Unlock()
	p.SendDue()
}
