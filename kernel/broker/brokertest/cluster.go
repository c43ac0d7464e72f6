package brokertest

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Peer is an in-process cluster node.
type Peer struct{ *broker.Broker }

// OpenPeer opens a node that bootstraps a cluster (join is empty) or joins one, and waits
// until it has joined.
func OpenPeer(t *testing.T, dir, id, address, join string) *Peer {
	t.Helper()
	b := Open(t, dir, func(cfg *broker.Config) {
		cfg.NodeID = id
		cfg.Logger = zerolog.Nop()
		cfg.Cluster = node.Cluster{Listen: address, Heartbeat: time.Second, Rejoin: true}
		if join != "" {
			cfg.Cluster.Join = []string{join}
		}
	})

	select {
	case <-b.Node.Joined():
	case <-Soon(t).Done():
		t.Fatalf("node %s did not join", id)
	}
	return &Peer{b}
}

// Stop stops the node.
func (p *Peer) Stop(t *testing.T) { Close(t, p.Broker) }

// ThreePeers opens the three nodes of a cluster, on these directories and at these addresses.
func ThreePeers(t *testing.T) (dirs, at []string, peers []*Peer) {
	t.Helper()
	first := ""
	for i := range 3 {
		dirs, at = append(dirs, t.TempDir()), append(at, ports.Address(t))
		peers = append(peers, OpenPeer(t, dirs[i], fmt.Sprint(i+1), at[i], first))
		first = at[0]
	}
	return dirs, at, peers
}

// PublishHundred declares queue q and publishes messages 0 to 99.
func PublishHundred(t *testing.T, b *broker.Broker) {
	t.Helper()
	c := Connect(t, b)
	DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	for p, i := NewPublisher(t, c), 0; i < 100; i++ {
		p.ToExchange("", "q", fmt.Sprint(i))
	}
}

// QueueLength returns the number of ready messages in queue q.
func QueueLength(t *testing.T, b *broker.Broker) int64 {
	t.Helper()
	info, err := Connect(t, b).Queue("q")
	if err != nil {
		t.Fatal(err)
	}
	return int64(info.Ready)
}

// CaughtUp waits until a node has applied everything that b has.
func CaughtUp(t *testing.T, p *Peer, b *broker.Broker) {
	t.Helper()
	for _, r := range b.Node.Replicas() {
		want := r.Store.Raft().AppliedIndex()
		wait.For(t, "the replica catches up", func() bool {
			store, ok := p.Node.Replica(r.ID)
			return ok && store.Raft().AppliedIndex() >= want
		})
	}
}

// OpenWithGroups opens a node that leads the given number of data groups. It opens no socket, so
// it also runs in testing/synctest.
func OpenWithGroups(t *testing.T, dir string, groups int) *broker.Broker {
	t.Helper()
	b := Open(t, dir, func(cfg *broker.Config) {
		cfg.Cluster.Listen = Loopback.String()
		cfg.Cluster.Listener = newMemoryListener()
		cfg.Cluster.DataGroups = groups
	})
	wait.Equal(t, "all data groups are ready", groups, func() int {
		ready := 0
		b.Controller.State().DataGroups(func(g *catalog.DataGroup) { // placement reads this state, which follows the view
			if _, leads := b.Host.Leader(kernel.Location{Group: g.ID}); leads && g.Ready {
				ready++
			}
		})
		return ready
	})
	return b
}

// memoryListener is the cluster listener of a node that no other node joins.
type memoryListener struct {
	closed <-chan struct{}
	cancel context.CancelFunc
}

func newMemoryListener() memoryListener {
	ctx, cancel := context.WithCancel(context.Background())
	return memoryListener{closed: ctx.Done(), cancel: cancel}
}

func (l memoryListener) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

func (l memoryListener) Close() error {
	l.cancel()
	return nil
}

func (memoryListener) Addr() net.Addr { return Loopback }
