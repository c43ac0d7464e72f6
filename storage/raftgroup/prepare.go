package raftgroup

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"
)

// Only a leader sends to the other replicas, so the followers would have to connect to each other when it fails. With
// TLS that takes three round trips for each connection. The functions here open those connections ahead of time, and
// save a new leader a further round trip.

const (
	// leaderConnections is the number of connections over which a leader sends to a follower: one each for heartbeats,
	// appends and announcements.
	leaderConnections = 3

	// firstEntryWait limits the wait for each of a new leader's first entries, and firstEntryPause is the time between
	// two looks.
	firstEntryWait  = 20 * time.Millisecond
	firstEntryPause = 100 * time.Microsecond
)

// PrepareElection opens the connections over which this replica would campaign and lead, unless they are open. Its calls
// also measure RoundTrip, by which candidates space their turns. It blocks until the voter has answered.
func (g *Group) PrepareElection(voter Server) error {
	// The first round finds the connections to an earlier process of the voter, which fail only when they are used.
	// The second replaces them, and the third is then timed without a dial.
	var err error
	for range 3 {
		err = g.greetOnAllConnections(voter)
	}
	if err != nil {
		return fmt.Errorf("raftgroup: connect to %s: %w", voter.ID, err)
	}
	return nil
}

func (g *Group) greetOnAllConnections(voter Server) error {
	var calls errgroup.Group
	for range leaderConnections {
		calls.Go(func() error { return g.greet(voter) })
	}
	return calls.Wait()
}

// greet sends a voter a poll for no term, which it refuses.
func (g *Group) greet(voter Server) error {
	if g.inbound == nil {
		return nil
	}
	poll := &raft.RequestPreVoteRequest{RPCHeader: g.header(g.inbound)}
	poll.Addr = nil // see preparePoll
	return g.inbound.RequestPreVote(raft.ServerID(voter.ID), raft.ServerAddress(voter.Address), poll, &raft.RequestPreVoteResponse{})
}

// addFirstEntries adds a new leader's first two entries, the library's no-op and the barrier of lead, to an append that
// ends just before one of them. Replication starts a moment before they are logged, so they would otherwise wait for the
// answer to an empty append. An entry that is not logged in time goes with a later append.
func (g *Group) addFirstEntries(req *raft.AppendEntriesRequest) {
	if isHeartbeat(req) {
		return
	}

	last := &raft.Log{Index: req.PrevLogEntry, Term: req.PrevLogTerm}
	if n := len(req.Entries); n > 0 {
		last = req.Entries[n-1]
	}
	for last.Term < req.Term || last.Type == raft.LogNoop {
		last = g.awaitEntry(last.Index + 1)
		if last == nil || last.Term != req.Term { // the log may hold another leader's entries by now
			return
		}
		req.Entries = append(req.Entries, last)
	}
}

// awaitEntry returns the entry at index, or nil if the library has not stored it within firstEntryWait.
func (g *Group) awaitEntry(index uint64) *raft.Log {
	r := g.raft.Load()
	if r == nil {
		return nil
	}

	for waited := time.Duration(0); waited < firstEntryWait && r.LastIndex() < index; waited += firstEntryPause {
		time.Sleep(firstEntryPause)
	}
	entry := new(raft.Log)
	if r.LastIndex() < index || g.store.GetLog(index, entry) != nil {
		return nil
	}
	return entry
}

// WasJustElected reports whether this replica leads, and has won its election less than a heartbeat timeout ago. Unlike
// Leader, it does not wait until the replica has applied the log.
func (g *Group) WasJustElected() bool {
	won := g.won.Load()
	return won != nil && time.Since(*won) < g.cfg.Timing.Heartbeat && g.raft.Load().State() == raft.Leader
}
