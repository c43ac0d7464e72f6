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
	if g.local.term > g.reported.term || (g.local.term == g.reported.term && g.local.raft != "") {
		return g.local
	}
	return g.reported
}

// Get returns the Raft ID of a group's leader, or "" if it is unknown, and the highest known
// term. It names this node only once the local replica is ready to lead.
func (leaders *Leaders) Get(group uint32) (raftID string, term uint64) {
	leaders.mu.RLock()
	defer leaders.mu.RUnlock()
	l := leaders.groups[group].current()
	return l.raft, l.term
}

// Changed returns a channel that is closed when a result of Get changes or Notify is called.
func (l *Leaders) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	return l.changed
}

// Notify closes the channel that Changed has returned.
func (l *Leaders) Notify() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.notifyLocked()
}

func (l *Leaders) notifyLocked() {
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

// SetLocal records a leadership change of the local replica. The zero value means that there
// is no local replica.
func (leaders *Leaders) SetLocal(group uint32, l raftgroup.Leadership) {
	leaders.mu.Lock()
	defer leaders.mu.Unlock()
	leaders.setLocked(group, groupLeader{leader{l.LeaderID, l.Term}, leaders.groups[group].reported})
}

// report records which groups a peer leads, given the status of all its replicas. groups is
// nil for a peer that is unreachable.
func (l *Leaders) report(raftID string, groups []*GroupInfo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, g := range l.groups {
		if g.reported.raft == raftID && !slices.ContainsFunc(groups, func(i *GroupInfo) bool {
			return i.Group == id && i.Leads
		}) {
			l.setLocked(id, groupLeader{g.local, leader{term: g.reported.term}})
		}
	}
	for _, i := range groups {
		if g := l.groups[i.Group]; i.Leads && i.Term >= g.reported.term {
			l.setLocked(i.Group, groupLeader{g.local, leader{raftID, i.Term}})
		}
	}
}

func (l *Leaders) setLocked(group uint32, g groupLeader) {
	if g.current() != l.groups[group].current() {
		l.notifyLocked()
	}
	if l.groups == nil {
		l.groups = map[uint32]groupLeader{}
	}
	l.groups[group] = g
}
