package log

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// keyed is a record of the compaction model. An empty value is a tombstone.
type keyed struct {
	offset     int64
	key, value string
}

func readKeyed(t *testing.T, p *Partition) (out []keyed) {
	t.Helper()
	for c := p.Cursor(); ; {
		v, err := c.Next()
		if err != nil {
			t.Fatal(err)
		}
		if v == nil {
			return out
		}

		if v.Timestamp != v.Offset {
			t.Fatalf("timestamp at offset %d = %d, want it unchanged", v.Offset, v.Timestamp)
		}
		out = append(out, keyed{v.Offset, string(v.Key), string(v.Value)})
	}
}

// lastValues returns the state that a reader of the records builds.
func lastValues(records []keyed) map[string]string {
	state := make(map[string]string)
	for _, r := range records {
		state[r.key] = r.value
		if r.value == "" {
			delete(state, r.key)
		}
	}
	return state
}

// compactionReplica applies commands to a log. It may delay its plans and restart from its
// last checkpoint.
type compactionReplica struct {
	*fixture
	checkpoint  *Manifest
	pending     []*Plan
	segmentsDue int               // for an index file
	files       map[uint64]uint64 // checksums of all segments ever written, by ID
}

// compactionCommand is applied at a log index and may begin a plan.
type compactionCommand func(l *Log, index uint64) *Plan

func newCompactionReplica(t *testing.T, w *wal, segmentsDue int) *compactionReplica {
	r := &compactionReplica{
		fixture:    open(t, vfstest.NewMem(), w, 0, &Manifest{}),
		checkpoint: &Manifest{},
		files:      make(map[uint64]uint64),
	}
	r.log.compactionKeys = 6
	r.segmentsDue = segmentsDue
	return r
}

func (r *compactionReplica) apply(c compactionCommand, index uint64) {
	r.log.indexes.segmentsDue = r.segmentsDue
	if err := r.log.IndexRuns(); err != nil {
		r.t.Fatal(err)
	}
	if plan := c(r.log, index); plan != nil {
		r.pending = append(r.pending, plan)
	}
}

// finish writes and installs the oldest n pending plans.
func (r *compactionReplica) finish(n int) {
	for _, plan := range r.pending[:n] {
		if err := errors.Join(plan.Write(), r.log.Install(plan)); err != nil {
			r.t.Fatal(err)
		}
		if plan.seg != nil {
			r.files[plan.index] = plan.seg.meta.Checksum
		}
		if m, err := plan.Manifest(); err == nil {
			if r.checkpoint, _, err = DecodeManifest(m.Append(nil)); err != nil {
				r.t.Fatal(err)
			}
		}

		plan.Release()
		if err := r.log.Sweep(r.checkpoint); err != nil {
			r.t.Fatal(err)
		}
	}
	r.pending = r.pending[n:]
}

// crash simulates a power loss and replays the commands after the last checkpoint.
func (r *compactionReplica) crash(rng *rand.Rand, commands []compactionCommand) {
	r.fixture, r.pending = open(r.t, r.fs.(*vfstest.MemFS).CrashClone(rng), r.wal, 0, r.checkpoint), nil
	r.log.compactionKeys = 6
	for i := r.checkpoint.Index; i < uint64(len(commands)); i++ {
		r.apply(commands[i], i+1)
	}
}

// compactionModel drives a leader and a lagging, crashing follower. Partitions 1 and 2 are
// compacted, and 3 is not.
type compactionModel struct {
	t                *testing.T
	rng              *rand.Rand
	leader, follower *compactionReplica
	commands         []compactionCommand
	written          [4][]keyed
	protected        [4]int64 // no step's limit was above it
	now              int64
}

func (m *compactionModel) run(data []byte, c compactionCommand) {
	m.commands = append(m.commands, c)
	index := m.leader.wal.append(data)
	m.leader.apply(c, index)
	m.leader.finish(len(m.leader.pending))
	m.follower.apply(c, index)
	switch m.rng.Intn(20) {
	case 0:
		m.follower.crash(m.rng, m.commands)
	case 1, 2, 3:
		m.follower.finish(m.rng.Intn(len(m.follower.pending) + 1))
	}
}

