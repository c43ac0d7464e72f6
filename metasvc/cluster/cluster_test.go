package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/integration/support/ports"
	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// placedGroup is the Raft group ID of the data group.
const placedGroup = 1

// countingFSM counts applied entries.
type countingFSM struct {
	mu    sync.Mutex
	count int
}

func (m *countingFSM) Apply(entries []raftgroup.Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count += len(entries)
}

func (m *countingFSM) Restore(checkpoint.Meta, io.Reader) error { return nil }

func (m *countingFSM) applied() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.count
}

// dir is a node's data directory and the identity stored in it.
type dir struct {
	disk     *vfstest.MemFS
	identity Identity
	founder  bool
	tls      *TLS
	former   *Former
	lacks    atomic.Bool // the data group is missing segments
	low      atomic.Bool // disk space is low
	slow     atomic.Bool // the disk is slow
}

func newDir(node string) *dir {
	d := &dir{disk: vfstest.NewMem(), identity: Identity{Node: node, Incarnation: NewIncarnation()}}
	d.identity.Raft = RaftName(node, d.identity.Incarnation)
	return d
}

// copied returns a copy of the directory as a crash would leave it.
func (d *dir) copied() *dir {
	return &dir{disk: d.disk.CrashClone(rand.New(rand.NewSource(1))), identity: d.identity}
}

// member is a running node with the catalog and one data group. Package node tests replicas
// that move.
type member struct {
	t         *testing.T
	dir       *dir
	node      *Manager
	listener  *firewallListener
	wal       *wal.WAL
	logFaults *vfstest.Fault // the disk as wal sees it
	catalog   *metasvc.Catalog
	dataGroup *raftgroup.Group
	fsm       *countingFSM
	leaders   Leaders
	refused   chan *Refusal
	stopped   bool
}

