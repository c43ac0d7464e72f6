package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestDelayedStatusIsNotRollback checks that a status report overtaken by later
// acknowledgements is not mistaken for a rollback. Only a process that has not been
// checked yet can have a rolled-back directory.
func TestDelayedStatusIsNotRollback(t *testing.T) {
	n := &Manager{cfg: Config{Leaders: new(Leaders)}, peers: newPeerTable(), mux: new(transport.Mux), peerCache: new(peerCache)}
	n.self.Store(&Identity{Node: "1", Raft: "1-a"})
	n.rollback = newRollbackDetector(n)
	n.replicas.Store(&Replicas{})
	who := Identity{Node: "2", Raft: "2-a", Boot: 7}
	if _, err := n.peers.register(who); err != nil {
		t.Fatal(err)
	}
	info := &Info{Node: "2", Raft: "2-a", Boot: 7, Attached: true, Groups: []*GroupInfo{{Group: 1, Term: 4, Last: 10}}}
	if err := n.recordInfo(who, info, time.Time{}); err != nil {
		t.Fatal(err)
	}

	if !n.peers.get("2-a").checked {
		t.Fatal("the peer was not checked for rollback")
	}

	n.rollback.Acknowledged(1, "2-a", 5, 11, true)
	if err := n.recordInfo(who, info, time.Time{}); err != nil {
		t.Errorf("a delayed status was treated as a rollback: %v", err)
	}
}

// Two statuses of a new process can be checked at the same time. The newer one passes and raises the
// watermarks, against which the older one then fails.
func TestRefusalIsDroppedIfProcessHasPassedMeanwhile(t *testing.T) {
	peers := newPeerTable()
	for _, raftID := range []string{"2-a", "3-a"} {
		if _, err := peers.register(Identity{Raft: raftID, Boot: 7}); err != nil {
			t.Fatal(err)
		}
	}
	refusal := &Refusal{Code: transport.CodeRolledBack}

	if _, refused := peers.recordInfo(&Info{Raft: "2-a", Boot: 7, Sequence: 2}, true, nil); refused != nil {
		t.Fatalf("a process that passes the check: got the refusal %v, want none", refused)
	}
	_, passed := peers.recordInfo(&Info{Raft: "2-a", Boot: 7, Sequence: 1}, false, refusal)
	_, other := peers.recordInfo(&Info{Raft: "3-a", Boot: 7, Sequence: 1}, false, refusal)

	if passed != nil || peers.get("2-a").refused != nil {
		t.Error("a process that has passed the check was refused")
	}
	if other == nil || peers.get("3-a").refused == nil {
		t.Error("a process that has failed the check was not refused")
	}
}

// TestHeartbeatDoesNotRaiseTermWatermark checks that heartbeat responses do not raise a
// peer's recorded term. A peer with a failing disk may answer in a term it could not
// persist, and restart without it.
func TestHeartbeatDoesNotRaiseTermWatermark(t *testing.T) {
	d := newRollbackDetector(&Manager{})
	key := watermarkKey{1, 0, "2-a"}
	d.Acknowledged(1, "2-a", 4, 10, true)
	d.Acknowledged(1, "2-a", 5, 10, false)
	if w := d.of[key]; w.term != 4 {
		t.Errorf("recorded term = %d, want 4", w.term)
	}

	d.Acknowledged(1, "2-a", 5, 11, true)
	d.Voted(1, "2-a", 6)
	if w := d.of[key]; w.term != 6 || w.index != 11 {
		t.Errorf("high-water mark = %+v, want term 6, index 11", w)
	}
}

