package cluster

import (
	"errors"
	"net"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// rejoin starts a node with an empty directory that replaces the member stored in was.
func rejoin(t *testing.T, was *dir, address string, seeds ...string) (*member, error) {
	t.Helper()
	d := newDir(was.identity.Node)
	d.former = &Former{Raft: was.identity.Raft, Incarnation: was.identity.Incarnation, Cluster: was.identity.Cluster}
	return start(t, d, address, seeds...)
}

// TestRejoin checks that a member that lost its data rejoins automatically under a new
// Raft ID and that its old identity is rejected afterwards.
func TestRejoin(t *testing.T) {
	list := startThreeNodes(t)
	propose(t, list...)
	was := list[2]
	was.stop()
	again, err := rejoin(t, was.dir, was.address(), list[0].address(), list[1].address())
	if err != nil {
		t.Fatal(err)
	}

	until(t, "three voters again", func() bool { return votes(list[0], list[1], again) })
	until(t, "the node catches up", func() bool { return again.fsm.applied() >= 1 })
	_, err = start(t, was.dir, "", list[0].address())
	refusedWith(t, err, transport.CodeRemoved)
	propose(t, list[0], list[1], again)
}

// TestRejoinBootstrapNode checks that the bootstrap node rejoins instead of creating a
// second cluster, although it is the first seed.
func TestRejoinBootstrapNode(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)

	first := list[0]
	first.stop()
	again, err := rejoin(t, first.dir, first.address(), first.address(), list[1].address(), list[2].address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "three voters again", func() bool { return votes(again, list[1], list[2]) })
}

// TestRejoinWaitsForQuorum checks that a rejoin waits, and the old identity stays a
// voter, until the other nodes have quorum.
func TestRejoinWaitsForQuorum(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)

	was, down := list[2], list[1]
	was.stop()
	down.stop()
	done := make(chan error, 1)
	var again *member
	address := was.address()
	go func() {
		var err error
		again, err = rejoin(t, was.dir, address, list[0].address(), down.address())
		done <- err
	}()

	until(t, "the node listens", func() bool { return isListening(address) })
	until(t, "the catalog has no leader", func() bool { _, leader := list[0].catalog.Raft().Leader(); return leader == "" })
	select {
	case err := <-done:
		t.Fatalf("rejoin returned %v without quorum, want it to wait", err)
	case <-time.After(3 * joinPause):
	}

	if !isMember(list[0].node.view().replica(list[0].dir.identity.Raft, placedGroup), was.dir.identity.Raft) {
		t.Error("the old identity was removed from the Raft groups too early")
	}

	back, err := start(t, down.dir, down.address())
	if err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	until(t, "three voters again", func() bool { return votes(list[0], back, again) })
}

// TestRejoinWaitsForData checks that the old identity is not removed until another node
// is fully replicated. Its quarantined data may be the last copy.
func TestRejoinWaitsForData(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)

	was := list[2]
	was.stop()
	for _, m := range list[:2] {
		m.dir.lacks.Store(true)
	}
	until(t, "both peers know that the other is missing segments", func() bool {
		for i, m := range list[:2] {
			if g := m.node.view().replica(list[1-i].dir.identity.Raft, placedGroup); g == nil || g.FullyReplicated {
				return false
			}
		}
		return true
	})

	done := make(chan error, 1)
	var again *member
	address, seed := was.address(), list[0].address()
	go func() {
		var err error
		again, err = rejoin(t, was.dir, address, seed)
		done <- err
	}()

	until(t, "the node listens", func() bool { return isListening(address) })
	select {
	case err := <-done:
		t.Fatalf("rejoin returned %v with no fully replicated peer, want it to wait", err)
	case <-time.After(3 * joinPause):
	}

	if !isMember(list[0].node.view().replica(list[0].dir.identity.Raft, placedGroup), was.dir.identity.Raft) {
		t.Error("the old identity was removed from the Raft groups too early")
	}

	list[1].dir.lacks.Store(false)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	list[0].dir.lacks.Store(false)
	until(t, "three voters again", func() bool { return votes(list[0], list[1], again) })
}

// isListening reports whether address accepts connections.
func isListening(address string) bool {
	c, err := net.DialTimeout("tcp", address, time.Second)
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

// TestRejoinDuplicateNode checks that a rejoin from a copied directory does not evict
// the running original.
func TestRejoinDuplicateNode(t *testing.T) {
	list := startThreeNodes(t)
	_, err := rejoin(t, list[2].dir, "", list[0].address())
	refusedWith(t, err, transport.CodeDuplicate)
	propose(t, list...)
	until(t, "three voters", func() bool { return votes(list...) })
}

// TestRejoinAnotherCluster checks that a node recovering from corruption does not join a
// different cluster.
func TestRejoinAnotherCluster(t *testing.T) {
	list := startThreeNodes(t)
	d := newDir("4")

	d.former = &Former{Raft: "4", Incarnation: "x", Cluster: "another"}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n, err := Open(Config{
		Identity: d.identity,
		Listener: l,
		Seeds:    []string{list[0].address()},
		Former:   d.former,
		FS:       d.disk,
		Logger:   testLog("4"),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()

	until(t, "the leader rejects the join", func() bool {
		_, err = n.askToJoin(t.Context(), []string{list[0].address()})
		r, ok := errors.AsType[*Refusal](err)
		return ok && r.Code == transport.CodeCluster
	})
	if n.final(err) {
		t.Error("the refusal is permanent, want the node to keep waiting for its own cluster")
	}
	if len(list[0].node.Members()) != 3 {
		t.Error("the node joined the wrong cluster")
	}
}
