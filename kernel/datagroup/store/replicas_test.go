package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport/memnet"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// cluster runs three replicas of a group in one process, on in-memory disks.
type cluster struct {
	t      testing.TB
	net    *memnet.Memory
	peers  []raftgroup.Server
	limits Limits
	disks  []*vfstest.Fault
	keys   []*kv.Store
	wals   []*wal.WAL
	nodes  []*Replica // nil while a node is down
	source source

	configure []func(i int, cfg *Config)
}

func newCluster(t testing.TB, limits Limits, configure ...func(i int, cfg *Config)) *cluster {
	c := &cluster{t: t, net: memnet.NewMemory(500 * time.Millisecond), limits: limits, configure: configure}
	c.source.c = c
	for i := range 3 {
		id := fmt.Sprint("n", i)
		c.peers = append(c.peers, raftgroup.Server{ID: id, Address: id})
	}

	c.wals, c.nodes = make([]*wal.WAL, 3), make([]*Replica, 3)
	for i := range 3 {
		keys, err := kv.OpenMemory()
		must(t, err)
		t.Cleanup(func() { keys.Close() })
		c.disks, c.keys = append(c.disks, vfstest.NewFault(vfstest.NewMem())), append(c.keys, keys)
		c.start(i)
	}
	return c
}

// start starts replica i. Replicas differ in shard count and clock.
func (c *cluster) start(i int) {
	c.t.Helper()
	id, disk := c.peers[i].ID, c.disks[i]
	log, err := wal.Open(disk, "wal", wal.Options{FileSize: 4 << 20})
	must(c.t, err)
	cfg := Config{
		ID: 1,
		FS: disk,
		Dir: filepath.Join("data",
			id),
		WAL:    log.Group(1),
		KV:     c.keys[i],
		Shards: 1 + i,
		Logger: zerolog.New(zerolog.NewTestWriter(c.t)).Level(testLevel),
		Limits: c.limits,
		Now:    func() time.Time { return time.Now().Add(time.Duration(i) * time.Hour) },
		Raft: Raft{
			NodeID:    id,
			Bootstrap: c.peers,
			KeepBytes: 1,
			KeepPeers: 1,
			Source:    &node3{&c.source, i},
			Transport: func() (raft.Transport, error) { return c.net.Join(id), nil },
			Timing:    raftgroup.Timing{Heartbeat: time.Second},
		},
	}

	for _, configure := range c.configure {
		configure(i, &cfg)
	}
	g, err := Open(cfg)
	must(c.t, err)
	c.source.mu.Lock()
	defer c.source.mu.Unlock()
	c.wals[i], c.nodes[i] = log, g
}

// testLevel is the replicas' log level. Change it to debug a test.
const testLevel = zerolog.Disabled

// stop closes replica i.
func (c *cluster) stop(i int) {
	c.t.Helper()
	c.source.mu.Lock()
	g := c.nodes[i]
	c.nodes[i] = nil
	c.source.mu.Unlock()
	g.Close()
	must(c.t, c.wals[i].Close())
}

// leader waits until one of the given nodes is ready as leader.
func (c *cluster) leader(among ...int) int {
	c.t.Helper()
	if len(among) == 0 {
		among = []int{0, 1, 2}
	}
	ctx, cancel := context.WithCancel(soon(c.t))
	defer cancel()
	found := make(chan int, len(among))
	for _, i := range among {
		g := c.nodes[i]
		go func() {
			if g.WaitReady(ctx) == nil {
				found <- i
			}
		}()
	}

	select {
	case i := <-found:
		return i
	case <-ctx.Done():
		c.t.Fatal("timed out waiting for a leader")
		return 0
	}
}

// pass transfers leadership to a node and retries if another node wins.
func (c *cluster) pass(to int) {
	c.t.Helper()
	wait.Equal(c.t, fmt.Sprintf("node %d to lead", to), to, func() int {
		lead := c.leader()
		if lead != to {
			_ = c.nodes[lead].Raft().TransferLeadershipTo(soon(c.t), c.peers[to].ID)
		}
		return lead
	})
}

// elect transfers leadership to a replica that lacks segments, until that replica asks
// for fully replicated peers. A transfer can fail because Raft restarts after a
// checkpoint install and cannot vote immediately.
func (c *cluster) elect(i int) {
	c.t.Helper()
	wait.For(c.t, fmt.Sprintf("node %d to be elected", i), func() (elected bool) {
		lead := c.leader((i+1)%3, (i+2)%3)
		c.source.set(func() { elected = c.source.asked[i] })
		if !elected && c.nodes[i].Raft().MayVote() {
			_ = c.nodes[lead].Raft().TransferLeadershipTo(soon(c.t), c.peers[i].ID)
		}
		return elected
	})
}

