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

	// barrierWait limits the wait for a new leader's first barrier, and barrierPause is the time between two looks.
	barrierWait  = 20 * time.Millisecond
	barrierPause = 100 * time.Microsecond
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

// addFirstBarrier adds the barrier of lead to an append that ends with a new leader's first entry. The barrier is
// logged a moment after that entry, and would otherwise wait for the answer to this append.
func (g *Group) addFirstBarrier(req *raft.AppendEntriesRequest) {
	r := g.raft.Load()
	if r == nil || len(req.Entries) == 0 {
		return
	}
	last := req.Entries[len(req.Entries)-1]
	if last.Type != raft.LogNoop || last.Term != req.Term {
		return
	}

	for waited := time.Duration(0); waited < barrierWait && r.LastIndex() <= last.Index; waited += barrierPause {
		time.Sleep(barrierPause)
	}
	next := new(raft.Log)
	if r.LastIndex() > last.Index && g.store.GetLog(last.Index+1, next) == nil && next.Term == req.Term {
		req.Entries = append(req.Entries, next)
	}
}

// WasJustElected reports whether this replica leads, and has won its election less than a heartbeat timeout ago. Unlike
// Leader, it does not wait until the replica has applied the log.
func (g *Group) WasJustElected() bool {
	won := g.won.Load()
	return won != nil && time.Since(*won) < g.cfg.Timing.Heartbeat && g.raft.Load().State() == raft.Leader
}
