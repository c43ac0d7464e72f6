package cluster

import (
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// Leaders tracks the leader of every Raft group: from the local replica if there is one,
// and otherwise from the heartbeats that a new leader sends to all nodes. The zero value is
// ready to use. It is safe for concurrent use.
type Leaders struct {
	mu      sync.RWMutex
	groups  map[uint32]groupLeader
	changed chan struct{}
}

// leader identifies the leader of a group in one term. raft is empty if it is unknown.
type leader struct {
	raft string
	term uint64
}

// groupLeader holds both sources of a group's leader.
type groupLeader struct{ local, reported leader }

// current prefers the later term. A replica that is being added or was removed knows no leader.
func (g groupLeader) current() leader {
	if g.local.term > g.reported.term || g.local.term == g.reported.term && g.local.raft != "" {
		return g.local
	}
	return g.reported
}

// Get returns the Raft ID of a group's leader, or "" if it is unknown, and the highest known
// term. It names this node only once the local replica is ready to lead.
func (t *Leaders) Get(group uint32) (raftID string, term uint64) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	l := t.groups[group].current()
	return l.raft, l.term
}

// Changed returns a channel that is closed when a result of Get changes or Notify is called.
func (t *Leaders) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.changed
}

// Notify closes the channel that Changed has returned.
func (t *Leaders) Notify() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.notifyLocked()
}

func (t *Leaders) notifyLocked() {
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

// SetLocal records a leadership change of the local replica. The zero value means that there
// is no local replica.
func (t *Leaders) SetLocal(group uint32, l raftgroup.Leadership) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setLocked(group, groupLeader{leader{l.LeaderID, l.Term}, t.groups[group].reported})
}

// report records which groups a peer leads, given the status of all its replicas. groups is
// nil for a peer that is unreachable.
func (t *Leaders) report(raftID string, groups []*GroupInfo) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, g := range t.groups {
		if g.reported.raft == raftID && !slices.ContainsFunc(groups, func(i *GroupInfo) bool { return i.Group == id && i.Leads }) {
			t.setLocked(id, groupLeader{g.local, leader{term: g.reported.term}})
		}
	}
	for _, i := range groups {
		if g := t.groups[i.Group]; i.Leads && i.Term >= g.reported.term {
			t.setLocked(i.Group, groupLeader{g.local, leader{raftID, i.Term}})
		}
	}
}

func (t *Leaders) setLocked(group uint32, g groupLeader) {
	if g.current() != t.groups[group].current() {
		t.notifyLocked()
	}
	if t.groups == nil {
		t.groups = map[uint32]groupLeader{}
	}
	t.groups[group] = g
}
