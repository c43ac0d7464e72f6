//go:build unported

package broker

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/node"
)

// peer is an in-process cluster node. It runs a broker while it leads.
type peer struct {
	*Supervisor
	mu     sync.Mutex
	broker *Broker
	stop   context.CancelFunc
	done   chan struct{}
}

// openPeer opens a node that bootstraps a cluster (join is empty) or joins one.
func openPeer(t *testing.T, dir, id, address, join string, with ...func(*Config)) *peer {
	t.Helper()
	cfg := Config{DataDir: dir, NodeID: id, Logger: zerolog.Nop(), Cluster: node.Cluster{Listen: address, Heartbeat: time.Second, Rejoin: true}}
	if join != "" {
		cfg.Cluster.Join = []string{join}
	}
	for _, set := range with {
		set(&cfg)
	}
	n, err := NewSupervisor(soon(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	p := &peer{Supervisor: n, done: make(chan struct{})}
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	go p.serve(ctx)
	return p
}

func (p *peer) serve(ctx context.Context) {
	defer close(p.done)
	for ctx.Err() == nil {
		b, err := p.Serve(ctx)
		if err != nil {
			continue
		}
		p.set(b)
		select {
		case <-b.Lost():
		case <-ctx.Done():
		}
		p.set(nil)
		now, cancel := context.WithCancel(context.Background())
		cancel() // skip the drain
		_ = b.Close(now)
	}
}

func (p *peer) set(b *Broker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broker = b
}

func (p *peer) serving() *Broker {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.broker
}

// end stops the node without a leadership transfer.
func (p *peer) end(t *testing.T) {
	p.stop()
	<-p.done
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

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

// awaitLeader waits until the cluster has a leader and the given number of voters.
func awaitLeader(t *testing.T, peers []*peer, voting int) (*peer, *Broker) {
	t.Helper()
	limit := time.Now().Add(patience)
	for time.Now().Before(limit) {
		for _, p := range peers {
			if b := p.serving(); b != nil && node.Voters(p.Store.Raft()) == voting && node.Voters(p.Catalog.Raft()) == voting {
				return p, b
			}
		}
		select {
		case <-peers[0].Changed():
		case <-time.After(10 * time.Millisecond):
		}
	}
	t.Fatal("the cluster has no leader")
	return nil, nil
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
	declare(t, c, QueueSpec{Name: "q", Durable: true})
	for p, i := publisher(t, c), 0; i < 100; i++ {
		p.exchange("", "q", fmt.Sprint(i))
	}
}

// TestFailover checks that a new leader has a higher epoch and every confirmed message,
// and that the old leader returns as a follower.
func TestFailover(t *testing.T) {
	slow.Skip(t)
	dirs, at, peers := threePeers(t)
	first, b := awaitLeader(t, peers, 3)
	publishHundred(t, b)
	epoch := b.Epoch()
	first.end(t)
	if err := b.Ready(); err == nil {
		t.Error("the broker of a stopped node is ready")
	}

	var rest []*peer
	for _, p := range peers {
		if p != first {
			rest = append(rest, p)
		}
	}
	_, b = awaitLeader(t, rest, 3)
	if b.Epoch() <= epoch {
		t.Errorf("epoch %d after %d", b.Epoch(), epoch)
	}
	c := connect(t, b)
	info, err := c.Queue("q")
	if err != nil || info.Ready != 100 {
		t.Fatalf("after the change: %d messages, %v", info.Ready, err)
	}
	again := 0
	for i, p := range peers {
		if p == first {
			again = i
		}
	}
	back := openPeer(t, dirs[again], fmt.Sprint(again+1), at[again], "")
	caughtUp(t, back, b)
	for _, p := range append(rest, back) {
		p.end(t)
	}
}

// caughtUp waits until a node has applied everything that the leader has.
func caughtUp(t *testing.T, p *peer, b *Broker) {
	t.Helper()
	limit := time.Now().Add(patience)
	for want := b.durable.Raft().AppliedIndex(); p.Store.Raft().AppliedIndex() < want; {
		if time.Now().After(limit) {
			t.Fatalf("applied %d of %d", p.Store.Raft().AppliedIndex(), want)
		}
		select {
		case <-p.Changed():
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// TestClonedDirectory checks that a data directory cannot join a second cluster or be used
// under another node ID.
func TestClonedDirectory(t *testing.T) {
	slow.Skip(t)
	dir, at := t.TempDir(), freePort(t)
	p := openPeer(t, dir, "1", at, "")
	awaitLeader(t, []*peer{p}, 1)
	joined := t.TempDir()
	second := openPeer(t, joined, "2", freePort(t), at)
	awaitLeader(t, []*peer{p, second}, 2)
	second.end(t)
	_, err := NewSupervisor(soon(t), Config{DataDir: t.TempDir(), NodeID: "2", Logger: zerolog.Nop(), Cluster: node.Cluster{Listen: freePort(t), Join: []string{at}}})
	if err == nil {
		t.Error("an empty directory took the place of node 2")
	}
	if _, err := NewSupervisor(soon(t), Config{DataDir: joined, NodeID: "3", Logger: zerolog.Nop(), Cluster: node.Cluster{Listen: freePort(t)}}); !errors.Is(err, datadir.ErrIdentity) {
		t.Errorf("as another node: %v", err)
	}
	second = openPeer(t, joined, "2", freePort(t), at)
	awaitLeader(t, []*peer{p, second}, 2)
	second.end(t)
	p.end(t)
}