func (c *cluster) close() {
	for i, g := range c.nodes {
		if g != nil {
			c.stop(i)
		}
	}
}

// waitApplied waits until all nodes reach the first node's applied index.
func (c *cluster) waitApplied(nodes ...int) {
	c.t.Helper()
	want := c.nodes[nodes[0]].Raft().AppliedIndex()
	for _, i := range nodes[1:] {
		wait.AtLeast(c.t, fmt.Sprintf("node %d to apply %d", i, want), want, func() uint64 {
			return c.nodes[i].Raft().AppliedIndex()
		})
	}
}

// sameState waits until the replicas have equal tables, KV state, windows and records.
func (c *cluster) sameState(nodes ...int) {
	c.t.Helper()
	sums := func(i int) (list []Checksum) {
		g := c.nodes[i]
		// a checkpoint just installed lacks its segments
		wait.For(c.t, fmt.Sprintf("node %d to be fully replicated", i), g.FullyReplicated)

		state, err := g.StateChecksum(soon(c.t))
		must(c.t, err)
		list = append(list, state)
		topics := g.Topics()
		slices.SortFunc(topics, func(a, b TopicInfo) int { return slices.Compare(a.ID[:], b.ID[:]) })
		for _, topic := range topics {
			for _, p := range topic.Partitions {
				sum, err := g.Checksum(soon(c.t), p.ID)
				must(c.t, err)
				list = append(list, sum)
			}
		}
		return list
	}

	var want, got string
	defer func() {
		if c.t.Failed() {
			c.t.Logf("replicas:\n%s\n%s", want, got)
		}
	}()

	wait.For(c.t, "equal replicas", func() bool { // the leader may still append entries
		c.waitApplied(nodes...)
		want = fmt.Sprintf("%+v", sums(nodes[0]))
		for _, i := range nodes[1:] {
			got = fmt.Sprintf("%+v", sums(i))
			if got != want {
				return false
			}
		}
		return true
	})
}

// source serves segment fetches between replicas and injects faults.
type source struct {
	c *cluster

	mu      sync.Mutex
	block   bool    // fetches fail
	nowhere bool    // fetches return ErrNotExist
	none    bool    // no peer reports being fully replicated
	asked   [3]bool // nodes that have called FullyReplicated
	cut     int64   // bytes after which a transfer is cut off; 0 means no limit
	from    []int64 // start offsets of the transfers
}

func (s *source) set(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

// node3 is one replica's view of source.
type node3 struct {
	*source
	self int
}

func (n *node3) Segment(_ context.Context, group uint32, id uint64, from int64) (io.ReadCloser, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.block {
		return nil, io.ErrNoProgress
	}
	failure := fs.ErrNotExist
	for i := range n.c.nodes {
		if n.nowhere {
			break
		}
		g := n.c.nodes[(n.self+1+i)%3]
		if g == nil || (n.self+1+i)%3 == n.self || group != 1 {
			continue
		}
		f, size, err := g.OpenSegment("peer", id)
		if err != nil {
			if !errors.Is(err, fs.ErrNotExist) {
				failure = err
			}
			continue
		}

		n.from = append(n.from, from)
		length := size - from
		if n.cut > 0 {
			length = min(length, n.cut)
		}
		return &answer{io.NewSectionReader(f, from, length), f}, nil
	}
	return nil, failure
}

// FullyReplicated returns the peers that have all segments.
func (n *node3) FullyReplicated(context.Context, uint32) (ids []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.asked[n.self] = true
	for i, g := range n.c.nodes {
		if g != nil && i != n.self && g.FullyReplicated() && !n.none {
			ids = append(ids, n.c.peers[i].ID)
		}
	}
	return ids
}

// Progress implements ProgressSource. Without it, a follower that falls behind and is sent a checkpoint would delay the
// leader's compactions for a minute.
func (n *node3) Progress(_ uint32, raftID string) (raftgroup.Progress, bool) {
	if !n.mu.TryLock() { // the method must not block, and is called again in a second
		return raftgroup.Progress{}, false
	}
	defer n.mu.Unlock()

	for i, g := range n.c.nodes {
		if g != nil && n.c.peers[i].ID == raftID {
			return raftgroup.Progress{Applied: g.Raft().DispatchedIndex(), Complete: g.FullyReplicated()}, true
		}
	}
	return raftgroup.Progress{}, false
}

type answer struct {
	io.Reader
	io.Closer
}