// TestRolledBackFollower checks that a follower is rejected if it restarts from an older
// copy of its directory.
func TestRolledBackFollower(t *testing.T) {
	list := startThreeNodes(t)
	propose(t, list...)
	until(t, "all nodes apply the entry", func() bool { return list[1].fsm.applied() >= 1 && list[2].fsm.applied() >= 1 })

	for i, m := range list { // use the first follower
		leads, _ := m.dataGroup.Leader()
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

// TestRefusalIsNotSentBack checks that a rolled-back node does not answer a healthy peer's Raft
// connection with that peer's own refusal, which would stop the peer.
func TestRefusalIsNotSentBack(t *testing.T) {
	list := startThreeNodes(t)
	healthy, old := list[0].node, list[1].node
	healthy.rollback.Voted(placedGroup, old.Self().Raft, 1000)
	healthy.peers.note(old.Self().Raft, func(p *peerStatus) { p.checked = false })
	old.peers.note(healthy.Self().Raft, func(p *peerStatus) { p.checked = false })
	if err := old.admitPeer(t.Context(), healthy.Self(), transport.KindGroup); Final(err) {
		t.Errorf("answer to the healthy node: got %v, want an error that it retries", err)
	}
	until(t, "the rolled-back node learns of its refusal", func() bool { return old.Refused() != nil })

	if err := healthy.Refused(); err != nil {
		t.Errorf("refusal of the healthy node: got %v, want none", err)
	}
}

// TestRolledBackLeader checks that followers reject a former leader that no longer has
// the entries that it reported as applied.
func TestRolledBackLeader(t *testing.T) {
	list := startThreeNodes(t)
	propose(t, list...)
	var lead *member
	var old *dir
	until(t, "all followers record the entries of a stable leader", func() bool { // a busy machine may cause an election
		lead = placedLeader(list)
		if lead == nil {
			return false
		}
		term := lead.dataGroup.Term()
		old = lead.dir.copied()
		for range 5 {
			propose(t, list...)
		}
		all, index, applied := lead.fsm.applied(), lead.dataGroup.CommitIndex(), lead.dataGroup.AppliedIndex()
		known := func(m *member) bool {
			m.node.rollback.mu.Lock()
			defer m.node.rollback.mu.Unlock()
			return m == lead || m.fsm.applied() >= all && m.dataGroup.CommitIndex() >= index &&
				m.node.rollback.of[watermarkKey{placedGroup, 0, lead.dir.identity.Raft}].floor >= applied
		}

		for placedLeader(list) == lead && lead.dataGroup.Term() == term {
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

// A leader sends an entry before it has synced it. A power loss that drops the entry is not a rollback.
func TestUnsyncedEntryOfLeaderIsNotRollback(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)

	propose(t, list...)
	var lead *member
	until(t, "a leader", func() bool {
		lead = placedLeader(list)
		return lead != nil
	})
	followers := slices.DeleteFunc(slices.Clone(list), func(m *member) bool { return m == lead })

	powerOff := make(chan struct{})
	lead.logFaults.Add(vfstest.Rule{
		Op:  vfstest.OpSync,
		Err: errors.New("power lost"),
		Before: func(vfstest.Op, string) {
			<-powerOff
		},
	})

	index := lead.dataGroup.LastIndex() + 1
	lead.dataGroup.Propose([]byte("unsynced"), func(error) {})
	for _, m := range followers {
		until(t, "a follower has the entry, or another write has stalled the leader", func() bool {
			return m.dataGroup.LastIndex() >= index || !lead.dataGroup.Leadership().Leader
		})
		m.node.rollback.noteLeader(lead.node.info())
	}

	close(powerOff)
	lead.stop()
	propose(t, followers...)
	left := &dir{disk: lead.dir.disk.CrashClone(nil), identity: lead.dir.identity}
	back, err := start(t, left, lead.address(), followers[0].address(), followers[1].address())
	if err != nil {
		t.Fatalf("the former leader is refused: %v", err)
	}

	until(t, "the former leader catches up", func() bool {
		if len(back.refused) > 0 {
			t.Fatalf("the former leader is refused: %v", <-back.refused)
		}
		return back.dataGroup.AppliedIndex() > index
	})
}

func TestRollbackMutants(t *testing.T) {
	slowtest.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestUnsyncedEntryOfLeaderIsNotRollback",
		Finding: "the former leader is refused: .*",
	}, "leader-has-what-it-sent")
}

// placedLeader returns the leader of the data group, or nil.
func placedLeader(list []*member) *member {
	for _, m := range list {
		if leads, _ := m.dataGroup.Leader(); leads {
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
		key := watermarkKey{placedGroup, 0, list[2].dir.identity.Raft}
		if leads, _ := list[0].dataGroup.Leader(); m == list[0] && leads {
			until(t, "the leader records the follower's high-water mark", func() bool {
				m.node.rollback.mu.Lock()
				defer m.node.rollback.mu.Unlock()
				return m.node.rollback.of[key].floor >= m.dataGroup.CommitIndex()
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
