package log

import (
	"bytes"
	"compress/gzip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/storage/record"
)

const (
	heldRecords    = 10
	heldRecordSize = 100_000
)

// compressedPartitions returns partitions that each have one compressed batch of about 1 MB.
func compressedPartitions(f *fixture, n int) (parts []*Partition) {
	var b record.Builder
	b.Reset()
	for range heldRecords {
		b.Append(&record.Record{Value: make([]byte, heldRecordSize)})
	}
	plain := b.Finish(nil)

	compressed := bytes.NewBuffer(bytes.Clone(plain[:record.HeaderSize]))
	w := gzip.NewWriter(compressed)
	_, _ = w.Write(plain[record.HeaderSize:]) // a bytes.Buffer takes everything
	_ = w.Close()

	for i := range n {
		parts = append(parts, f.create(uint64(i+1)))
		f.publish(fixHeader(bytes.Clone(compressed.Bytes()), record.Gzip), parts[i])
	}
	return parts
}

// heldSize returns the bytes and the number of the batches that the cursors of p's node hold.
func heldSize(p *Partition) (size int64, batches int) {
	held := &p.log.cache.held
	held.mu.Lock()
	defer held.mu.Unlock()
	return held.bytes, len(held.holders)
}

func wantNext(t *testing.T, c *Cursor, offset int64) {
	t.Helper()
	if v, err := c.Next(); err != nil || v == nil || v.Offset != offset || len(v.Value) != heldRecordSize {
		t.Fatalf("got no record or another one, error %v; want the one at offset %d", err, offset)
	}
}

func TestIdleCursorHoldsNoBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parts := compressedPartitions(newFixture(t, 0), 2)
		idle, busy := parts[0].Cursor(), parts[1].Cursor()
		wantNext(t, idle, 0)

		for offset := range int64(4) {
			wantNext(t, busy, offset)
			time.Sleep(idleRelease / 4)
		}
		synctest.Wait()

		if idle.slot.Load() != nil || busy.slot.Load() == nil {
			t.Errorf("after a second: the idle cursor has a batch: %t, the busy one: %t; want false and true",
				idle.slot.Load() != nil, busy.slot.Load() != nil)
		}
		wantNext(t, idle, 1)
	})
}

func TestCursorsShareOneLimitAndSkipNoRecord(t *testing.T) {
	for _, flushed := range []bool{false, true} {
		for _, limit := range []int64{1, 4 << 20} {
			f := newFixture(t, 0)
			var cursors []*Cursor
			parts := compressedPartitions(f, 8)
			for _, p := range parts {
				cursors = append(cursors, p.Cursor(), p.Cursor())
			}
			if flushed {
				f.flush()
			}
			parts[0].log.cache.LimitReaders(limit)

			for offset := range int64(heldRecords) {
				for _, c := range cursors {
					wantNext(t, c, offset)
					if size, batches := heldSize(parts[0]); size > limit && batches > 1 {
						t.Fatalf("got %d bytes in %d batches, want one batch or at most %d bytes", size, batches, limit)
					}
				}
			}
		}
	}
}
