package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/metasvc/transport"
)

// TestRolledBackFollower checks that a follower is rejected if it restarts from an older
// copy of its directory.
func TestRolledBackFollower(t *testing.T) {
	list := startThreeNodes(t)
	propose(t, list...)
	until(t, "all nodes apply the entry", func() bool { return list[1].fsm.applied() >= 1 && list[2].fsm.applied() >= 1 })
	for i, m := range list { // use the first follower
		leads, _ := m.placed.Leader()
		if leads {
			continue
		}
		old := m.dir.copied()
		for range 5 {
			propose(t, list...)
		}
		until(t, "the follower applies all entries", func() bool { return m.fsm.applied() >= 6 })
		m.stop()
		wantRollbackRefusal(t, old, "", list[(i+1)%3].address())
		return
	}
}

// TestRolledBackLeader checks that followers reject a former leader that no longer has
// the entries it sent them.
func TestRolledBackLeader(t *testing.T) {
	list := startThreeNodes(t)
	propose(t, list...)
	var lead *member
	var old *dir
	until(t, "all followers record the entries of a stable leader", func() bool { // a busy machine may cause an election
		if lead = placedLeader(list); lead == nil {
			return false
		}
		term := lead.placed.Term()
		old = lead.dir.copied()
		for range 5 {
			propose(t, list...)
		}
		all, index := lead.fsm.applied(), lead.placed.CommitIndex()
		known := func(m *member) bool {
			m.node.seen.mu.Lock()
			defer m.node.seen.mu.Unlock()
			return m == lead || m.fsm.applied() >= all && m.placed.CommitIndex() >= index &&
				m.node.seen.of[witnessKey{placedGroup, lead.dir.identity.Raft}].led == term
		}
		for placedLeader(list) == lead && lead.placed.Term() == term {
			if known(list[0]) && known(list[1]) && known(list[2]) {
				return true
			}
			<-time.After(time.Millisecond)
		}
		return false
	})
	var seeds []string
	for _, m := range list {
		if m != lead {
			seeds = append(seeds, m.address())
		}
	}
	lead.stop()
	wantRollbackRefusal(t, old, "", seeds...)
}

// placedLeader returns the leader of the data group, or nil.
func placedLeader(list []*member) *member {
	for _, m := range list {
		if leads, _ := m.placed.Leader(); leads {
			return m
		}
	}
	return nil
}

// TestRollbackDetectedAfterFullRestart checks that peer high-water marks survive a
// restart of the whole cluster.
func TestRollbackDetectedAfterFullRestart(t *testing.T) {
	list := startThreeNodes(t)
	propose(t, list...)
	until(t, "all nodes apply the entry", func() bool { return list[1].fsm.applied() >= 1 && list[2].fsm.applied() >= 1 })
	old := list[2].dir.copied()
	for range 5 {
		propose(t, list...)
	}
	for _, m := range list {
		until(t, "all nodes apply all entries", func() bool { return m.fsm.applied() >= 6 })
		key := witnessKey{placedGroup, list[2].dir.identity.Raft}
		if leads, _ := list[0].placed.Leader(); m == list[0] && leads {
			until(t, "the leader records the follower's high-water mark", func() bool {
				m.node.seen.mu.Lock()
				defer m.node.seen.mu.Unlock()
				return m.node.seen.of[key].floor >= m.placed.CommitIndex()
			})
		}
	}
	var addresses []string
	for _, m := range list {
		addresses = append(addresses, m.address())
		m.stop()
	}
	for i := range 2 {
		if _, err := start(t, list[i].dir, addresses[i], addresses...); err != nil {
			t.Fatal(err)
		}
	}
	wantRollbackRefusal(t, old, addresses[2], addresses...)
}

// wantRollbackRefusal starts a node on an older copy of its directory and expects
// CodeRolledBack, during startup or shortly after.
func wantRollbackRefusal(t *testing.T, old *dir, listen string, seeds ...string) {
	t.Helper()
	back, err := start(t, old, listen, seeds...)
	if err == nil {
		select {
		case err = <-back.refused:
		case <-time.After(time.Minute):
			t.Fatal("no peer detected the rollback")
		}
	}
	refusedWith(t, err, transport.CodeRolledBack)
}
