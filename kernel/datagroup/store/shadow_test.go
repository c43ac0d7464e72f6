package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand"
	"slices"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// recording holds a history's committed entries and state digests at some indexes.
type recording struct {
	entries []raftgroup.Entry
	digests map[uint64]digest
	rng     *rand.Rand
	err     error

	// abandoned is set once a flush has hit a full disk. The history's node has no other replica, so it abandons that
	// flush, and its next one may join batches that the followers keep apart.
	abandoned bool
}

// digest hashes a replica's state at one index.
type digest struct {
	tables, windows, keys, records uint64

	// batches covers the stored bytes. A flush joins batches, and each replica completes it in its own time, so only
	// replicas without a pending flush must agree.
	batches uint64
}

// recorder records the entries an FSM applies and checks that replayed entries match.
type recorder struct {
	raftgroup.Machine
	record *recording
}

func (r recorder) Apply(entries []raftgroup.Entry) {
	known := r.record
	for _, e := range entries {
		i, found := slices.BinarySearchFunc(known.entries, e.Index, func(k raftgroup.Entry, index uint64) int {
			return int(k.Index) - int(index)
		})
		switch {
		case !found && i == len(known.entries):
			known.entries = append(known.entries, raftgroup.Entry{Index: e.Index, Term: e.Term, Data: bytes.Clone(e.Data)})
		case !found || known.entries[i].Term != e.Term || !bytes.Equal(known.entries[i].Data, e.Data):
			known.err = fmt.Errorf("entry %d differs on replay", e.Index)
		}
	}
	r.Machine.Apply(entries)
}

// replica returns the history's FSM, wrapped in a recorder if recording is enabled.
func (h *history) replica() raftgroup.Machine {
	if h.record == nil {
		return h.g.fsm
	}
	return recorder{h.g.fsm, h.record}
}

// look occasionally records a digest of the idle node.
func (r *recording) look(h *history) {
	if len(r.entries) == 0 || r.rng.Intn(3) > 0 {
		return
	}
	d, err := digestOf(h.g)
	if h.left != nil { // power was lost
		return
	}
	r.err = errors.Join(r.err, err)
	if h.g.fsm.Index() < r.entries[len(r.entries)-1].Index {
		d.keys = 0 // KV state may be ahead of the FSM after a restart
	}
	if r.abandoned || h.g.snapshots.Queued() > 0 {
		d.batches = 0
	}
	r.digests[h.g.fsm.Index()] = d
}

func digestOf(g *Replica) (d digest, err error) {
	var all [][]snapshot.Window
	for _, s := range g.shards {
		all = append(all, s.durable())
	}
	d.tables = xxhash.Sum64(g.fsm.Snapshot().AppendTo(nil))
	d.windows = xxhash.Sum64(snapshot.AppendWindows(nil, all))
	d.keys = g.kv.Sum()
	records, batches := xxhash.New(), xxhash.New()

	for _, id := range g.partitionIDs() {
		p := g.partition(id).Log
		_, _ = fmt.Fprintln(records, id, p.Start(), p.End())
		for at, end := p.Start(), p.End(); at < end; {
			b, err := p.Read(at, 1, nil)
			if err != nil {
				return d, fmt.Errorf("partition %d at %d: %w", id, at, err)
			}
			if len(b) == 0 {
				break
			}

			_, _ = batches.Write(b)
			if err := digestRecords(records, b, at); err != nil {
				return d, fmt.Errorf("partition %d at %d: %w", id, at, err)
			}
			at = int64(binary.BigEndian.Uint64(b)) + int64(binary.BigEndian.Uint32(b[23:])) + 1
		}
	}

	d.records = records.Sum64()
	d.batches = batches.Sum64()
	return d, nil
}

// digestRecords adds a batch to sum in a form that a flush does not change. A batch that may be joined counts as its
// records from the offset start on.
func digestRecords(sum *xxhash.Digest, batch []byte, start int64) error {
	if record.Attributes(batch)&record.AttrBrokerEncoded == 0 {
		_, err := sum.Write(batch)
		return err
	}

	var it record.Iter
	if err := it.Reset(batch, nil); err != nil {
		return err
	}

	for it.SkipTo(start); it.Next(); {
		var one kernel.BatchWriter
		one.Append(it.View())
		_, _ = fmt.Fprintln(sum, record.Attributes(batch), record.ProducerID(batch))
		_, _ = sum.Write(one.Bytes(0))
	}
	return it.Err()
}

