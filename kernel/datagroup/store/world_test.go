package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/fnv"
	"math/rand"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/raftsim"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// world is one deterministic cluster history: real Groups on simulated Raft, network,
// disks and clocks, with clients that reconnect after failures.
//
// It excludes the broker, protocols and sessions. Leadership transfer by a replica with
// missing segments needs a goroutine, so only its outcome is simulated.
type world struct {
	rng     *rand.Rand
	trace   hash.Hash64
	keys    *kv.Store
	keyID   uint32
	net     *raftsim.SimNet
	nodes   []*wnode
	last    bool // final phase: no more faults
	jumps   bool // wall clocks are hours apart
	absence int  // a stopped node restarts with probability 1/absence per turn
	boots   uint64
	err     error

	catalog []catalog.Op // catalog log; see hear
	truth   truth
	clients []client
	seen    wseen
}

// client is a simulated client of one node.
type client interface {
	act()
	leave() // disconnects
	at() *wlife
}

// wseen holds the coverage counters of cluster histories.
type wseen struct {
	crashes, powers, blackouts, sleeps, restored, installs, elections, truncations, transfers  int
	unknown, refused, confirmed, delivered, accepted, late, again, deadLettered, bound, stored int
	rebased, pulled, merges, checkpoints, pairs, turns, moves, reclaimed                       int
}

// wnode is a node with its disk; life is its process.
type wnode struct {
	w    *world
	i    int
	disk *vfstest.MemFS
	life *wlife // nil while the node is down
	// knew is the catalog as of a checkpoint.
	knew *catalog.State
}

// wlife is one process of a node.
type wlife struct {
	*wnode
	fault *vfstest.Fault
	left  *vfstest.MemFS // crash image; set when power is lost
	raft  *raftsim.SimNode
	g     *Replica
	store *checkpoint.Store
	delay bool // the settlement timer is pending
	began time.Duration
	rate  int64 // clock speed in thousandths
	wall  time.Time
	known map[PartitionID]int64 // next offset to observe
	knows *catalog.State        // this node's current catalog
	gone  bool
	// offered is the leadership being transferred to a peer.
	offered raftgroup.Leadership
}

func newWorld(seed int64, keys *kv.Store) *world {
	w := &world{rng: rand.New(rand.NewSource(seed)), trace: fnv.New64a(), keys: keys, keyID: uint32(seed) << 10}
	ids := []string{"a", "b", "c", "d", "e"}[:3+2*(w.rng.Intn(6)/5)]
	w.jumps = w.rng.Intn(8) == 0
	w.absence = []int{12, 12, 12, 60}[w.rng.Intn(4)]
	w.net = raftsim.NewSimNet(w.rng, ids...)
	w.truth.init(w)
	w.net.Seen = w.truth.committed
	for i := range ids {
		w.nodes = append(w.nodes, &wnode{w: w, i: i, disk: vfstest.NewMem(), knew: &catalog.State{}})
	}
	return w
}

func (w *world) note(values ...int) {
	var b [8]byte
	for _, v := range values {
		binary.BigEndian.PutUint64(b[:], uint64(v))
		w.trace.Write(b[:])
	}
}

func (w *world) failf(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("at %v: "+format, append([]any{w.net.Now()}, args...)...)
	}
}

// now returns the process's clock, which has its own drift and skew.
func (n *wlife) now() time.Time {
	return n.wall.Add((n.w.net.Now() - n.began) * time.Duration(n.rate) / 1000)
}

// start starts a node. Power may fail at any disk operation, including during startup.
func (n *wnode) start() {
	w := n.w
	w.boots++
	skew := int64(3 * time.Second)
	if w.jumps {
		skew = int64(5 * time.Hour)
	}
	l := &wlife{wnode: n, fault: vfstest.NewFault(n.disk), began: w.net.Now(), rate: 960 + w.rng.Int63n(81), known: make(map[PartitionID]int64), knows: n.knew,
		wall: time.UnixMilli(1_700_000_000_000).Add(w.net.Now() + time.Duration(w.rng.Int63n(2*skew)-skew))}
	n.life = l
	if !w.last {
		l.arm()
	}
	if w.rng.Intn(6) == 0 { // the disk is full for a while
		l.fault.Add(vfstest.Rule{Op: vfstest.OpWrite, Name: "*.tmp", After: w.rng.Intn(10), Times: 1 + w.rng.Intn(3), Err: vfs.ErrNoSpace})
	}
	if err := l.open(); err != nil {
		if l.left == nil {
			w.failf("node %d: open: %v", n.i, err)
		}
		n.crash()
	}
}

// arm schedules a power loss at a random disk operation in half of the calls.
func (n *wlife) arm() {
	if n.w.rng.Intn(2) == 0 {
		n.fault.Add(vfstest.Rule{After: n.w.rng.Intn(800), Err: errPower, Before: func(vfstest.Op, string) {
			if n.left == nil {
				n.w.seen.powers++
				n.left = n.disk.CrashClone(n.w.rng)
			}
		}})
	}
}

