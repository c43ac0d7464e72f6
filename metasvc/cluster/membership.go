package cluster

import (
	"slices"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// action is a kind of membership change.
type action int

const (
	nothing action = iota
	remove
	put      // add, change the address, or promote
	demote   // make a voter a learner
	stepDown // the leader is being removed and must transfer leadership first
)

type change struct {
	act    action
	server raftgroup.Server
}

// wanted is the desired membership of a group. Its functions take a Raft ID.
type wanted struct {
	self      string             // Raft ID of the leader
	members   []raftgroup.Server // Learner is ignored
	maxVoters int

	up    func(string) bool // reachable, with an open replica
	ready func(string) bool // caught up and fully replicated
	lost  func(string) bool // a voter that should give its vote to a learner
	gone  func(string) bool // not a member, and must not wait for a replacement

	zone func(string) string // set for the catalog, whose leader chooses the voters
}

// next returns the next change. It promotes only ready learners, removes a voter only after
// its replacement has been promoted, and always leaves a reachable quorum.
func (w *wanted) next(have []raftgroup.Server) change {
	known := map[string]raftgroup.Server{}
	voters, up := 0, 0
	for _, s := range have {
		known[s.ID] = s
		if !s.Learner {
			voters++
			up += count(w.up(s.ID))
		}
	}

	kept := 0 // voters that stay
	for _, m := range w.members {
		s, ok := known[m.ID]
		kept += count(ok && !s.Learner && !w.lost(s.ID))
	}

	spare := func(s raftgroup.Server) bool { return 2*(up-count(w.up(s.ID))) > voters-1 }
	for _, s := range have {
		member := slices.ContainsFunc(w.members, func(m raftgroup.Server) bool { return m.ID == s.ID })
		switch {
		case member && !s.Learner && w.lost(s.ID) && voters > w.maxVoters:
			return change{demote, s}
		case member, !s.Learner && (!spare(s) || (!w.gone(s.ID) && kept < min(w.maxVoters, len(w.members)))):
		case s.ID == w.self:
			return change{stepDown, s}
		default:
			return change{remove, s}
		}
	}

	for _, m := range w.members {
		s, ok := known[m.ID]
		switch {
		case ok && s.Address != m.Address && len(w.members) > 1: // a single node does not log address changes
			s.Address = m.Address
			return change{put, s}
		case !ok && w.up(m.ID):
			m.Learner = true
			return change{put, m}
		}
	}

	if s, ok := w.bestLearner(have); ok && kept < w.maxVoters {
		s.Learner = false
		return change{put, s}
	}
	return w.spreadVotes(have, spare)
}

// bestLearner returns the ready learner whose zone has the fewest voters.
func (w *wanted) bestLearner(have []raftgroup.Server) (best raftgroup.Server, ok bool) {
	for _, m := range w.members {
		i := slices.IndexFunc(have, func(s raftgroup.Server) bool { return s.ID == m.ID && s.Learner })
		if i >= 0 && w.ready(m.ID) && (!ok || w.votersBeside(m.ID, have) < w.votersBeside(best.ID, have)) {
			best, ok = have[i], true
		}
	}
	return best, ok
}

// count returns 1 if b is true, and 0 otherwise.
func count(b bool) int {
	if b {
		return 1
	}
	return 0
}
