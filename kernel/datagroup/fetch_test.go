package datagroup

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/storage/record"
)

// compactedLog has two batches that the broker has encoded, with the offsets 0 to 4 and 5 to 9. Compaction has removed
// the last two records of each. A read returns one batch, as it does if the next one exceeds the size limit.
type compactedLog struct {
	Log
	stable int64
}

const compactedBatchOffsets = 5

func (compactedLog) Bounds() (start, end int64) { return 0, 2 * compactedBatchOffsets }

func (compactedLog) CompleteStart() int64 { return 0 }

func (l compactedLog) Stable() (int64, func(int64) bool) { return l.stable, nil }

func (compactedLog) Read(offset int64, _ int, dst []byte) ([]byte, error) {
	var builder record.Builder
	builder.SetAttributes(record.AttrBrokerEncoded)
	for range compactedBatchOffsets {
		builder.Append(&record.Record{Value: []byte("reading")})
	}

	batch, _, err := new(record.Filter).Apply(builder.Bytes(), 0, func(v *record.View) bool { return v.Offset < 3 })
	if err != nil {
		return dst, err
	}
	record.Stamp(batch, offset-offset%compactedBatchOffsets, 0)
	return append(dst, batch...), nil
}

func TestFetchBehindTheLastRecordOfABatchBeginsWithTheNextBatch(t *testing.T) {
	for _, c := range []struct {
		name           string
		offset, stable int64
		want           []int64
		wantNext       int64
	}{
		{name: "at the last record", offset: 2, stable: 10, want: []int64{2}, wantNext: 5},
		{name: "behind the last record", offset: 3, stable: 10, want: []int64{5, 6, 7}, wantNext: 10},
		{name: "before an open transaction", offset: 3, stable: 5, wantNext: 5},
		{name: "before the end of the log", offset: 8, stable: 10, wantNext: 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			read := &LogRead{MaxBytes: 1, Committed: true}
			reader := logReader{r: read, granted: read.MaxBytes}
			reader.readPart(t.Context(), &LogPart{Offset: c.offset, MaxBytes: 1}, compactedLog{stable: c.stable})

			var records record.Iter
			if err := records.Reset(read.Data, nil); err != nil {
				t.Fatalf("decoding the response: got %v, want one batch", err)
			}
			var got []int64
			for records.Next() {
				got = append(got, records.View().Offset)
			}

			if !slices.Equal(got, c.want) {
				t.Errorf("got the offsets %v, want %v", got, c.want)
			}
			if next := record.LastOffset(read.Data) + 1; next != c.wantNext {
				t.Errorf("the consumer continues at offset %d, want %d", next, c.wantNext)
			}
		})
	}
}

// sparseLog has a batch for each offset, which is empty where layout has a dot. A read returns up to perRead batches.
type sparseLog struct {
	compactedLog
	layout  string
	perRead int
}

func (l sparseLog) Bounds() (start, end int64) { return 0, int64(len(l.layout)) }

func (l sparseLog) Read(offset int64, _ int, dst []byte) ([]byte, error) {
	for i := int(offset); i < min(int(offset)+l.perRead, len(l.layout)); i++ {
		var builder record.Builder
		builder.Append(&record.Record{Value: []byte("reading")})
		batch, _, err := new(record.Filter).Apply(builder.Bytes(), 0, func(*record.View) bool { return l.layout[i] != '.' })
		if err != nil {
			return dst, err
		}

		record.Stamp(batch, int64(i), 0)
		dst = append(dst, batch...)
	}
	return dst, nil
}

func (l sparseLog) ReadWithin(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	return l.Read(offset, maxBytes, dst)
}

func TestFetchReturnsAnEmptyBatchOnlyAtTheEndOfTheLog(t *testing.T) {
	for layout, want := range map[string][]int64{
		"...r":     {3},
		"r..rr..r": {0, 3, 4, 7},
		"r...":     {0, 3},
	} {
		for perRead := 1; perRead <= len(layout); perRead++ {
			read := &LogRead{MaxBytes: 1 << 20}
			reader := logReader{r: read, granted: read.MaxBytes}
			part := &LogPart{MaxBytes: read.MaxBytes}
			for reader.readPart(t.Context(), part, sparseLog{layout: layout, perRead: perRead}) {
			}

			var got []int64
			for batch := range batches(read.Data) {
				got = append(got, record.BaseOffset(batch))
				if err := record.CheckCRC(batch); err != nil {
					t.Errorf("checksum of a batch of %q: got %v, want no error", layout, err)
				}
			}
			if part.Err != nil || !slices.Equal(got, want) {
				t.Errorf("%q in reads of %d batches: got batches at %v and error %v, want %v", layout, perRead, got, part.Err, want)
			}
		}
	}
}