func (n *wlife) open() error {
	w := n.w
	log, err := wal.Open(n.fault, "wal", wal.Options{FileSize: 8 << 10, NoPrecreate: true, Rand: w.rng, Now: n.now})
	if err != nil {
		return err
	}
	cfg := Config{
		ID: w.keyID + uint32(n.i), FS: n.fault, Dir: "p1", WAL: log.Group(1), KV: w.keys, Boot: w.boots,
		Shards: 1 + n.i%3, Logger: zerolog.Nop(), Now: n.now, Limits: Limits{FlushBytes: 4 << 10}, OnDeadLetters: n.publishDeadLetters, AwaitClaims: true,
	}
	cfg.Raft.NodeID, cfg.Raft.Source = fmt.Sprint(n.i), n
	cfg.Raft.Transport = func() (raft.Transport, error) { return nil, errors.New("no transport in the simulation") }
	g, store, meta, err := openState(cfg)
	if err != nil {
		return err
	}
	n.g, n.store = g, store
	g.out.manual = true
	g.disk.writeFailed = nil
	g.kv.Dirty.Most = 1 + w.rng.Intn(6)
	g.prop.delay = func() { n.delay = true }
	g.out.failed, g.fsm.Fail = n.failed, n.failed
	n.raft, err = w.net.Start(n.i, raftsim.SimConfig{
		Log: log.Group(1), Checkpoints: store, Machine: wmachine{n}, Restored: meta, KeepBytes: 1,
		Mono: g.clock.mono, Watch: n.turned, OnLease: g.onLease,
	})
	if err != nil {
		return err
	}
	for _, s := range g.shards {
		s.manual, s.lease = true, n.raft.Lease
	}
	if meta.Index > 0 {
		w.seen.restored++
	}
	g.prop.log, g.snapshots.Raft = n, n
	g.fetcher.SetInstall(n.install)
	return nil
}

// failed handles a fatal group error, which is expected only after a power loss.
func (n *wlife) failed(err error) {
	if n.left == nil {
		n.w.failf("node %d has failed: %v", n.i, err)
	}
}

// turned handles a leadership change synchronously. A new leader with missing segments
// may transfer leadership to a fully replicated peer.
func (n *wlife) turned(l raftgroup.Leadership) {
	n.offered = raftgroup.Leadership{}
	n.w.note(n.i, int(l.Term))
	if l.Leader && !n.g.FullyReplicated() {
		for i, o := range n.w.nodes {
			if o.life != nil && o.life.g.FullyReplicated() && i != n.i && n.w.rng.Intn(2) == 0 {
				n.raft.Transfer(i)
				n.offered = l
				return
			}
		}
		n.g.fetcher.Prioritize()
	}
	n.g.setLeader(l)
}

// keep assumes leadership if the transfer failed.
func (n *wlife) keep() {
	if l := n.offered; l.Leader && !n.raft.Transferring() {
		n.offered = raftgroup.Leadership{}
		if n.raft.Leads() && n.raft.Term() == l.Term {
			n.g.fetcher.Prioritize()
			n.g.setLeader(l)
		}
	}
}

// crash cuts the node's power.
func (n *wnode) crash() {
	l := n.life
	n.w.seen.crashes++
	if l.g != nil {
		n.w.count(l)
	}
	n.w.net.Drop(n.i)
	n.life, l.gone = nil, true
	if l.left == nil {
		l.left = n.disk.CrashClone(n.w.rng)
	}
	n.disk = l.left
	for _, c := range n.w.clients {
		if c.at() == l {
			c.leave()
		}
	}
	n.w.note(-1, n.i)
	if n.w.rng.Intn(2) == 0 {
		n.w.keyID += 8 // start with an empty KV store instead of one that may be ahead of the log
	}
}

func (w *world) count(l *wlife) {
	w.seen.merges += int(l.g.metrics.Merges.Load())
	w.seen.checkpoints += int(l.g.metrics.Checkpoints.Load())
	w.seen.rebased += int(l.g.metrics.Repair.Rebased.Load())
	w.seen.pulled += int(l.g.metrics.Repair.Pulled.Load())
}

// alive reports whether the node is running, after crashing it if it has lost power.
func (n *wnode) alive() bool {
	if n.life != nil && n.life.left != nil {
		n.crash()
	}
	return n.life != nil
}

// serves reports whether the node is ready as leader.
func (n *wnode) serves() bool {
	return n.life != nil && n.life.left == nil && n.life.g.Ready() == nil
}

// step runs one component of the process and reports whether it had work.
func (n *wlife) step(part int) (busy bool) {
	switch part {
	case 0:
		k, err := n.raft.Step(1 + n.w.rng.Intn(8))
		if err != nil && n.left == nil {
			n.w.failf("node %d: step: %v", n.i, err)
		}
		n.w.truth.observe(n)
		return k > 0 || n.raft.Behind() && err == nil
	case 1:
		n.keep()
		return n.raft.Call()
	case 2:
		return n.g.out.step()
	case 3:
		return n.g.deadLetters.step()
	case 4:
		n.flush()
		return false
	default:
		return n.g.shards[part%len(n.g.shards)].step()
	}
}

// wparts is the number of components for step. The last ones are shards.
const wparts = 8

func (n *wlife) flush() {
	_, err := n.g.snapshots.Step()
	if err != nil && n.left == nil && !errors.Is(err, vfs.ErrNoSpace) && n.g.FullyReplicated() && n.g.fetcher != nil {
		n.w.failf("node %d: flush: %v", n.i, err)
	}
}
