package raftgroup

import "sync"

// voteGuard records when a node must not help to elect another leader, for reasons that the library
// does not know. Times are nanoseconds on the clock of the lease. The zero value withholds nothing,
// and is safe for concurrent use.
//
// A heartbeat that this package answers renews the leader's lease, although the library never sees it.
// Two rules keep that lease exclusive:
//
//   - The answer is given only for the highest term that the node has begun to store. The node has
//     then cast no vote in a later term, because it stores a term before it votes in it.
//   - The node casts no vote, not even for itself, for a heartbeat timeout after the answer.
type voteGuard struct {
	mu       sync.Mutex
	term     uint64 // highest term that the library has begun to store
	promised int64  // no votes before this time
	storing  bool   // a term or a vote is being stored
	electing int64  // an election that this node takes part in may succeed until this time
	givenUp  uint64 // the last term whose leader this node has agreed to replace at once; see succession.go
}

// promise reports whether a heartbeat of term may be answered. If so, it withholds votes until the given time.
func (v *voteGuard) promise(term uint64, until int64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()

	if term != v.term {
		return false
	}
	v.promised = until
	return true
}

// release ends the promise for a leadership transfer, during which the leader has no lease.
func (v *voteGuard) release() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.promised = 0
}

// withholdsVotes reports whether a promise is in force.
func (v *voteGuard) withholdsVotes(now int64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return now < v.promised
}

// refusesPreVotes reports whether another election would break a promise, or interrupt an election that
// only waits for disks.
func (v *voteGuard) refusesPreVotes(now int64) bool {
	if v.withholdsVotes(now) {
		return true
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	return v.storing || now < v.electing
}

// currentTerm returns the highest term that the library has begun to store.
func (v *voteGuard) currentTerm() uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.term
}

// beginStore must be called before a term, or a vote in that term, is stored.
func (v *voteGuard) beginStore(term uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.term = max(v.term, term)
	v.storing = true
}

// endStore must be called when the write that beginStore announced has ended. The node then refuses pre-votes until the
// given time, so that the current election can finish.
func (v *voteGuard) endStore(until int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.storing = false
	v.electing = until
}

// extendElection makes the node refuse pre-votes until the given time, so that its own election can finish.
func (v *voteGuard) extendElection(until int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.electing = until
}

// giveUp records that this node may vote for a successor of the term's leader at any time.
func (v *voteGuard) giveUp(term uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.givenUp = max(v.givenUp, term)
}

// hasGivenUp reports whether this node must no longer renew the lease of the term's leader.
func (v *voteGuard) hasGivenUp(term uint64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return term == v.givenUp
}
