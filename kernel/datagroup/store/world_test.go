package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/fnv"
	"math/rand"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/raftsim"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// world is one deterministic cluster history: real Replicas on simulated Raft, network,
// disks and clocks, with clients that reconnect after failures.
//
// It excludes the broker, protocols and sessions. Leadership transfer by a replica with
// missing segments needs a goroutine, so only its outcome is simulated.
type world struct {
	packs bool // some records are large enough to be packed

	rng       *rand.Rand
	trace     hash.Hash64
	net       *raftsim.SimNet // of the first data group; the others share its time and links
	nodes     []*worldNode
	data      []*worldDataGroup
	faultless bool // during the set-up, and while it converges
	jumps     bool // wall clocks are hours apart, and step both ways
	distant   bool // small entries overlap
	absence   int  // a stopped node restarts with probability 1/absence per turn
	boots     uint64
	err       error

	catalog []catalog.Op // catalog log; see hear
	splits  worldSplits
	disks   *worldDisks // nil in a history without storage faults
	truth   truth
	clients []client
	seen    worldCoverage
}

// client is a simulated client of one node.
type client interface {
	act()
	leave() // disconnects
	at() *worldReplica
}

// worldCoverage holds the coverage counters of cluster histories.
type worldCoverage struct {
	joined int // batches that flushes have joined

	crashes, powers, blackouts, sleeps, restored, installs, elections, truncations, transfers  int
	unknown, refused, confirmed, delivered, accepted, late, again, deadLettered, bound, stored int
	rebased, pulled, merges, checkpoints, pairs, turns, moves, reclaimed                       int
	splits, missed, interrupted, repeated, fenced, halves, divided, withdrawn                  int
}

// worldNode is a node with its disk.
type worldNode struct {
	w       *world
	i       int
	disk    *vfstest.MemFS
	keys    *worldKeyStore
	process *worldProcess // nil while the node is down
	// knew is the catalog as of a checkpoint.
	knew *catalog.State
}

// worldProcess is one process of a node.
type worldProcess struct {
	*worldNode
	fault    *vfstest.Fault
	fs       vfs.FS         // fault, perhaps with hard links
	left     *vfstest.MemFS // crash image; set when power is lost
	wal      *wal.WAL
	replicas []*worldReplica // in the order of their opening
	began    time.Duration
	asleep   time.Duration // it is paused until this time
	rate     int64         // clock speed in thousandths
	wall     time.Time
	step     time.Duration  // added to the wall clock since the start
	knows    *catalog.State // this node's current catalog
	gone     bool
}

// worldReplica is a replica during one process of its node.
type worldReplica struct {
	*worldProcess
	data  *worldDataGroup
	raft  *raftsim.SimNode
	g     *Replica
	store *checkpoint.Store
	delay bool                  // the settlement timer is pending
	known map[PartitionID]int64 // next offset to observe
	// offered is the leadership being transferred to a peer.
	offered raftgroup.Leadership
	// view is what the data group owned when this replica began to serve in viewTerm.
	view      *worldOwned
	viewTerm  uint64
	splitting *worldSplitAttempt // may be nil
}

// worldLogFile is the size of the files of a write-ahead log.
const worldLogFile = 8 << 10

// maxWorldNodes is the size of the largest simulated cluster.
const maxWorldNodes = 5

