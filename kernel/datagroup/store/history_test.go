package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/fnv"
	"math/rand"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/raftgroup/raftsim"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// history is one deterministic, single-threaded run of a real Replica on a simulated log
// and disk. The node loses power at random, also during disk operations, and restarts
// from the crash image.
type history struct {
	rng   *rand.Rand
	trace hash.Hash64
	now   time.Time
	keys  *kv.Store
	keyID uint32 // KV prefix of the current boot
	boot  uint64

	disk *vfstest.MemFS
	left *vfstest.MemFS // crash image; set when power is lost
	wal  *wal.WAL
	log  *raftsim.Sim
	g    *Replica
	sets []*TargetSet
	life int

	record *recording // nil unless entries are recorded

	model        model
	churn        *churn
	qos2Requests *qos2Sim
	seen         seen
	subs         []*subscriber
	delay        bool // the settlement timer is pending

	deadLetterPart, limited PartitionID
	last                    bool            // final phase: no more faults
	deadLettered            map[uint64]bool // records whose dead letters were confirmed
	err                     error
}

var errPower = errors.New("power lost")

// simLog wraps the simulated log and adds proposals to the trace.
type simLog struct {
	*raftsim.Sim
	h *history
}

func (l simLog) Propose(data []byte, failed func(error)) {
	l.h.note(len(data))
	l.h.trace.Write(data)
	l.Sim.Propose(data, failed)
}

func newHistory(seed int64, keys *kv.Store) *history {
	h := &history{
		rng:          rand.New(rand.NewSource(seed)),
		trace:        fnv.New64a(),
		keys:         keys,
		disk:         vfstest.NewMem(),
		deadLettered: make(map[uint64]bool),
		now:          time.UnixMilli(1_700_000_000_000),
		keyID:        uint32(seed) << 8,
	}

	h.model.init(h)
	h.churn = newChurn(h)
	h.qos2Requests = newQoS2Sim(h)
	return h
}

// note adds numbers to the trace.
func (h *history) note(values ...int) {
	var b [8]byte
	for _, v := range values {
		binary.BigEndian.PutUint64(b[:], uint64(v))
		h.trace.Write(b[:])
	}
}

func (h *history) failf(format string, args ...any) {
	if h.err == nil {
		h.err = fmt.Errorf("boot %d: "+format, append([]any{h.life}, args...)...)
	}
}

// run runs the history and returns the first violation.
func (h *history) run() error {
	lives := 2 + h.rng.Intn(3)
	for h.life = 1; h.life <= lives && h.err == nil; h.life++ {
		if !h.start(h.life < lives) {
			h.crash()
			continue
		}

		h.check()
		ops := 20 + h.rng.Intn(100)
		for i := 0; i < ops && h.left == nil && h.err == nil; i++ {
			h.act()
		}
		if h.life < lives {
			h.crash()
		}
	}

	if h.err == nil {
		h.settleDown()
	}
	return h.err
}

// start opens the node. If armed is set, power may fail at any disk operation, including
// during startup.
func (h *history) start(armed bool) bool {
	h.boot++
	h.left, h.delay = nil, false
	disk := vfstest.NewFault(h.disk)
	if armed && h.rng.Intn(3) > 0 {
		disk.Add(vfstest.Rule{
			After: h.rng.Intn(400),
			Err:   errPower,
			Before: func(vfstest.Op, string) {
				if h.left == nil {
					h.left = h.disk.CrashClone(h.rng)
				}
			},
		})
	}

	if h.rng.Intn(3) == 0 { // the disk is full for a while
		disk.Add(vfstest.Rule{
			Op:    vfstest.OpWrite,
			Name:  []string{"*.seg.tmp", "*.tmp"}[h.rng.Intn(2)],
			After: h.rng.Intn(10),
			Times: 1 + h.rng.Intn(3),
			Err:   vfs.ErrNoSpace,
		})
	}

	if err := h.open(disk); err != nil {
		if h.left == nil {
			h.failf("open: %v", err)
		}
		h.seen.inOpen++
		return false
	}
	return h.quiet() && h.prepare()
}