// shadow is a follower that replays a recorded history with its own shard count, clock
// and scheduling. At random it restarts, or installs a peer's checkpoint and fetches the
// segments in pieces.
type shadow struct {
	t      *testing.T
	rng    *rand.Rand
	record *recording
	keys   *kv.Store
	id     uint32
	shards int
	peer   *shadow // source of checkpoints; may be nil
	disk   *vfstest.MemFS
	wal    *wal.WAL
	store  *checkpoint.Store
	g      *Replica
	terms  map[uint64]uint64
	base   uint64 // index before the first log entry
	ahead  uint64 // highest index the KV state may include
	next   int    // position in record.entries
	pulls  int
	full   int // flushes that hit a full disk
	sent   int // checkpoints installed from the peer
}

func (s *shadow) open() {
	s.t.Helper()
	now := func() time.Time { return time.UnixMilli(int64(s.rng.Intn(1 << 40))) }
	disk := vfstest.NewFault(s.disk)
	if s.rng.Intn(2) == 0 { // only this replica's disk fills up
		disk.Add(vfstest.Rule{
			Op:    vfstest.OpWrite,
			Name:  "*.seg.tmp",
			After: s.rng.Intn(6),
			Times: 1 + s.rng.Intn(3),
			Err:   vfs.ErrNoSpace,
		})
	}

	log, err := wal.Open(disk, "wal", wal.Options{FileSize: 16 << 10, NoPrecreate: true, Rand: s.rng, Now: now})
	must(s.t, err)
	s.wal = log
	cfg := Config{
		ID:     s.id,
		FS:     disk,
		Dir:    "p1",
		WAL:    log.Group(1),
		KV:     s.keys,
		Boot:   1 << 40,
		Shards: s.shards,
		Logger: zerolog.Nop(),
		Now:    now,
		Limits: Limits{FlushBytes: 3 << 10},
	}

	cfg.Raft.Transport = func() (raft.Transport, error) { return nil, nil } // marks the group as replicated
	if s.peer != nil {
		cfg.Raft.Source = s
	}
	g, store, meta, err := openState(cfg)
	must(s.t, err)

	for _, sh := range g.shards {
		sh.manual = true
	}
	g.prop.log, g.snapshots.Raft = s, s
	g.deadLetters.onDeadLetters = func(*DeadLetterBatch) { s.t.Error("follower published dead letters") }
	s.g = g
	s.store = store
	s.base = meta.Index
	s.next, _ = slices.BinarySearchFunc(s.record.entries, meta.Index+1, func(e raftgroup.Entry, index uint64) int {
		return int(e.Index) - int(index)
	})
}

// apply applies the next entries.
func (s *shadow) apply(n int) {
	group := s.wal.Group(1)
	list := s.record.entries[s.next:min(s.next+n, len(s.record.entries))]
	for _, e := range list {
		last, err := group.LastIndex()
		must(s.t, err)
		for i := max(last, s.base) + 1; i < e.Index; i++ {
			must(s.t, group.StoreLog(&raft.Log{Index: i, Term: e.Term, Type: raft.LogNoop}))
		}
		if e.Index > last {
			must(s.t, group.StoreLog(&raft.Log{Index: e.Index, Term: e.Term, Type: raft.LogCommand, Data: e.Data}))
		}
		s.terms[e.Index] = e.Term
	}

	s.next += len(list)
	s.g.fsm.Apply(slices.Clone(list))
	s.ahead = max(s.ahead, s.g.fsm.Index())
}

// quiet lets the shards and KV state catch up with the FSM.
func (s *shadow) quiet() {
	for busy := true; busy; {
		busy = s.g.out.step()
		for _, sh := range s.g.shards {
			busy = sh.step() || busy
		}
	}
}

func (s *shadow) flush() {
	if _, err := s.g.snapshots.Step(); errors.Is(err, vfs.ErrNoSpace) {
		s.full++
	} else if err != nil && !errors.Is(err, log.ErrMissing) {
		s.t.Fatal(err)
	}
}

