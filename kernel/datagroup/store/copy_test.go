package store

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// wideGap is a gap that no loop over its offsets would cross.
const wideGap = 1 << 40

// compactedBatch returns a batch that spans from the first of the offsets to last, and has records only at the offsets.
// The number of a record is its offset.
func compactedBatch(t *testing.T, last int64, offsets ...int64) []byte {
	t.Helper()
	var b record.Builder
	for _, offset := range slices.Compact(append(slices.Clone(offsets), last)) {
		var single record.Builder
		single.Append(numbered(uint64(offset)))

		var it record.Iter
		must(t, it.Reset(single.Bytes(), nil))
		it.Next()
		b.AppendView(it.View(), int32(offset-offsets[0]))
	}
	batch := b.Bytes()
	record.Stamp(batch, offsets[0], 0)

	var filter record.Filter
	batch, _, err := filter.Apply(batch, 0, func(v *record.View) bool { return slices.Contains(offsets, v.Offset) })
	must(t, err)
	return batch
}

// copyRange copies a range with one batch for each list of offsets. The number of a record is its offset.
func copyRange(t *testing.T, g *Replica, id PartitionID, c Copy, batches ...[]int64) CopyPosition {
	t.Helper()
	for _, offsets := range batches {
		c.Batches = append(c.Batches, compactedBatch(t, offsets[len(offsets)-1], offsets...)...)
	}

	p := openPartition(t, g, id)
	must(t, g.Copy(soon(t), g.leading.Load(), p, &c))
	return g.CopyPosition(p)
}

func TestCopyKeepsItsOffsetsAcrossACheckpoint(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes, n.keep = 2<<10, 1
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.Retention{})

	copyRange(t, g, parts[0], Copy{To: wideGap, Start: wideGap, Epoch: -1})
	second := Copy{From: wideGap, To: 3 * wideGap, Start: wideGap, Epoch: 4}
	want := CopyPosition{Start: wideGap, End: 3 * wideGap, Copied: 3 * wideGap, Epoch: 4}
	for range 2 { // a repeat has no effect
		if got := copyRange(t, g, parts[0], second, []int64{wideGap + 5, wideGap + 6}, []int64{2 * wideGap}); got != want {
			t.Fatalf("the position: got %+v, want %+v", got, want)
		}
	}
	wait.Equal(t, "the ready records", 3, func() int64 { return g.Stats(id).Ready })

	filler, _ := limitedQueue(t, g, 2, nil)
	for due := g.Metrics().Checkpoints.Load() + 2; g.Metrics().Checkpoints.Load() < due; {
		publish(t, g, g.Targets(filler), 0, 10)
		waitForFlushes(t, g)
	}
	n.close(g)
	g = n.open()
	defer n.close(g)

	if got := g.CopyPosition(openPartition(t, g, parts[0])); got != want {
		t.Fatalf("the position after a restart: got %+v, want %+v", got, want)
	}
	wait.Equal(t, "the ready records after a restart", 3, func() int64 { return g.Stats(id).Ready })

	c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	defer c.Leave()
	var got []uint64
	for range 4 {
		got = append(got, take(t, c, 5)...)
	}

	if want := []uint64{wideGap + 5, wideGap + 6, 2 * wideGap}; !slices.Equal(got, want) {
		t.Errorf("the delivered records: got %v, want %v", got, want)
	}

	publish(t, g, g.Targets(parts[0]), 0, 1)
	if got := copyRange(t, g, parts[0], Copy{From: 3*wideGap + 1, To: 4 * wideGap}); got.End != 3*wideGap+1 ||
		got.Copied != 3*wideGap {
		t.Errorf("a copy after a client's record: got %+v, want no effect", got)
	}
}

func TestGapsOfACopyDoNotExpireAsRecords(t *testing.T) {
	var elapsed atomic.Int64
	n := newNode(t, vfstest.NewMem(), "data")
	n.now = func() time.Time { return time.Unix(1_700_000_000, elapsed.Load()) }
	g := n.open()
	defer n.close(g)
	part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) { l.MessageTTL = time.Minute }))

	copyRange(t, g, part, Copy{To: wideGap + 1}, []int64{0, 1 << 20, 1 << 30}, []int64{wideGap})
	elapsed.Store(int64(2 * time.Minute))
	c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	defer c.Leave()
	if got := take(t, c, 1); len(got) > 0 {
		t.Errorf("the delivered records: got %v, want none", got)
	}

	wait.Equal(t, "the ready records", 0, func() int64 { return g.Stats(id).Ready })
	if got := g.cfg.Discards.Count(kernel.DiscardExpired); got != 4 {
		t.Errorf("the expired records: got %d, want 4", got)
	}
}

func TestLengthLimitsSpareACopy(t *testing.T) {
	size := int64(len(numbered(0).Value))
	for name, c := range map[string]struct {
		limit func(*kernel.Limits)
		kept  []uint64
	}{
		"drop by count":   {func(l *kernel.Limits) { l.MaxLength = 2 }, []uint64{103, 104}},
		"drop by size":    {func(l *kernel.Limits) { l.MaxBytes = 2 * size }, []uint64{103, 104}},
		"reject by count": {func(l *kernel.Limits) { l.MaxLength, l.Overflow = 2, kernel.RejectPublish }, []uint64{100, 101}},
		"reject by size":  {func(l *kernel.Limits) { l.MaxBytes, l.Overflow = 2*size, kernel.RejectPublish }, []uint64{100, 101}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, vfstest.NewMem(), "data")
			g := n.open()
			defer n.close(g)
			part, id := limitedQueue(t, g, 1, limited(c.limit))

			copyRange(t, g, part, Copy{To: wideGap + 1}, []int64{0, 1, 2}, []int64{wideGap})
			readySoon(t, g, id, 4)
			// The count can include the copy before the shard has told the guard of the limit about it.
			wait.Equal(t, "the refusal of a publish", nil, func() error { return g.Full(g.Targets(part), numbered(0), true) })
			for i := range uint64(5) {
				publish(t, g, g.Targets(part), 100+i, 101+i)
			}
			readySoon(t, g, id, 6)

			consumer := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
			defer consumer.Leave()
			var got []uint64
			for range 4 {
				got = append(got, take(t, consumer, 10)...)
			}

			if want := append([]uint64{0, 1, 2, wideGap}, c.kept...); !slices.Equal(got, want) {
				t.Errorf("the delivered records: got %v, want %v", got, want)
			}
		})
	}
}