func (h *history) open(disk vfs.FS) error {
	clock := func() time.Time { return h.now }
	log, err := wal.Open(disk, "wal", wal.Options{
		FileSize:    8 << 10,
		NoPrecreate: true,
		Rand:        h.rng,
		Now:         clock,
	})

	if err != nil {
		return err
	}
	h.wal = log
	cfg := Config{
		ID:     h.keyID,
		FS:     disk,
		Dir:    "p1",
		WAL:    log.Group(1),
		KV:     h.keys,
		Boot:   h.boot,
		Shards: 2,
		Logger: zerolog.Nop(),
		Now:    clock,
		Limits: Limits{FlushBytes: 3 << 10},
	}

	g, _, meta, err := openState(cfg)
	if err != nil {
		return err
	}
	for _, s := range g.shards {
		s.manual = true
	}
	g.disk.writeFailed = nil // keep accepting publishes while flushes fail, to reach more states
	g.kv.Dirty.Most = 1 + h.rng.Intn(6)
	g.deadLetters.onDeadLetters = h.onDeadLetters
	g.prop.delay = func() { h.delay = true }
	h.g = g
	if h.log, err = raftsim.NewSim(log.Group(1), h.replica(), meta, 1<<10); err != nil {
		return err
	}
	g.prop.log, g.snapshots.Raft = simLog{h.log, h}, simLog{h.log, h}
	if meta.Index > 0 {
		h.seen.restored++
	}
	if _, err := h.log.Step(); err != nil { // replay the log
		return err
	}
	g.onLead(h.log.Term())
	return nil
}

// step runs one component of the node and reports whether it had work.
func (h *history) step(part int) bool {
	switch part {
	case 0:
		defer h.powerIn(&h.seen.inLog)()
		n, err := h.log.Step()
		if err != nil && h.left == nil {
			h.failf("step: %v", err)
		}
		h.model.observe()
		return n > 0
	case 1, 2:
		return h.g.shards[part-1].step()
	case 3:
		return h.g.out.step()
	default:
		defer h.powerIn(&h.seen.inFlush)()
		_, err := h.g.snapshots.Step()
		switch {
		case h.left != nil:
		case errors.Is(err, vfs.ErrNoSpace):
			if h.record != nil {
				h.record.abandoned = true
			}
			h.seen.full++
		case err != nil:
			h.failf("flush: %v", err)
		}
		return false
	}
}

// powerIn returns a function that increments n if power was lost since the call to
// powerIn.
func (h *history) powerIn(n *int) func() {
	before := h.left
	return func() {
		if before == nil && h.left != nil {
			*n++
		}
	}
}

// seen holds coverage counters, which show whether the histories still reach the
// intended cases.
type seen struct {
	inOpen, inLog, inFlush     int // power losses by phase
	restored                   int // starts from a checkpoint
	full                       int // flushes that hit a full disk
	checkpoints                uint64
	merges                     uint64
	delivered, settled         uint64
	deadLettered               int // dead letters confirmed
	idempotent, bound, orphans int
	repeats, beside            int // publishes repeated after, and before, the first one completed
}

func (s *seen) add(o seen) {
	s.inOpen += o.inOpen
	s.inLog += o.inLog
	s.inFlush += o.inFlush
	s.restored += o.restored
	s.full += o.full
	s.checkpoints += o.checkpoints
	s.merges += o.merges
	s.delivered += o.delivered
	s.settled += o.settled
	s.deadLettered += o.deadLettered
	s.idempotent += o.idempotent
	s.bound += o.bound
	s.orphans += o.orphans
	s.repeats += o.repeats
	s.beside += o.beside
}

func (h *history) count() {
	h.seen.checkpoints += h.g.metrics.Checkpoints.Load()
	h.seen.merges += h.g.metrics.Merges.Load()
	h.seen.delivered += h.g.metrics.Delivered.Load()
	h.seen.settled += h.g.metrics.Settled.Load()
}

// quiet runs all components until they are idle. It returns false after a power loss or
// a violation.
func (h *history) quiet() bool {
	for busy := true; busy && h.left == nil && h.err == nil; {
		busy = false
		for part := range 4 {
			busy = h.step(part) || busy
		}
		busy = h.g.deadLetters.step() || busy
		if !busy && h.delay {
			h.delay, busy = false, true
			h.g.prop.settleTimeout()
		}
	}
	if h.record != nil && h.left == nil && h.err == nil {
		h.record.look(h)
	}
	return h.left == nil && h.err == nil
}

// do proposes a command and steps the node until it completes.
func (h *history) do(body []byte) (fsm.CommandResult, bool) {
	ch, err := h.g.prop.command(body)
	if err != nil {
		h.failf("command: %v", err)
		return fsm.CommandResult{}, false
	}

	for h.left == nil && h.err == nil {
		select {
		case res := <-ch:
			if res.Err != nil {
				h.failf("command: %v", res.Err)
			}
			return res, true
		default:
			h.step(0)
			h.step(3)
		}
	}
	return fsm.CommandResult{}, false
}

// simTopics describes the topics of a history.
var simTopics = []struct {
	parts     int
	retention kernel.Retention
	groups    int
}{
	{1, kernel.RetainDay, 1},
	{2, kernel.RetainUsed, 2},
	{1, kernel.Retention{Age: 2 * time.Second}, 1},
	{1, kernel.RetainDay, 1}, // with limits and dead letters, see simLimits
}