func (m *compactionModel) publish(id uint64) {
	var b record.Builder
	for range 1 + m.rng.Intn(5) {
		offset := int64(len(m.written[id]))
		r := record.Record{Key: fmt.Append(nil, m.rng.Intn(12)), Timestamp: offset}
		if m.rng.Intn(4) > 0 {
			r.Value = fmt.Append(nil, "v", offset)
		}
		b.Append(&r)
		m.written[id] = append(m.written[id], keyed{offset, string(r.Key), string(r.Value)})
	}

	data := append([]byte("entry:"), stamped(b.Finish(nil))...)
	m.run(data, func(l *Log, index uint64) *Plan { link(l, index, data, l.Partition(id)); return nil })
}

// compact runs the partition's next step and reports whether one was due.
func (m *compactionModel) compact(id uint64, limit int64, ratio float64) bool {
	due, ok := m.leader.log.Partition(id).NextCompaction(CompactionPolicy{
		Limit:        limit,
		DirtyRatio:   ratio,
		Overdue:      -1,
		Now:          m.now,
		TombstoneAge: 20,
		StepBytes:    int64(m.rng.Intn(1500)),
	})
	if ok {
		m.protected[id] = max(m.protected[id], min(limit, int64(len(m.written[id]))))
		m.run(nil, func(l *Log, index uint64) *Plan { return l.Compact(index, due.CompactionStep) })
	}
	return ok
}

func (m *compactionModel) merge() {
	var ids []uint64
	for _, s := range m.leader.log.Segments() {
		if s.Runs > 0 {
			ids = append(ids, s.ID)
		}
	}
	if len(ids) > 0 {
		ids = ids[m.rng.Intn(len(ids)):]
		ids = ids[:min(len(ids), 1+m.rng.Intn(3))]
		m.run(nil, func(l *Log, index uint64) *Plan { return l.Merge(index, ids...) })
	}
}

func (m *compactionModel) check() {
	for _, r := range []*compactionReplica{m.leader, m.follower} {
		if m.now%4 == 0 {
			checkCounters(m.t, r.log)
		}
		for id := uint64(1); id <= 3; id++ {
			p := r.log.Partition(id)
			got, all := readKeyed(m.t, p), m.written[id]
			if want := lastValues(all[p.Start():]); !maps.Equal(lastValues(got), want) {
				m.t.Fatalf("partition %d after %d commands: last values = %v, want %v",
					id, len(m.commands), lastValues(got), want)
			}

			want := all[max(p.Start(), m.protected[id]):]
			if len(got) < len(want) || !slices.Equal(got[len(got)-len(want):], want) {
				m.t.Fatalf("partition %d: records = %v, want all from offset %d on", id, got, m.protected[id])
			}
		}
	}
}

