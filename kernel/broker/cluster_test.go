package broker

import (
	"errors"
	"fmt"
	"math/rand"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// peer is an in-process cluster node.
type peer struct{ *Broker }

// openPeer opens a node that bootstraps a cluster (join is empty) or joins one, and waits
// until it has joined.
func openPeer(t *testing.T, dir, id, address, join string) *peer {
	t.Helper()
	b := open(t, dir, func(cfg *Config) {
		cfg.NodeID = id
		cfg.Logger = zerolog.Nop()
		cfg.Cluster = node.Cluster{Listen: address, Heartbeat: time.Second, Rejoin: true}
		if join != "" {
			cfg.Cluster.Join = []string{join}
		}
	})
	select {
	case <-b.Node.Joined():
	case <-soon(t).Done():
		t.Fatalf("node %s did not join", id)
	}
	return &peer{b}
}

// end stops the node.
func (p *peer) end(t *testing.T) { shut(t, p.Broker) }

// freePort returns an address outside the ephemeral port range, so no outgoing connection
// takes it while its node is down.
func freePort(t *testing.T) string {
	t.Helper()
	for range 100 {
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10000+rand.Intn(22000))); err == nil {
			defer l.Close()
			return l.Addr().String()
		}
	}
	t.Fatal("no free port")
	return ""
}

// threePeers opens the three nodes of a cluster, on these directories and at these addresses.
func threePeers(t *testing.T) (dirs, at []string, peers []*peer) {
	t.Helper()
	first := ""
	for i := range 3 {
		dirs, at = append(dirs, t.TempDir()), append(at, freePort(t))
		peers = append(peers, openPeer(t, dirs[i], fmt.Sprint(i+1), at[i], first))
		first = at[0]
	}
	return dirs, at, peers
}

// publishHundred declares queue q and publishes messages 0 to 99.
func publishHundred(t *testing.T, b *Broker) {
	t.Helper()
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	for p, i := publisher(t, c), 0; i < 100; i++ {
		p.exchange("", "q", fmt.Sprint(i))
	}
}

// TestFailover checks that a new leader has a higher term and every confirmed message,
// and that the old leader catches up when it returns.
func TestFailover(t *testing.T) {
	slow.Skip(t)
	dirs, at, peers := threePeers(t)
	publishHundred(t, peers[0].Broker)
	var group uint32
	peers[0].Node.Catalog.State().Topics(func(topic *kernel.Topic) { group = topic.Location.Group })
	leader, term := peers[0].Node.Leader(group)
	i := slices.IndexFunc(peers, func(p *peer) bool { return p.Node.ID() == leader })
	peers[i].end(t)
	if err := peers[i].Ready(); err == nil {
		t.Error("the broker of a stopped node is ready")
	}
	other := peers[(i+1)%3]
	if got := queueLength(t, other.Broker); got != 100 {
		t.Errorf("after the change the queue has %d messages, want 100", got)
	}
	if _, now := other.Node.Leader(group); now <= term {
		t.Errorf("term = %d, want more than %d", now, term)
	}
	caughtUp(t, openPeer(t, dirs[i], fmt.Sprint(i+1), at[i], ""), other.Broker)
}

// queueLength returns the number of ready messages in queue q.
func queueLength(t *testing.T, b *Broker) int64 {
	t.Helper()
	info, err := connect(t, b).Queue("q")
	if err != nil {
		t.Fatal(err)
	}
	return int64(info.Ready)
}

// caughtUp waits until a node has applied everything that b has.
func caughtUp(t *testing.T, p *peer, b *Broker) {
	t.Helper()
	for _, r := range b.Node.Replicas() {
		want := r.Store.Raft().AppliedIndex()
		until(t, "the replica catches up", func() bool {
			store, ok := p.Node.Replica(r.ID)
			return ok && store.Raft().AppliedIndex() >= want
		})
	}
}

// TestClonedDirectory checks that a data directory cannot join a second cluster or be used
// under another node ID.
func TestClonedDirectory(t *testing.T) {
	slow.Skip(t)
	dir, at := t.TempDir(), freePort(t)
	p := openPeer(t, dir, "1", at, "")
	joined := t.TempDir()
	second := openPeer(t, joined, "2", freePort(t), at)
	second.end(t)
	_, err := Open(soon(t), Config{DataDir: t.TempDir(), NodeID: "2", Logger: zerolog.Nop(), Cluster: node.Cluster{Listen: freePort(t), Join: []string{at}}})
	if err == nil {
		t.Error("an empty directory took the place of node 2")
	}
	if _, err := Open(soon(t), Config{DataDir: joined, NodeID: "3", Logger: zerolog.Nop(), Cluster: node.Cluster{Listen: freePort(t)}}); !errors.Is(err, datadir.ErrIdentity) {
		t.Errorf("as another node: %v", err)
	}
	second = openPeer(t, joined, "2", freePort(t), at)
	second.end(t)
	p.end(t)
}