// listen listens on address. If address is empty, it picks a port below the ephemeral
// range, so that the port is still free when a stopped node restarts.
func listen(t *testing.T, address string) net.Listener {
	t.Helper()
	if address == "" {
		address = ports.Address(t)
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// start runs a node on d and returns the error from Join or Announce. An empty address
// selects a free port.
func start(t *testing.T, d *dir, address string, seeds ...string) (*member, error) {
	t.Helper()
	l := &firewallListener{Listener: listen(t, address)}
	var err error
	m := &member{t: t, dir: d, listener: l, fsm: &countingFSM{}, refused: make(chan *Refusal, 1)}
	m.node, err = Open(Config{
		Identity: d.identity,
		Listener: l,
		Seeds:    seeds,
		FS:       d.disk,
		Dir:      "",
		Listeners: map[string]string{"kafka": "k" +
			d.identity.Node},
		Secret:    []byte("secret"),
		Version:   "1",
		TLS:       d.tls,
		Former:    d.former,
		Logger:    testLog(d.identity.Node),
		OnRefused: func(r *Refusal) { m.refused <- r },
		Settings:  catalog.Settings{DataGroups: 1},
		Leaders:   &m.leaders,
		Low:       d.low.Load,
		Slow:      d.slow.Load,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.stop)
	if err := m.enter(len(seeds) == 0); err != nil {
		return m, err
	}
	m.open()
	return m, nil
}

// enter announces an existing member, bootstraps a cluster or joins one.
func (m *member) enter(founds bool) error {
	d := m.dir
	switch {
	case d.identity.Cluster != "":
		return m.node.Announce(m.t.Context())
	case founds:
		d.identity.Cluster = "cluster"
		d.identity.Raft = d.identity.Node
		d.founder = true
		m.node.SetBootstrapped("cluster", []byte("secret"))
		return nil
	}

	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	w, err := m.node.Join(ctx)
	if err == nil {
		d.identity.Cluster = w.Cluster
		if string(w.Secret) != "secret" {
			m.t.Errorf("join response has secret %q, want the cluster's secret", w.Secret)
		}
	}
	return err
}

func (m *member) open() {
	t, d := m.t, m.dir
	t.Helper()

	var err error
	m.logFaults = vfstest.NewFault(d.disk)
	if m.wal, err = wal.Open(m.logFaults, "wal", wal.Options{FileSize: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	var bootstrap []raftgroup.Server
	if d.founder {
		// the reconciler sets the real address later
		bootstrap = []raftgroup.Server{{ID: d.identity.Raft, Address: d.identity.Raft}}
	}

	timing := raftgroup.Timing{Heartbeat: 300 * time.Millisecond, Lease: 250 * time.Millisecond, Commit: 20 * time.Millisecond}
	m.catalog, err = metasvc.Open(metasvc.Config{
		WAL:       m.wal,
		FS:        d.disk,
		Dir:       "catalog",
		NodeID:    d.identity.Raft,
		Bootstrap: bootstrap,
		Transport: func() (raft.Transport, error) {
			return m.node.Transport(metasvc.CatalogGroup, 0)
		},
		Timing: timing,
		Logger: testLog(d.identity.Node),
		OnLead: func(l raftgroup.Leadership) { m.leaders.SetLocal(metasvc.CatalogGroup, l) },
	})
	if err != nil {
		t.Fatal(err)
	}
	store, err := checkpoint.Open(d.disk, "placed")
	if err != nil {
		t.Fatal(err)
	}
	m.dataGroup, err = raftgroup.Open(raftgroup.Config{
		Group:       m.wal.Group(placedGroup),
		NodeID:      d.identity.Raft,
		Checkpoints: store,
		Machine:     m.fsm,
		Watch:       func(l raftgroup.Leadership) { m.leaders.SetLocal(placedGroup, l) },
		Bootstrap:   bootstrap,
		Transport: func() (raft.Transport, error) {
			return m.node.Transport(placedGroup, 0)
		},
		Timing: timing,
		Logger: testLog(d.identity.Node),
	})
	if err != nil {
		t.Fatal(err)
	}
	data := Replica{ID: placedGroup, Raft: m.dataGroup, FullyReplicated: func() bool { return !d.lacks.Load() }, Close: func() {}}
	m.node.Attach(Replicas{
		Catalog: m.catalog,
		WAL:     m.wal,
		Groups:  []Replica{{ID: metasvc.CatalogGroup, Raft: m.catalog.Raft()}, data},
		// the replica stays open even while it is not assigned
		Drop: func(uint32, uint32, uint64, uint64) error { return nil },
		Open: func(uint32, bool) (*Replica, error) { return &data, nil },
	})
}

// stop shuts the node down. It is idempotent.
func (m *member) stop() {
	if m.stopped {
		return
	}
	m.stopped = true
	m.node.Detach()
	if m.dataGroup != nil {
		_ = m.dataGroup.Close()
		_ = m.catalog.Close()
	}

	_ = m.node.Close()
	if m.wal != nil {
		_ = m.wal.Close()
	}
}

// remove removes a node. A removal that stalls counts as an error.
func (m *member) remove(node string, force bool) error {
	pending, err := m.node.Remove(m.t.Context(), node, force, nil)
	if pending != nil {
		return fmt.Errorf("the removal has stalled: %+v", pending)
	}
	return err
}

func (m *member) address() string { return m.node.Self().Address }

// propose proposes an entry to the data group and waits until the leader applies it.
func propose(t *testing.T, members ...*member) {
	t.Helper()
	until(t, "the leader applies an entry", func() bool {
		for _, m := range members {
			if leads, _ := m.dataGroup.Leader(); leads {
				before := m.fsm.applied()
				failed := make(chan error, 1)
				m.dataGroup.Propose([]byte("x"), func(err error) { failed <- err })
				for m.fsm.applied() == before {
					select {
					case <-failed:
						return false
					case <-time.After(time.Millisecond):
					}
				}
				return true
			}
		}
		return false
	})
}

// until is wait.For, and dumps the stacks of all goroutines if that fails.
func until(t *testing.T, what string, fn func() bool) {
	t.Helper()
	passed := false
	defer func() {
		if !passed {
			dumpStacks()
		}
	}()

	wait.For(t, what, fn)
	passed = true
}

// votes reports whether every given member sees exactly the given members as the voters
// of both groups.
func votes(members ...*member) bool {
	for _, m := range members {
		for _, g := range []*raftgroup.Group{m.catalog.Raft(), m.dataGroup} {
			voting := map[string]bool{}
			for _, s := range g.Servers() {
				if s.Learner {
					return false
				}
				voting[s.ID] = true
			}

			if len(voting) != len(members) {
				return false
			}
			for _, other := range members {
				if !voting[other.dir.identity.Raft] {
					return false
				}
			}
		}
	}
	return true
}

// startThreeNodes starts a cluster and waits until it has three voters.
func startThreeNodes(t *testing.T) []*member {
	t.Helper()
	first, err := start(t, newDir("1"), "")
	if err != nil {
		t.Fatal(err)
	}

	list := []*member{first}
	for i := 2; i <= 3; i++ {
		m, err := start(t, newDir(fmt.Sprint(i)), "", first.address())
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, m)
	}
	defer func() {
		if !votes(list...) {
			for _, m := range list {
				t.Logf("node status: %+v", m.node.Status())
			}
		}
	}()

	until(t, "three voters", func() bool {
		return votes(list...) && !slices.ContainsFunc(list, func(m *member) bool { return !m.node.joinDone() })
	})
	return list
}

func refusedWith(t *testing.T, err error, code transport.Code) {
	t.Helper()
	r, ok := errors.AsType[*Refusal](err)
	if !ok || r.Code != code || !Final(err) {
		t.Errorf("got error %v, want a permanent refusal with code %d", err, code)
	}
}

// TestThreeNodes checks that joining nodes become voters, that a removed node is
// notified and cannot return, and that a wiped directory cannot pose as an existing
// member.
func TestThreeNodes(t *testing.T) {
	list := startThreeNodes(t)
	propose(t, list...)
	until(t, "all nodes apply the entry", func() bool {
		return list[0].fsm.applied() >= 1 && list[1].fsm.applied() >= 1 && list[2].fsm.applied() >= 1
	})
	until(t, "all nodes know all addresses", func() bool {
		for _, m := range list {
			members := m.node.Members()
			if len(members) != 3 {
				return false
			}
			for _, one := range members {
				if !one.Reachable || one.Listeners["kafka"] != "k"+one.Node {
					return false
				}
			}
		}
		return true
	})

	// A wiped directory cannot use the ID of a member.
	list[2].stop()
	_, err := start(t, newDir("3"), "", list[0].address())
	refusedWith(t, err, transport.CodeIncarnation)

	// The original directory is accepted, even at a new address.
	again, err := start(t, list[2].dir, "")
	if err != nil {
		t.Fatal(err)
	}
	list[2] = again
	propose(t, list...)
	until(t, "the restarted node catches up", func() bool { return list[2].fsm.applied() >= 2 })

	if err := list[1].remove("3", false); err != nil {
		t.Fatal(err)
	}
	until(t, "two voters", func() bool { return votes(list[0], list[1]) })

	select {
	case r := <-list[2].refused:
		if r.Code != transport.CodeRemoved {
			t.Errorf("refusal = %+v, want CodeRemoved", r)
		}
	case <-time.After(time.Minute):
		t.Error("the removed node was not notified")
	}

	if s := list[2].node.Status(); s.Refused == "" {
		t.Errorf("status of the removed node = %+v, want Refused to be set", s)
	}

	list[2].stop()
	_, err = start(t, list[2].dir, "", list[0].address())
	refusedWith(t, err, transport.CodeRemoved)

	// The removed node can reuse its ID with an empty directory.
	fresh, err := start(t, newDir("3"), "", list[1].address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "three voters again", func() bool { return votes(list[0], list[1], fresh) })
}

// TestThreeSecureNodes checks that three nodes form a cluster over TLS.
func TestThreeSecureNodes(t *testing.T) {
	ca := newAuthority(t)
	var list []*member
	var seeds []string
	for _, id := range []string{"1", "2", "3"} {
		d := newDir(id)
		d.tls = ca.node(id)
		m, err := start(t, d, "", seeds...)
		if err != nil {
			t.Fatal(err)
		}
		list, seeds = append(list, m), []string{m.address()}
	}

	until(t, "three voters", func() bool { return votes(list...) })
	propose(t, list...)
}

// TestCopiedDirectory checks that a copy of a running node's directory is rejected
// without affecting the original, and that a directory from another cluster is rejected.
func TestCopiedDirectory(t *testing.T) {
	list := startThreeNodes(t)
	_, err := start(t, list[1].dir.copied(), "", list[0].address())
	refusedWith(t, err, transport.CodeDuplicate)
	propose(t, list...)
	until(t, "the original node applies the entry", func() bool { return list[1].fsm.applied() >= 1 })

	stranger := newDir("4")
	stranger.identity.Cluster = "another"
	_, err = start(t, stranger, "", list[0].address())
	refusedWith(t, err, transport.CodeCluster)
}

// TestDrain checks that a drained node gives up leadership and can lead again once the
// drain is undone.
func TestDrain(t *testing.T) {
	list := startThreeNodes(t)
	var leader string
	find := func() string {
		for _, m := range list {
			if leads, _ := m.dataGroup.Leader(); leads {
				return m.dir.identity.Node
			}
		}
		return ""
	}

	until(t, "a leader is elected", func() bool { leader = find(); return leader != "" })
	if err := list[1].node.Drain(t.Context(), leader, false); err != nil {
		t.Fatal(err)
	}
	until(t, "another node leads", func() bool { now := find(); return now != "" && now != leader })
	until(t, "a transfer to the drained node is rejected", func() bool {
		return kernel.CodeOf(list[2].node.Move(t.Context(), placedGroup, leader)) == kernel.CodePrecondition
	})

	if err := list[2].node.Undrain(t.Context(), leader); err != nil {
		t.Fatal(err)
	}
	until(t, "leadership returns to the node", func() bool {
		return list[0].node.Move(t.Context(), placedGroup, leader) == nil && find() == leader
	})
}

// TestRemovePreservesQuorum checks that a removal that would lose quorum is rejected.
func TestRemovePreservesQuorum(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)

	list[2].stop()
	// The removal is rejected even before the failure is detected.
	if err := list[0].remove("2", true); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("forced removal of one of two running nodes: got %v, want CodePrecondition", err)
	}
	until(t, "node 3 is reported unreachable", func() bool {
		for _, m := range list[:2] {
			for _, one := range m.node.Members() {
				if one.Node == "3" && one.Reachable {
					return false
				}
			}
		}
		return true
	})
	if err := list[0].remove("2", false); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("removal of one of two running nodes: got %v, want CodePrecondition", err)
	}

	// Force does not help: the remaining node could not commit the change without the
	// failed one.
	if err := list[0].remove("2", true); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("forced removal of one of two running nodes: got %v, want CodePrecondition", err)
	}
	if err := list[0].remove("9", false); kernel.CodeOf(err) != kernel.CodeNotFound {
		t.Error(err)
	}
	until(t, "the failed node is removed", func() bool { return list[0].remove("3", false) == nil })
	until(t, "two voters", func() bool { return votes(list[0], list[1]) })

	// The leader can remove itself.
	for _, m := range list[:2] {
		if leads, _ := m.dataGroup.Leader(); leads {
			if err := m.remove(m.dir.identity.Node, false); err != nil {
				t.Error(err)
			}
			break
		}
	}
	until(t, "one voter", func() bool { return votes(list[0]) || votes(list[1]) })
}
