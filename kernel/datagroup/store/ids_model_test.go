package store

import (
	"bytes"
	"math/rand"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// idModel is a reference model of one partition's deduplication state.
type idModel struct {
	keep   int64 // deduplication window in ms
	list   []dedup.TimedID
	stored int64
}

const modelIDs = 20 // maximum IDs per partition

func (m *idModel) publish(id kernel.DedupID, now int64) {
	for _, n := range m.list {
		if n.Id == id && now-n.Time <= m.keep && m.keep > 0 {
			return
		}
	}
	m.stored++
	if m.keep > 0 {
		m.list = append(m.list, dedup.TimedID{Id: id, Time: now})
		m.list = m.list[max(0, len(m.list)-modelIDs):]
	}
}

// replica is an FSM to which the test applies entries directly.
type replica struct{ *Replica }

func newModelReplica() replica {
	g := newReplica(Config{Shards: 1, Boot: 1})
	g.fsm.SetLog(newVolatileLog())
	g.fsm.DedupIDs.MaxPerPartition = modelIDs
	return replica{g}
}

func (r replica) apply(index uint64, data []byte) {
	r.fsm.Apply([]raftgroup.Entry{{Index: index, Term: 1, Data: data}})
	for r.shards[0].step() || r.out.step() {
	}
}

// restored returns a new replica restored from a snapshot of r.
func (r replica) restored(t *testing.T) replica {
	t.Helper()
	other := newModelReplica()

	var manifest log.Manifest
	for id := PartitionID(1); r.partition(id) != nil; id++ {
		end := r.partition(id).Log.End()
		manifest.Partitions = append(manifest.Partitions, log.PartitionMeta{ID: uint64(id), Start: end, End: end})
		_, err := other.fsm.Log().Create(uint64(id), end)
		must(t, err)
	}

	state := codec.AppendBytes(nil, r.fsm.Snapshot().AppendTo(nil))
	sv, err := snapshot.Decode(append(codec.AppendBytes(state, manifest.Append(nil)), 0))
	must(t, err)
	must(t, other.fsm.Load(sv))
	return other
}

// idHistory applies random entries to two replicas and the model.
type idHistory struct {
	rng    *rand.Rand
	a, b   replica
	models []*idModel // indexed by partition ID - 1
	index  uint64
	clock  int64 // may step backwards
	latest int64
}

func (h *idHistory) entry(sections []byte) {
	h.index++
	h.latest = max(h.latest, h.clock)
	data := append(entry.Header{Time: h.clock, Boot: 9, Counter: h.index, Term: 1}.Append(nil), sections...)
	h.a.apply(h.index, data)
	h.b.apply(h.index, data)
}

// publish applies an entry of several messages with IDs drawn from a small set.
func (h *idHistory) publish() {
	h.clock += int64(h.rng.Intn(150)) - 40
	now := max(h.latest, h.clock)
	var sections []byte
	for range 1 + h.rng.Intn(4) {
		id := kernel.NewDedupID([]byte{byte(h.rng.Intn(30))})
		var targets []PartitionID
		for i, m := range h.models {
			if h.rng.Intn(2) == 0 {
				targets = append(targets, PartitionID(i+1))
				m.publish(id, now)
			}
		}

		var b record.Builder
		b.Append(numbered(1))
		sections = appendBatchSection(entry.AppendIDSection(sections, id), targets, b.Bytes())
	}
	h.entry(sections)
}

// shorten shrinks a partition's deduplication window. Windows never grow here, because
// the time at which expired IDs are evicted is unspecified.
func (h *idHistory) shorten() {
	i := h.rng.Intn(len(h.models))
	m := h.models[i]
	m.keep -= h.rng.Int63n(m.keep/4 + 2)
	r := kernel.Retention{Dedup: time.Duration(m.keep) * time.Millisecond}
	m.keep = max(m.keep, 0)
	if m.keep == 0 {
		r.Dedup = -1
	}
	h.entry(entry.AppendCommandSection(nil, fsm.SetRetentionCommand(topicN(byte(i+1)), r, h.index)))
}

func (h *idHistory) check(t *testing.T) {
	t.Helper()
	for i, m := range h.models {
		for _, g := range []replica{h.a, h.b} {
			if end := g.partition(PartitionID(i + 1)).Log.End(); end != m.stored {
				t.Fatalf("partition %d has %d messages, want %d", i+1, end, m.stored)
			}
		}
	}
	if !bytes.Equal(h.a.fsm.Snapshot().AppendTo(nil), h.b.fsm.Snapshot().AppendTo(nil)) {
		t.Fatal("encoded states of the two replicas differ")
	}
}

// TestDedupModel compares the FSM with a model under shrinking windows, backward clock
// steps and repeated IDs. A second replica, occasionally restored from a snapshot, must
// encode to the same bytes.
func TestDedupModel(t *testing.T) {
	seeds := int64(100)
	if testing.Short() {
		seeds = 20
	}
	for seed := range seeds {
		h := &idHistory{rng: rand.New(rand.NewSource(seed)), a: newModelReplica(), b: newModelReplica(), clock: 1_700_000_000_000}
		for i := range 3 {
			window := time.Duration(1+h.rng.Intn(4000)) * time.Millisecond
			spec := PartitionSpec{Retention: kernel.Retention{Dedup: window}}
			h.entry(entry.AppendCommandSection(nil, fsm.CreatePartitionsCommand(topicN(byte(i+1)), []PartitionSpec{spec}, 1)))
			h.models = append(h.models, &idModel{keep: window.Milliseconds()})
		}

		for range 500 {
			switch h.rng.Intn(40) {
			case 0:
				h.shorten()
			case 1:
				h.b = h.a.restored(t)
			case 2:
				h.clock += h.rng.Int63n(2000)
				h.entry(entry.AppendCommandSection(nil, fsm.BarrierCommand()))
			default:
				h.publish()
			}
			h.check(t)
		}

		if n := h.a.metrics.Duplicates.Load(); n < 20 {
			t.Fatalf("history had %d duplicates, want at least 20", n)
		}
	}
}