// prepare creates the topics and groups, as the broker does after every start.
func (h *history) prepare() bool {
	if !h.digTomb() || !h.qos2Requests.prepare() {
		return false
	}
	h.model.parts, h.model.groups = nil, nil
	for i, st := range simTopics {
		specs := make([]PartitionSpec, st.parts)
		for k := range specs {
			specs[k] = PartitionSpec{Index: int32(k), Retention: st.retention}
		}
		res, ok := h.do(fsm.CreatePartitionsCommand(topicN(byte(i+1)), specs, 1))
		if !ok {
			return false
		}
		for _, id := range res.IDs {
			h.model.parts = append(h.model.parts, PartitionID(id))
		}
		for k := range st.groups {
			spec := ShareGroupSpec{
				Address:   kernel.ShareGroupAddress{Tenant: "/", Group: fmt.Sprint(k), Topic: fmt.Sprint(i)},
				Topic:     topicN(byte(i + 1)),
				Owner:     k == 0,
				FromStart: true,
			}

			if i == simLimited {
				h.limited = h.model.parts[len(h.model.parts)-1]
				spec.Limits = simLimits()
			}

			command := fsm.CreateShareGroupCommand(spec, 1)
			res, ok := h.do(command)
			if !ok {
				return false
			}
			h.model.addGroup(ShareGroupID(res.IDs[0]), k == 0).dying = i == simLimited
		}
	}

	p := h.model.parts
	h.sets = []*TargetSet{
		h.g.Targets(p[0]), h.g.Targets(p[1]), h.g.Targets(p[2]), h.g.Targets(p[3]), h.g.Targets(p[4]),
		h.g.Targets(p[0], p[1]), h.g.Targets(p...),
	}

	h.subs = nil
	return h.quiet()
}

// act performs one random action.
func (h *history) act() {
	h.now = h.now.Add(time.Duration(h.rng.Intn(20)) * time.Millisecond)
	switch n := h.rng.Intn(100); {
	case n < 18:
		h.model.publish()
	case n < 21:
		h.model.publishBatch()
	case n < 48:
		h.step(h.rng.Intn(5))
	case n < 53:
		h.quiet()
	case n < 57:
		if h.delay {
			h.delay = false
			h.g.prop.settleTimeout()
		}
	case n < 62:
		h.subscribe()
	case n < 64:
		h.now = h.now.Add(time.Second)
		h.g.tick()
	case n < 66:
		h.model.put()
	case n < 68:
		h.g.prop.command(fsm.FlushCommand()) //nolint:errcheck // the model allows either outcome
	case n < 69:
		h.model.dropTopic()
	case n < 70:
		h.model.purge()
	case n < 73:
		h.churn.act()
	case n < 76:
		if ids := snapshot.ChooseMerge(h.g.fsm.Log().Segments(), nil, int64(1+h.rng.Intn(8))<<10, 1<<40); len(ids) > 0 {
			h.g.prop.command(fsm.MergeCommand(ids)) //nolint:errcheck // the model allows either outcome
		}
	case n < 85:
		h.qos2Requests.act()
	default:
		if len(h.subs) > 0 {
			h.subs[h.rng.Intn(len(h.subs))].act()
		}
	}
}

// crash cuts the power and replaces the disk with its crash image.
func (h *history) crash() {
	if h.left == nil {
		h.left = h.disk.CrashClone(h.rng)
	}
	if h.g != nil {
		h.count()
		h.g.out.step() // queued confirms may already have reached clients
		h.model.remember()
		h.churn.resolve()
	}

	h.model.crash()
	h.qos2Requests.crash()
	h.disk = h.left
	h.g = nil
	h.subs = nil
	h.note(-1, h.life)
}

// settleDown consumes the remaining records and checks that none is missing.
func (h *history) settleDown() {
	h.last = true
	h.quiet()
	for _, s := range h.subs {
		s.leave()
	}
	for i := range h.model.groups {
		s := h.subscribeTo(i, kernel.ConsumerOptions{})
		if s == nil {
			return
		}
		s.m.Credit(1 << 20)
	}

	h.qos2Requests.settleDown()
	for range 4 {
		h.quiet()
		h.g.tick() // retries failed dead letters
	}

	h.quiet()
	for _, s := range h.subs {
		for s.group.dying && len(s.held) > 0 { // a last attempt is delivered alone
			s.acceptAll()
			h.quiet()
			h.g.tick()
			h.quiet()
		}
	}

	h.check()
	h.model.nothingLeft()
	for _, s := range h.subs {
		s.acceptAll()
	}
	h.quiet()

	h.check()
	h.model.allSettled()
	h.qos2Requests.nothingLeft()
	h.count()
}