func newWorld(seed int64, keys []*worldKeyStore) *world {
	w := &world{rng: rand.New(rand.NewSource(seed)), trace: fnv.New64a(), packs: seed%8 == 7}
	ids := []string{"a", "b", "c", "d", "e"}[:3+2*(w.rng.Intn(6)/5)]
	w.jumps = w.rng.Intn(8) == 0
	w.absence = []int{12, 12, 12, 60}[w.rng.Intn(4)]
	w.net = raftsim.NewSimNet(w.rng, ids...)
	w.truth.init(w)
	for i := range ids {
		w.nodes = append(w.nodes, &worldNode{w: w, i: i, disk: vfstest.NewMem(), keys: keys[i], knew: &catalog.State{}})
	}
	w.splits.lastID = uint32(seed)*maxWorldGroups + 1 // deleted keys of earlier histories would slow the stores down
	first := w.addData(w.splits.lastID, w.net)
	first.ready = true
	first.owned[0] = &worldOwned{keys: [worldKeys][]byte{{0, 0}, {1, 0}, {2, 0}, {3, 0}}}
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
func (n *worldProcess) now() time.Time {
	return n.wall.Add((n.w.net.Now() - n.began) * time.Duration(n.rate) / 1000)
}

func (n *worldProcess) clockStep() time.Duration { return n.step }

// start starts a node. Power may fail at any disk operation, including during startup.
func (n *worldNode) start() {
	w := n.w
	if !w.disks.mayStart(n) {
		return
	}

	n.keys.isFull.Store(false) // a node that starts on a full disk keeps its keys in memory

	skew := int64(3 * time.Second)
	if w.jumps {
		skew = int64(5 * time.Hour)
	}
	l := &worldProcess{
		worldNode: n,
		fault:     vfstest.NewFault(n.disk),
		began:     w.net.Now(),
		rate:      960 + w.rng.Int63n(81),
		knows:     n.knew,
		wall:      time.UnixMilli(1_700_000_000_000).Add(w.net.Now() + time.Duration(w.rng.Int63n(2*skew)-skew)),
	}

	l.fs = l.fault
	if n.i%2 == 0 {
		l.fs = linkingFS{l.fault, l}
	}
	n.process = l
	if !w.faultless {
		l.arm()
	}
	if w.rng.Intn(6) == 0 { // the disk is full for a while
		l.fault.Add(vfstest.Rule{
			Op:    vfstest.OpWrite,
			Name:  "*.tmp",
			After: w.rng.Intn(10),
			Times: 1 + w.rng.Intn(3),
			Err:   vfs.ErrNoSpace,
		})
	}

	if err := l.open(); err != nil {
		if l.left == nil && !l.stopsFor(err) {
			w.failf("node %d: open: %v", n.i, err)
		}
		n.crash()
	}
}

// arm schedules a power loss at a random disk operation in half of the calls.
func (n *worldProcess) arm() {
	if n.w.rng.Intn(2) == 0 {
		n.losePowerAfter(n.w.rng.Intn(800 * len(n.w.data)))
	}
}

// losePowerAfter schedules a power loss after a number of disk operations.
func (n *worldProcess) losePowerAfter(operations int) {
	n.fault.Add(vfstest.Rule{
		After: operations,
		Err:   errPower,
		Before: func(vfstest.Op, string) {
			if n.left == nil {
				n.w.seen.powers++
				n.left = n.disk.CrashClone(n.w.rng)
			}
		},
	})
}

// open opens the log and the replica of the first data group. The others follow; see openSplitOff.
func (n *worldProcess) open() (err error) {
	opts := wal.Options{FileSize: worldLogFile, NoPrecreate: true, Rand: n.w.rng, Now: n.now}
	if n.w.disks != nil { // reads must reach the disk
		opts.TailCacheBytes = 1 << 10
		opts.OnFailure = func(err error) { n.stopsFor(err) }
	}

	n.wal, err = wal.Open(n.fs, "wal", opts)
	if err != nil {
		return err
	}
	return n.openReplica(n.w.data[0])
}

func (n *worldProcess) openReplica(d *worldDataGroup) error {
	l := &worldReplica{worldProcess: n, data: d, known: make(map[PartitionID]int64)}
	if err := l.open(); err != nil {
		return err
	}
	n.replicas = append(n.replicas, l)
	return nil
}

// replica returns the node's open replica of a data group, or nil.
func (n *worldNode) replica(d *worldDataGroup) *worldReplica {
	if n.process == nil {
		return nil
	}
	if i := slices.IndexFunc(n.process.replicas, func(l *worldReplica) bool { return l.data == d }); i >= 0 {
		return n.process.replicas[i]
	}
	return nil
}

func (n *worldReplica) open() error {
	w := n.w
	w.boots++
	entries := n.wal.Group(n.data.id)
	cfg := Config{
		ID:            n.data.id,
		FS:            n.fs,
		Dir:           n.data.dir,
		WAL:           entries,
		KV:            n.keys.Store,
		Boot:          w.boots,
		CreateReplica: n.createReplica,
		Shards:        1 + n.i%3,
		Logger:        zerolog.Nop(),
		Now:           n.now,
		ClockStep:     n.clockStep,
		Limits:        Limits{FlushBytes: 4 << 10},
		OnDeadLetters: n.publishDeadLetters,
		AwaitClaims:   true,
	}

	if w.packs { // the nodes differ in their codecs, which must not make their files differ
		cfg.Packer = pack.New([]pack.Effort{pack.LZ4, pack.Zstd}[n.i%2], func() bool { return true })
	}
	if w.disks != nil {
		cfg.Cache = log.NewCache(1 << 10)
	}
	cfg.Raft.NodeID, cfg.Raft.Source = w.net.Servers()[n.i].ID, n
	cfg.Raft.Transport = func() (raft.Transport, error) { return nil, errors.New("no transport in the simulation") }
	g, store, meta, err := openState(cfg)
	if err != nil {
		return err
	}
	n.g, n.store = g, store
	store.SetCheck(n.checkReceived)
	g.out.manual = true
	g.disk.writeFailed = nil
	g.kv.Pause = n.keys.awaitSpace
	g.kv.Dirty.Most = 1 + w.rng.Intn(6)
	g.prop.delay = func() { n.delay = true }
	g.prop.packsInline = true
	g.out.failed, g.fsm.Fail = n.failed, n.failed
	n.raft, err = n.data.net.Start(n.i, raftsim.SimConfig{
		Log:         entries,
		Checkpoints: store,
		OnSend:      g.beginSending,
		Machine:     worldMachine{n},
		Restored:    meta,
		KeepBytes:   1,
		Mono:        g.clock.mono,
		Watch:       n.turned,
		OnLease:     g.onLease,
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

	n.checkLoaded(meta.Index)
	return nil
}

// failed handles a fatal group error, which is expected only after a power loss.
func (n *worldReplica) failed(err error) {
	if n.left == nil && !n.stopsFor(err) {
		n.w.failf("node %d has failed: %v", n.i, err)
	}
}

// turned handles a leadership change synchronously. A new leader with missing segments
// may transfer leadership to a fully replicated peer.
func (n *worldReplica) turned(l raftgroup.Leadership) {
	n.offered = raftgroup.Leadership{}
	n.w.note(n.i, int(l.Term))
	if l.Leader && n.data.origin != nil && l.Term <= n.data.origin.term {
		n.w.failf("data group %d has a leader in term %d, but was split off in term %d", n.data.id, l.Term, n.data.origin.term)
	}
	if l.Leader && !n.g.FullyReplicated() {
		for i, o := range n.w.nodes {
			if peer := o.replica(n.data); peer != nil && peer.g.FullyReplicated() && i != n.i && n.w.rng.Intn(2) == 0 {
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
func (n *worldReplica) keep() {
	if l := n.offered; l.Leader && !n.raft.Transferring() {
		n.offered = raftgroup.Leadership{}
		if n.raft.Leads() && n.raft.Term() == l.Term {
			n.g.fetcher.Prioritize()
			n.g.setLeader(l)
		}
	}
}

// crash cuts the node's power.
func (n *worldNode) crash() {
	p := n.process
	n.w.seen.crashes++
	for _, l := range p.replicas {
		n.w.count(l)
		l.data.terms[n.i] = l.raft.Term()
	}

	for _, d := range n.w.data {
		d.net.Drop(n.i)
	}
	n.process, p.gone = nil, true
	if p.left == nil {
		p.left = n.disk.CrashClone(n.w.rng)
	}
	n.disk = p.left
	for _, c := range n.w.clients {
		if l := c.at(); l != nil && l.worldProcess == p {
			c.leave()
		}
	}
	n.w.note(-1, n.i)
}

func (w *world) count(l *worldReplica) {
	w.seen.joined += int(l.g.metrics.JoinedBatches.Load())
	w.seen.merges += int(l.g.metrics.Merges.Load())
	w.seen.checkpoints += int(l.g.metrics.Checkpoints.Load())
	w.seen.rebased += int(l.g.metrics.Repair.Rebased.Load())
	w.seen.pulled += int(l.g.metrics.Repair.Pulled.Load())
}

// alive reports whether the node is running, after crashing it if it has lost power.
func (n *worldNode) alive() bool {
	if n.process != nil && n.process.left != nil {
		n.crash()
	}
	return n.process != nil
}

// runs reports whether the node is alive and not paused.
func (n *worldNode) runs() bool { return n.alive() && n.w.net.Now() >= n.process.asleep }

// sleep pauses the process.
func (n *worldProcess) sleep(d time.Duration) {
	n.asleep = n.w.net.Now() + d
	for _, l := range n.replicas {
		l.raft.Sleep(d)
	}
}

// serves reports whether the replica is ready as leader. It may be called on nil.
func (n *worldReplica) serves() bool {
	return n != nil && !n.gone && n.left == nil && n.g.Ready() == nil && n.finishSplit()
}

// step runs one component of the process and reports whether it had work.
func (n *worldReplica) step(part int) (busy bool) {
	switch part {
	case 0:
		k, err := n.raft.Step(1 + n.w.rng.Intn(8))
		if err != nil && n.left == nil && !n.stopsFor(err) {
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
	case 5:
		n.serves() // finishes a split in the catalog
		return n.splitting != nil && n.stepSplit()
	default:
		return n.g.shards[part%len(n.g.shards)].step()
	}
}

// worldReplicaParts is the number of components for step. The last ones are shards.
const worldReplicaParts = 9

func (n *worldReplica) flush() {
	_, err := n.g.snapshots.Step()
	if err != nil && n.left == nil && !errors.Is(err, vfs.ErrNoSpace) && n.g.FullyReplicated() && !n.w.disks.excusesFlush(err) {
		n.w.failf("node %d: flush: %v", n.i, err)
	}
}
