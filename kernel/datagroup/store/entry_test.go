package store

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

func newVolatileLog() *log.Log { return log.NewVolatile() }

func TestEntryRoundTrip(t *testing.T) {
	h := entry.Header{Time: 1_700_000_000_000, Boot: 1 << 63, Counter: 5, Term: 9}
	data := h.Append(nil)
	data = appendBatchSection(data, []PartitionID{1, 300}, []byte("batch"))
	data = entry.AppendSettlementSection(data, 7, 300, []byte("settlement"))
	data = entry.AppendTrimSection(data, 300, 1<<40)
	data = entry.AppendCommandSection(data, []byte("command"))
	var r entry.Reader
	must(t, r.Reset(data))

	if r.Header != h {
		t.Fatalf("decoded header %+v differs from the encoded one", r.Header)
	}

	var bodies []string
	for r.Next() {
		if r.Body != nil && !bytes.Equal(data[r.Off:r.Off+len(r.Body)], r.Body) {
			t.Fatalf("body of section kind %d is not at its reported offset %d", r.Kind, r.Off)
		}
		switch r.Kind {
		case entry.SectionBatch:
			if len(r.Targets) != 2 || r.Targets[1] != 300 {
				t.Fatalf("batch targets = %+v, want [1 300]", r.Targets)
			}
		case entry.SectionSettlement:
			if r.Group != 7 || r.Partition != 300 {
				t.Fatalf("settlement section = %+v, want group 7, partition 300", r.Section)
			}
		case entry.SectionTrim:
			if r.Partition != 300 || r.Start != 1<<40 {
				t.Fatalf("trim section = %+v, want partition 300, start 1<<40", r.Section)
			}
		}
		bodies = append(bodies, string(r.Body))
	}

	if r.Err() != nil || len(bodies) != 4 || bodies[3] != "command" {
		t.Fatalf("section bodies = %q, %v, want 4 with the command last", bodies, r.Err())
	}

	for n := range len(data) {
		must := r.Reset(data[:n])
		for r.Next() {
		}
		if must == nil && r.Err() == nil && n < entry.HeaderSize {
			t.Fatalf("entry truncated to %d bytes was decoded, want an error", n)
		}
	}
}

// TestVersions checks that entries and snapshots in an unknown format are rejected.
func TestVersions(t *testing.T) {
	data := entry.Header{}.Append(nil)
	data[0]++
	var r entry.Reader
	if err := r.Reset(data); !errors.Is(err, entry.ErrFormat) {
		t.Fatal(err)
	}
	if _, err := snapshot.Decode([]byte{snapshot.Version + 1, 0, 0, 0}); !errors.Is(err, entry.ErrFormat) {
		t.Fatal(err)
	}
	if err := r.Reset(append(entry.Header{}.Append(nil), 250)); err != nil || r.Next() || !errors.Is(r.Err(), entry.ErrFormat) {
		t.Fatalf("unknown section: Reset = %v, Err = %v, want nil and ErrFormat", err, r.Err())
	}
}

// FuzzApply applies arbitrary entries. The FSM may reject them but must not panic or
// allocate without bound.
func FuzzApply(f *testing.F) {
	h := entry.Header{Time: 5, Boot: 1, Counter: 1, Term: 1}.Append(nil)
	var b record.Builder
	b.SetProducer(1, 1, 0)
	b.Append(numbered(1))
	f.Add(appendBatchSection(h, []PartitionID{1, 2}, b.Bytes()))
	f.Add(entry.AppendCommandSection(h, fsm.CreatePartitionsCommand(topicN(2), []PartitionSpec{{Index: 3}}, 1)))
	f.Add(entry.AppendCommandSection(h, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1)}, 1)))
	f.Add(entry.AppendCommandSection(h, fsm.SetRetentionCommand(topicN(1), PartitionSpec{}.Retention, 1)))
	f.Add(entry.AppendCommandSection(h, fsm.DropTopicCommand(topicN(1), 1)))
	f.Add(entry.AppendCommandSection(h, fsm.DropShareGroupCommand(1, 1)))
	f.Add(entry.AppendCommandSection(h, fsm.SetOwnerCommand(1, true)))
	f.Add(entry.AppendCommandSection(entry.AppendTrimSection(h, 1, 1), fsm.FlushCommand()))
	f.Add(entry.AppendSettlementSection(h, 1, 1, []byte{1, 1, 0, 1, 0, 0, 0, 0, 0}))
	f.Add(appendBatchSection(entry.AppendQoS2Section(h, &kernel.IdempotencyKey{Session: "s", PacketID: 1}),
		[]PartitionID{1}, b.Bytes()))
	f.Add(appendBatchSection(entry.AppendIDSection(h, kernel.NewDedupID([]byte("a"))), []PartitionID{1}, b.Bytes()))
	f.Add(entry.AppendCommandSection(h, fsm.SetRetentionCommand(topicN(1), kernel.Retention{Dedup: time.Second, Bytes: 1}, 1)))
	f.Fuzz(func(t *testing.T, data []byte) {
		s := newStepped(t)
		s.topic(t, 2)
		s.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1), FromStart: true}, 1))
		s.log.entries = append(s.log.entries, fakeEntry{data: data})
		s.commit(len(s.log.entries)-1, 1)
	})
}

func FuzzState(f *testing.F) {
	s := newStepped(f)
	s.topic(f, 2)
	s.command(f, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1), FromStart: true}, 1))
	state := codec.AppendBytes([]byte{snapshot.Version}, s.fsm.Snapshot().AppendTo(nil))
	manifest := log.Manifest{Partitions: []log.PartitionMeta{{ID: 1}, {ID: 2}}}
	state = codec.AppendBytes(state, manifest.Append(nil))
	f.Add(append(state, 0))
	f.Add(append(state, 1, 1, 1, 7, 1, 0, 0, 0, 0, 0, 0))
	s.fsm.DedupIDs.Seen(1, kernel.NewDedupID([]byte("a")), 1)
	noted := codec.AppendBytes(nil, s.fsm.Snapshot().AppendTo(nil))
	f.Add(append(codec.AppendBytes(noted, manifest.Append(nil)), 0))
	f.Fuzz(func(t *testing.T, data []byte) {
		sv, err := snapshot.Decode(data)
		if err != nil {
			return
		}
		g := newReplica(Config{Shards: 1, Boot: 1})
		g.fsm.SetLog(newVolatileLog())
		for _, p := range sv.Manifest.Partitions {
			if _, err := g.fsm.Log().Create(p.ID, p.Start); err != nil {
				return
			}
		}

		if g.fsm.Load(sv) == nil {
			for g.shards[0].step() {
			}
		}
	})
}

func appendBatchSection(dst []byte, targets []PartitionID, batch []byte) []byte {
	return append(entry.AppendBatchPrefix(dst, targets, len(batch)), batch...)
}