// act performs one random action.
func (s *shadow) act() {
	switch n := s.rng.Intn(100); {
	case n < 30:
		s.apply(1 + s.rng.Intn(4))
	case n < 45:
		s.g.shards[s.rng.Intn(len(s.g.shards))].step()
	case n < 55:
		s.g.out.step()
	case n < 65:
		s.flush()
	case n < 75 && s.peer != nil:
		_ = s.g.fetcher.Step(context.Background()) // transfers are interrupted on purpose
	case n < 76:
		s.restart()
	case n < 81 && s.peer != nil:
		s.restore()
	case n < 90:
		s.check()
	}
}

// check compares the state with the recorded digest at this index, if there is one.
func (s *shadow) check() {
	want, ok := s.record.digests[s.g.fsm.Index()]
	if !ok || !s.g.FullyReplicated() {
		return
	}
	s.quiet()
	got, err := digestOf(s.g)
	must(s.t, err)

	if s.g.snapshots.Queued() > 0 {
		want.batches, got.batches = 0, 0
	} else if want.batches == 0 { // the followers must still agree with each other
		want.batches = got.batches
		s.record.digests[s.g.fsm.Index()] = want
	}
	if want.keys == 0 || s.g.fsm.Index() < s.ahead {
		want.keys, got.keys = 0, 0
	}

	if got != want {
		s.t.Fatalf("index %d with %d shards: digest = %x, want %x", s.g.fsm.Index(), s.shards, got, want)
	}
}

func (s *shadow) restart() {
	if s.g.sent.Any() {
		return // a restart could delete segments the other replica still needs
	}
	must(s.t, errors.Join(s.g.fsm.Log().Close(), s.wal.Close()))
	s.open()
}

// restore installs the peer's newest checkpoint if it is ahead of this replica.
func (s *shadow) restore() {
	list := s.peer.store.List()
	if len(list) == 0 || list[0].Index <= s.g.fsm.Index() {
		return
	}
	defer s.peer.g.beginSending("peer", list[0].Index)(true)
	meta, r, err := s.peer.store.Export(list[0].ID())
	must(s.t, err)
	w, err := s.store.Create(checkpoint.Meta{Index: meta.Index, Term: meta.Term})
	must(s.t, err)
	payload, err := io.ReadAll(r)
	must(s.t, errors.Join(err, r.Close()))
	_, err = w.Write(payload)
	must(s.t, errors.Join(err, w.Commit()))
	s.quiet()
	must(s.t, s.withCompleter(func() error { return s.g.fsm.Restore(meta, bytes.NewReader(payload)) }))
	group := s.wal.Group(1)
	first, err := group.FirstIndex()
	must(s.t, err)
	last, err := group.LastIndex()
	must(s.t, err)
	if last > 0 {
		must(s.t, group.DeleteRange(first, last))
	}
	s.next, _ = slices.BinarySearchFunc(s.record.entries, meta.Index+1, func(e raftgroup.Entry, index uint64) int {
		return int(e.Index) - int(index)
	})
	s.base, s.ahead = meta.Index, s.peer.ahead
	s.sent++
}

// withCompleter steps the completer until fn returns.
func (s *shadow) withCompleter(fn func() error) error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	for {
		select {
		case err := <-done:
			return err
		case <-s.g.out.box.wake:
			for s.g.out.step() {
			}
		}
	}
}

// Segment reads a segment from the peer and truncates it at random.
func (s *shadow) Segment(_ context.Context, _ uint32, id uint64, from int64) (io.ReadCloser, error) {
	f, size, err := s.peer.g.OpenSegment("peer", id)
	if err != nil {
		return nil, err
	}
	s.pulls++
	length := size - from
	if s.rng.Intn(2) == 0 {
		length = s.rng.Int63n(length + 1)
	}
	return &answer{io.NewSectionReader(f, from, length), f}, nil
}

// Propose implements replicator. It always fails on a follower.
func (s *shadow) Propose(_ []byte, failed func(error)) { failed(raftgroup.ErrNotApplied) }

// Candidacy implements replicator.
func (s *shadow) Candidacy() uint64 { return 0 }

// CheckpointMeta implements replicator.
func (s *shadow) CheckpointMeta(index uint64) (checkpoint.Meta, error) {
	return checkpoint.Meta{Index: index, Term: s.terms[index]}, nil
}