// TestCompactionModel checks that readers always get the last value of each key, that
// records at or above the limit stay, that replicas write identical files whatever their
// timing and crashes, and that only live values remain in the end.
func TestCompactionModel(t *testing.T) {
	for seed := range int64(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWAL()
			m := &compactionModel{
				t:        t,
				rng:      rand.New(rand.NewSource(seed)),
				leader:   newCompactionReplica(t, w, 5),
				follower: newCompactionReplica(t, w, 1+int(seed%3)),
				now:      1000,
			}

			m.run(nil, func(l *Log, _ uint64) *Plan {
				for id := range uint64(3) {
					if _, err := l.Create(id+1, 0); err != nil {
						t.Fatal(err)
					}
				}
				return nil
			})

			for range 250 {
				id := uint64(1 + m.rng.Intn(2))
				end := int64(len(m.written[id]))
				switch n := m.rng.Intn(40); {
				case n < 20:
					m.publish(uint64(1 + m.rng.Intn(3)))
				case n < 25:
					m.run(nil, (*Log).BeginFlush)
				case n < 27:
					m.merge()
				case n < 28:
					id := uint64(2 + m.rng.Intn(2))
					start := m.rng.Int63n(int64(len(m.written[id])) + 1)
					m.run(nil, func(l *Log, _ uint64) *Plan { l.Partition(id).Trim(start); return nil })
				default:
					m.compact(id, end-m.rng.Int63n(30), m.rng.Float64()/2)
				}

				m.now++
				if m.now%3 == 0 {
					m.check()
				}
			}

			m.run(nil, (*Log).BeginFlush)
			for id := uint64(1); id <= 2; id++ {
				for range 2 {
					for steps := 0; m.compact(id, math.MaxInt64, 0); steps++ {
						if steps > 5000 {
							t.Fatal("compaction does not finish")
						}
					}
					m.now += 20
				}

				p := m.leader.log.Partition(id)
				got := readKeyed(t, p)
				if n := len(got); n > 0 && got[n-1].offset == p.End()-1 && got[n-1].value == "" {
					got = got[:n-1] // the last record stays, even as an expired tombstone
				}
				if len(got) != len(lastValues(got)) {
					t.Errorf("partition %d after full compaction: got %v, want one record per live key", id, got)
				}
				if tail, err := p.Read(max(p.End()-1, p.Start()), 1, nil); p.Start() < p.End() && (err != nil || len(tail) == 0) {
					t.Errorf("read at the last offset = %d bytes, %v; want a batch that takes consumers to the end",
						len(tail), err)
				}
			}

			m.follower.finish(len(m.follower.pending))
			m.check()
			if !maps.Equal(m.leader.files, m.follower.files) {
				t.Errorf("segment checksums of the follower = %v, want the leader's %v", m.follower.files, m.leader.files)
			}
		})
	}
}

// A tombstone stays for TombstoneAge after its first compaction, and compaction does not
// copy the records of other partitions.
func TestCompactionKeepsTombstonesAndOtherPartitions(t *testing.T) {
	f := newFixture(t, 0)
	p, other := f.create(1), f.create(2)
	var b record.Builder
	b.Append(&record.Record{Key: []byte("k"), Value: []byte("v")})
	b.Append(&record.Record{Key: []byte("k"), Timestamp: 1})
	b.Append(&record.Record{Value: []byte("no key"), Timestamp: 2})
	f.publish(b.Bytes(), p, other)
	f.publish(batch(string(bytes.Repeat([]byte("x"), 10000)), 1, 0), other)
	f.flush()
	for _, c := range []struct {
		now  int64
		due  bool
		want string
	}{
		{1000, true, "[{1 k } {2  no key}]"},
		{1099, false, "[{1 k } {2  no key}]"},
		{1100, true, "[{2  no key}]"},
		{9999, false, "[{2  no key}]"},
	} {
		due, ok := p.NextCompaction(CompactionPolicy{
			Limit:        math.MaxInt64,
			DirtyRatio:   0.5,
			Overdue:      -1,
			Now:          c.now,
			TombstoneAge: 100,
		})
		if ok {
			plan := f.log.Compact(f.wal.append(nil), due.CompactionStep)
			if err := errors.Join(plan.Write(), f.log.Install(plan)); err != nil || plan.seg.meta.Size > 1000 {
				t.Fatalf("compaction = %v with a file of %+v, want a small file", err, plan.seg)
			}
			plan.Release()
		}
		if got := fmt.Sprint(readKeyed(t, p)); ok != c.due || got != c.want {
			t.Errorf("at %d: due = %v, records = %s; want %v, %s", c.now, ok, got, c.due, c.want)
		}
	}

	if got := len(scan(t, other, 0)); got != 4 {
		t.Errorf("the other partition has %d records, want 4", got)
	}
}

