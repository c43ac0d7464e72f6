package migration

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// batchAt returns a batch of n records. It is transactional unless producer is negative.
func batchAt(base int64, n int, producer int64, attributes int16) []byte {
	var b record.Builder
	if producer >= 0 {
		attributes |= record.AttrTransactional
		b.SetProducer(producer, 0, 0)
	}

	b.SetAttributes(attributes)
	for range n {
		b.Append(&record.Record{Value: []byte("v"), Timestamp: 1})
	}
	batch := b.Bytes()
	record.Stamp(batch, base, 7)
	return batch
}

func markerAt(offset, producer int64, commit bool) []byte {
	batch := record.Marker{ProducerID: producer, Commit: commit}.Batch()
	record.Stamp(batch, offset, 7)
	return batch
}

func TestChunkHasTheCommittedBatchesOfARead(t *testing.T) {
	corrupt, legacy := batchAt(2, 1, -1, 0), batchAt(2, 1, -1, 0)
	corrupt[len(corrupt)-1]++
	legacy[16] = 1

	for _, c := range []struct {
		name    string
		offset  int64
		batches [][]byte
		aborted []datagroup.AbortedTransaction
		want    string
	}{
		{
			"a producer aborts and then commits", 0,
			[][]byte{
				batchAt(0, 2, 1, 0),
				batchAt(2, 1, 2, 0),
				markerAt(3, 1, false),
				batchAt(4, 2, 1, 0),
				markerAt(6, 1, true),
				markerAt(7, 2, true),
			},
			[]datagroup.AbortedTransaction{{ProducerID: 1}}, "[2 4 5] to 8",
		},
		{
			"a producer commits and then aborts", 0,
			[][]byte{batchAt(0, 1, 1, 0), markerAt(1, 1, true), batchAt(2, 1, 1, 0), markerAt(3, 1, false)},
			[]datagroup.AbortedTransaction{{ProducerID: 1, FirstOffset: 2}}, "[0] to 4",
		},
		{"the read starts inside a batch", 12, [][]byte{batchAt(10, 4, -1, 0)}, nil, "[12 13] to 14"},
		{"the last batch is cut off", 0, [][]byte{batchAt(0, 1, -1, 0), batchAt(1, 1, -1, 0)[:40]}, nil, "[0] to 1"},
		{"a batch claims to be encoded by the broker", 0,
			[][]byte{batchAt(5, 1, -1, record.AttrBrokerEncoded|record.AttrExpiring)}, nil, "[5] to 6"},
		{"a batch is corrupt", 0, [][]byte{batchAt(0, 2, -1, 0), corrupt}, nil, "[0 1] to 2, then an error"},
		{"a batch has an old format", 2, [][]byte{legacy}, nil, "[] to 2, then an error"},
	} {
		result, err := committed(&Read{Offset: c.offset, Batches: slices.Concat(c.batches...), Aborted: c.aborted})
		var offsets []int64
		for rest := result.batches; len(rest) > 0; {
			var batch []byte
			batch, rest, _ = record.Split(rest)
			if err := record.CheckCRC(batch); err != nil || record.Attributes(batch) != 0 || record.ProducerID(batch) != -1 {
				t.Errorf("%s: got attributes %x, producer %d and %v, want none",
					c.name, record.Attributes(batch), record.ProducerID(batch), err)
			}

			var it record.Iter
			for _ = it.Reset(batch, nil); it.Next(); {
				offsets = append(offsets, it.View().Offset)
			}
		}

		got := fmt.Sprint(offsets, " to ", result.to)
		if err != nil {
			got += ", then an error"
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestBatchWithAnyCompressionRatioIsCopied(t *testing.T) {
	const size = 20 << 20
	var b record.Builder
	b.Append(&record.Record{Value: make([]byte, size)})
	plain := b.Bytes()

	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	batch := encoder.EncodeAll(plain[record.HeaderSize:], bytes.Clone(plain[:record.HeaderSize]))
	binary.BigEndian.PutUint32(batch[8:], uint32(len(batch)-12)) // the length
	binary.BigEndian.PutUint16(batch[21:], uint16(record.Zstd))  // the attributes
	record.ClearProducer(batch)                                  // sets the checksum

	c, err := committed(&Read{Batches: batch})
	if err != nil {
		t.Fatalf("the batch of %d bytes: got %v, want no error", len(batch), err)
	}
	var it record.Iter
	if err := it.Reset(c.batches, nil); err != nil || !it.Next() || len(it.View().Value) != size {
		t.Errorf("the copy with the default limits: got the error %v or another value, want %d bytes", err, size)
	}
}