// TruncatePrefix implements replicator.
func (s *shadow) TruncatePrefix(index uint64) error {
	group := s.wal.Group(1)
	first, err := group.FirstIndex()
	if err != nil || first == 0 || index <= first {
		return err
	}
	return group.DeleteRange(first, index-1)
}

// finish applies the remaining entries and completes all flushes and fetches.
func (s *shadow) finish() {
	s.apply(len(s.record.entries))
	for s.quiet(); ; s.quiet() {
		before := s.g.metrics.Checkpoints.Load() + s.g.metrics.Merges.Load()
		err := s.g.fetcher.Step(context.Background())
		if errors.Is(err, fs.ErrNotExist) {
			s.t.Fatalf("peer no longer has a required segment: %v", err)
		}

		s.flush()
		if s.g.snapshots.Queued() == 0 && s.g.FullyReplicated() &&
			before == s.g.metrics.Checkpoints.Load()+s.g.metrics.Merges.Load() {
			return
		}
	}
}

// segments lists the segments with live records.
func (s *shadow) segments() (list []string) {
	for _, st := range s.g.fsm.Log().Segments() {
		if st.Runs > 0 {
			list = append(list, fmt.Sprintf("%x %d %x", st.ID, st.Size, st.Checksum))
		}
	}
	return list
}

// TestReplicasAreEqual checks that replicas reach the same state at each index and the
// same segment files, despite different shard counts, clocks, restarts and checkpoint
// installs.
func TestReplicasAreEqual(t *testing.T) {
	slow.Skip(t)
	keys, err := kv.OpenMemory()
	must(t, err)
	defer keys.Close()

	n, first := setting("TEST_HISTORIES", 30), setting("TEST_SEED", 1)
	var sent, pulls, digests int
	var merges uint64
	var full int
	covered := func() bool {
		return n < 30 || sent >= int(n)/8 && pulls >= int(n) && digests >= 3*int(n) && merges > 0 && full >= int(n)/4
	}

	// Any change to the histories redistributes the rare events, so more seeds run if needed.
	for seed := first; seed < first+n || !covered() && seed < first+3*n; seed++ {
		h := newHistory(seed, keys)
		h.record = &recording{digests: make(map[uint64]digest), rng: rand.New(rand.NewSource(seed))}
		if err := errors.Join(h.run(), h.record.err); err != nil {
			t.Fatalf("TEST_SEED=%d TEST_HISTORIES=1: %v", seed, err)
		}
		a := newShadow(t, h, seed, 1, nil)
		b := newShadow(t, h, seed, 3, a)
		for a.next < len(h.record.entries) || b.next < len(h.record.entries) {
			for range 1 + b.rng.Intn(60) { // lets the replicas drift apart
				a.act()
			}
			for range 1 + b.rng.Intn(40) {
				b.act()
			}
		}

		a.finish()
		b.finish()
		a.check()
		b.check()

		one, two := a.segments(), b.segments()
		if !slices.Equal(one, two) {
			t.Fatalf("TEST_SEED=%d: replicas have different segments: %v and %v", seed, one, two)
		}

		full += a.full + b.full
		sent = sent + b.sent
		pulls = pulls + b.pulls
		digests = digests + len(h.record.digests)
		merges = merges + b.g.metrics.Merges.Load()
		for _, s := range []*shadow{a, b} {
			must(t, errors.Join(s.g.fsm.Log().Close(), s.wal.Close()))
		}
	}

	t.Logf("%d checkpoints sent, %d fetches, %d digests, %d compactions, %d flushes on a full disk",
		sent, pulls, digests, merges, full)
	if !covered() {
		t.Error("coverage counters are below their minimums")
	}
}

func newShadow(t *testing.T, h *history, seed int64, shards int, peer *shadow) *shadow {
	s := &shadow{
		t:      t,
		rng:    rand.New(rand.NewSource(seed<<8 + int64(shards))),
		record: h.record,
		keys:   h.keys,
		id:     h.keyID + 1 + uint32(shards),
		shards: shards,
		peer:   peer,
		disk:   vfstest.NewMem(),
		terms:  make(map[uint64]uint64),
	}
	s.open()
	return s
}
