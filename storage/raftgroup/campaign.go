package raftgroup

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// turnDivisor divides the heartbeat timeout to give the least time between the campaigns of two voters.
	turnDivisor = 10

	// A refused pre-vote is requested up to preVoteTries times, with pauses of the heartbeat timeout divided by
	// preVoteDivisor. Together the pauses exceed the time between two heartbeats.
	preVoteTries   = 12
	preVoteDivisor = 40

	// voteFactor is for how many heartbeat timeouts a candidate waits for a voter's disk, which stores
	// the term and then the vote.
	voteFactor = 2 * stallFactor

	// reloadTime is a pause that lets the library read a new timeout before it gets the pre-vote response. If both were
	// pending, the library would take them in a random order, and a slow candidate might need a second election.
	reloadTime = time.Millisecond
)

// campaignTransport sends a candidate's requests so that its first election succeeds.
//
// With exact timers (see electionTimer), all followers become candidates at nearly the same time. They therefore take
// turns, in the order of their IDs. A candidate also repeats a refused pre-vote request, because the voter's own timer
// may not have expired yet.
//
// The library abandons an election after one to two heartbeat timeouts, but an election takes four writes in
// a row: the term and the vote, first at the candidate and then at the voter. Once the pre-vote is won, the
// election therefore lasts as long as one of those writes is pending, unless a disk stalls.
type campaignTransport struct {
	peerTransport
	g *Group

	mu sync.Mutex
	// round is the request of the latest pre-vote. The library passes the same pointer for each voter.
	round    *raft.RequestPreVoteRequest
	granted  map[raft.ServerID]bool // the voters that have granted that pre-vote
	refused  uint64                 // the last term in which a voter has refused its vote
	extended bool                   // the library's election timeout is extended, to cover this node's own writes
}

// RequestPreVote implements raft.WithPreVote.
func (t *campaignTransport) RequestPreVote(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	if t.g.raft.Load() == nil { // Open has not returned yet
		return nil
	}
	t.beginRound(req)

	timeout := t.g.cfg.Timing.Heartbeat
	pause := t.firstPause()
	for range preVoteTries {
		if !t.sleep(pause) || !t.mayCampaign(req) {
			break // the library sees a refusal
		}

		if err := t.peerTransport.RequestPreVote(id, addr, req, resp); err != nil {
			return err
		}
		if resp.Granted && t.noteGranted(id, req) {
			t.sleep(reloadTime)
		}
		if resp.Granted || resp.Term > req.Term {
			break
		}
		pause = timeout / preVoteDivisor
	}
	return nil
}

// beginRound forgets the previous pre-vote, unless req belongs to it.
func (t *campaignTransport) beginRound(req *raft.RequestPreVoteRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.round == req {
		return
	}
	t.round = req
	t.granted = make(map[raft.ServerID]bool)
	if t.extended {
		t.restartTimer(false)
	}
}

// firstPause returns how long this node lets the voters before it campaign. The request for a vote arrives one and a half
// round trips after the start of a campaign. The pause must leave this node time for its own, because the library
// abandons a pre-vote after a timeout.
func (t *campaignTransport) firstPause() time.Duration {
	timeout, turn := t.g.cfg.Timing.Heartbeat, time.Duration(t.turn())
	distant := min(turn*2*t.g.RoundTrip(), timeout/2)
	return max(turn*timeout/turnDivisor, distant)
}

// turn returns how many voters campaign before this node: those with a lower ID, except the last leader, which has gone
// silent.
func (t *campaignTransport) turn() (before int) {
	silent := t.g.lastLeader.Load()
	for _, s := range t.g.voters() {
		if s.ID < t.g.cfg.NodeID && (silent == nil || s.ID != *silent) {
			before++
		}
	}
	return before
}

// sleep returns false if the group is closed before d has passed.
func (t *campaignTransport) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-t.g.stop:
		return false
	}
}

// mayCampaign reports whether the library still waits for this pre-vote, and could then vote for itself.
func (t *campaignTransport) mayCampaign(req *raft.RequestPreVoteRequest) bool {
	store := t.g.store
	mayVote := store.mayVote() && !store.guard.withholdsVotes(store.now())
	return mayVote && t.isCandidate(req.Term-1) && !t.g.resume.waits(time.Now())
}

// isCandidate reports whether the library is a candidate that has stored no term after the given one.
func (t *campaignTransport) isCandidate(term uint64) bool {
	r := t.g.raft.Load()
	return r != nil && r.State() == raft.Candidate && t.g.store.guard.currentTerm() == term
}

// noteGranted records a granted pre-vote, and reports whether the election timeout is extended. On the pre-vote that
// completes a quorum, the library starts its timer and only then stores the term and its vote. noteGranted extends the
// timeout to cover those writes. From then on the node refuses pre-votes: it is about to vote for itself, so a rival
// that relied on its pre-vote would split the vote.
func (t *campaignTransport) noteGranted(id raft.ServerID, req *raft.RequestPreVoteRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.round != req {
		return false
	}
	t.granted[id] = true
	needed := (len(t.g.voters()) + 1) / 2 // besides this node's own
	if len(t.granted) == needed && t.isCandidate(req.Term-1) {
		t.g.store.guard.extendElection(t.g.store.afterTimeout())
		t.restartTimer(true)
	}
	return t.extended
}

// restartTimer restarts the candidate's timer as soon as the library is not writing. The caller holds mu.
func (t *campaignTransport) restartTimer(extended bool) {
	timeout := t.g.cfg.Timing.Heartbeat
	if extended {
		timeout *= stallFactor
	}
	t.extended = extended
	t.g.timers.restart(t.g.raft.Load(), timeout)
}

// RequestVote implements raft.Transport.
func (t *campaignTransport) RequestVote(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse,
) error {
	if req.LeadershipTransfer && req.Term > t.g.transferred.Load()+1 {
		return errTransferOver // another election has overtaken the TimeoutNow, and its winner may hold a lease
	}

	t.mu.Lock()
	if t.extended {
		t.restartTimer(false)
	}
	t.mu.Unlock()

	answered := make(chan struct{})
	var waiting sync.WaitGroup
	waiting.Go(func() { t.awaitVoter(id, req, answered) })
	err := t.peerTransport.RequestVote(id, addr, req, resp)
	close(answered)
	waiting.Wait()

	if err == nil && !resp.Granted {
		t.mu.Lock()
		t.refused = req.Term
		t.mu.Unlock()
	}
	return err
}

// awaitVoter keeps the election open until answered is closed, if the voter is expected to answer.
func (t *campaignTransport) awaitVoter(id raft.ServerID, req *raft.RequestVoteRequest, answered <-chan struct{}) {
	tick := time.NewTicker(t.g.cfg.Timing.Heartbeat / 2)
	defer tick.Stop()

	for range 2 * voteFactor {
		select {
		case <-tick.C:
		case <-answered:
			return
		}
		if !t.extendElection(id, req) {
			return
		}
	}
}

// extendElection gives the election another timeout if the voter is expected to answer, and reports whether it did. A
// voter is expected to answer if it has just granted the pre-vote. A leadership transfer has no pre-vote, so all voters
// are expected until one refuses.
func (t *campaignTransport) extendElection(id raft.ServerID, req *raft.RequestVoteRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	expected := t.granted[id]
	if req.LeadershipTransfer {
		expected = t.refused != req.Term
	}
	if !expected || !t.isCandidate(req.Term) {
		return false
	}

	t.g.store.guard.extendElection(t.g.store.afterTimeout())
	t.restartTimer(false)
	return true
}