// An expired tombstone stays while it is the last record, without causing further steps, and
// goes in the pass that follows the next append.
func TestCompactionKeepsLastRecord(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	publish := func(keys ...string) {
		var b record.Builder
		for i, key := range keys {
			b.Append(&record.Record{Key: []byte(key), Timestamp: p.End() + int64(i)})
		}
		f.publish(b.Bytes(), p)
		f.flush()
	}

	compact := func(now int64, want string) {
		t.Helper()
		for steps := 0; ; steps++ {
			due, ok := p.NextCompaction(CompactionPolicy{
				Limit:        math.MaxInt64,
				Overdue:      -1,
				Now:          now,
				TombstoneAge: 100,
				StepBytes:    1 << 20,
			})

			if !ok {
				break
			}
			if steps == 3 {
				t.Fatalf("at %d: compaction does not finish", now)
			}

			plan := f.log.Compact(f.wal.append(nil), due.CompactionStep)
			if err := errors.Join(plan.Write(), f.log.Install(plan)); err != nil {
				t.Fatal(err)
			}
			plan.Release()
		}
		if got := fmt.Sprint(readKeyed(t, p)); got != want {
			t.Errorf("at %d: records = %s, want %s", now, got, want)
		}
	}

	publish("a", "b")
	compact(1000, "[{0 a } {1 b }]")
	compact(1100, "[{1 b }]")
	publish("c")
	compact(1101, "[{2 c }]")
}

// Another partition keeps all segments alive, so their superseded runs stay on disk.
func TestSupersededRunsDoNotGrowTheManifest(t *testing.T) {
	f := newFixture(t, 0)
	compacted, other := f.create(1), f.create(2)
	const rounds = 100
	for i := range rounds {
		var b record.Builder
		b.Append(&record.Record{Key: []byte("k"), Value: fmt.Append(nil, i), Timestamp: int64(i)})
		f.publish(b.Bytes(), compacted, other)
		f.flush()

		due, ok := compacted.NextCompaction(CompactionPolicy{Limit: math.MaxInt64, Overdue: -1, StepBytes: 1 << 20})
		if !ok {
			t.Fatalf("round %d: no compaction is due", i)
		}

		plan := f.log.Compact(f.wal.append(nil), due.CompactionStep)
		if err := errors.Join(plan.Write(), f.log.Install(plan), f.log.IndexRuns()); err != nil {
			t.Fatal(err)
		}
		plan.Release()
	}

	m := f.flush()
	if len(m.Segments) <= rounds || len(m.Superseded) != 1 {
		t.Errorf("the manifest has %d segments and the superseded ranges %v, want over %d and one range",
			len(m.Segments), m.Superseded, rounds)
	}

	f.log.Close()
	f = open(t, f.fs, f.wal, 0, m)
	if got, want := fmt.Sprint(readKeyed(t, f.log.Partition(1))), "[{99 k 99}]"; got != want {
		t.Errorf("the compacted partition after a restart = %s, want %s", got, want)
	}
	if got := len(scan(t, f.log.Partition(2), 0)); got != rounds {
		t.Errorf("the other partition has %d records, want %d", got, rounds)
	}

	f.log.Drop(1)
	if m := f.flush(); len(m.Superseded) > 0 {
		t.Errorf("superseded ranges after the partition was dropped = %v, want none", m.Superseded)
	}
}

func TestSupersededRangesSpareLiveRuns(t *testing.T) {
	var runs []run
	for i, id := range []uint64{30, 10, 12, 14, 16, 18} {
		r := run{seg: &segmentFile{meta: SegmentMeta{ID: id}}}
		r.Base, r.End = int64(i), int64(i+1)
		runs = append(runs, r)
	}

	earlier := supersededRanges{{1, 0, 9}, {1, 19, 29}}
	got := earlier.after(40, &CompactionStep{Partition: 1, First: 2, End: 4}, runs)
	if want := "[{1 0 9} {1 11 15} {1 19 29}]"; fmt.Sprint(got) != want {
		t.Errorf("ranges after the runs in the segments 12 and 14 were rewritten = %v, want %s", got, want)
	}
}
