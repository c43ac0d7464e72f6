package raftgroup

import (
	"errors"
	"sync"
	"time"
)

var (
	errHeld        = errors.New("raftgroup: commits are already held")
	errHoldExpired = errors.New("raftgroup: the hold has expired")
)

// Position names a committed entry of a group.
type Position struct {
	Group uint32 `json:"data_group"`
	Epoch uint32 `json:"epoch,omitempty"`
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	// Seal is the token of the seal that is the last command up to Index, if there is one; see Group.Seal.
	Seal string `json:"seal,omitempty"`
}

// Hold keeps a leader's later commits from having any effect: the leader does not apply them, and does not tell its
// followers of them. Replication goes on. Holds on several groups that overlap in time therefore give positions which
// describe one moment. A Hold is safe for concurrent use.
type Hold struct {
	g     *Group
	term  uint64        // of the leader
	ended chan struct{} // closed by end

	mu    sync.Mutex // held from before the hold is visible until index is set
	index uint64     // the commit index at the start
	timer *time.Timer
}

// Hold holds the commits after the current commit index, until Release is called or limit has passed. It does not
// block. It fails on a follower, and during another hold.
func (g *Group) Hold(limit time.Duration) (*Hold, error) {
	h := &Hold{g: g, term: g.Leadership().Term, ended: make(chan struct{})}
	if !g.hasLeaseIn(h.term) {
		return nil, ErrNotLeader
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if !g.fsm.hold.CompareAndSwap(nil, h) {
		return nil, errHeld
	}
	h.index = g.CommitIndex() // read now, so that it covers the commits of all who have not seen the hold
	h.timer = time.AfterFunc(limit, func() { h.end() })
	return h, nil
}

// hasLeaseIn reports whether this node leads in term, and no later leader can have been elected yet.
func (g *Group) hasLeaseIn(term uint64) bool {
	leads, _ := g.Leader()
	return leads && g.lease.now() < g.Lease() && g.Term() == term
}

// Release ends the hold and returns the position at which it began. Without an error, no later entry has had an effect
// on any node before the call.
func (h *Hold) Release() (Position, error) {
	g := h.g
	p := Position{Group: g.cfg.Group.ID(), Epoch: g.Epoch(), Index: h.limit(), Seal: g.CommittedSeal()}
	h.timer.Stop()
	if !h.end() {
		return Position{}, errHoldExpired
	}
	if !g.hasLeaseIn(h.term) {
		return Position{}, ErrNotLeader
	}

	p.Term = h.term // a leader has committed an entry of its own term before it is announced
	return p, nil
}

// end ends the hold, and reports whether it was still in force.
func (h *Hold) end() bool {
	first := h.g.fsm.hold.CompareAndSwap(h, nil)
	if first {
		close(h.ended)
	}
	return first
}

// limit returns the last index that may have an effect.
func (h *Hold) limit() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.index
}

// awaitRelease waits while a committed and synced entry is held. A hold that begins meanwhile includes the entry.
func (f *fsm) awaitRelease(index uint64) {
	if h := f.hold.Load(); h != nil && index > h.limit() {
		<-h.ended
	}
}

// limitCommit lowers the library's commit index to what followers may learn: entries that are synced and not held.
func (g *Group) limitCommit(index uint64) uint64 {
	index = g.cfg.Group.LimitToSynced(index)
	if h := g.fsm.hold.Load(); h != nil {
		return min(index, h.limit())
	}
	return index
}

// Has reports whether this replica has stored a position's entry, and so all entries before it. It returns false if
// a later checkpoint has replaced the entry.
func (g *Group) Has(p Position) bool {
	newest := NewestCheckpoint(g.cfg.Checkpoints)
	if p.Epoch != g.Epoch() || p.Index < newest.Index {
		return false
	}
	term, err := g.cfg.Group.Term(p.Index)
	return p.Index == newest.Index || (err == nil && term == p.Term)
}
