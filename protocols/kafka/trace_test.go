package kafka

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
)

// gzipBatch returns a compressed batch of one record.
func gzipBatch(value []byte) []byte {
	r := kmsg.Record{Value: value}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write(r.AppendTo(nil)) // a Buffer does not fail
	_ = w.Close()
	batch := (&kmsg.RecordBatch{Magic: 2, Attributes: 1, NumRecords: 1, Records: compressed.Bytes()}).AppendTo(nil)
	binary.BigEndian.PutUint32(batch[8:], uint32(len(batch)-12))
	return batch
}

func TestTraceDecompressesOneSmallBatchOfAPacket(t *testing.T) {
	small, large := gzipBatch([]byte("x")), gzipBatch(make([]byte, 2*maxTracedRecords))
	for want, partitions := range map[string][][]byte{
		`record={value="x"} records_not_shown=1`:  {small, small},
		`records_not_shown=1 records_not_shown=1`: {large, small},
	} {
		var got packettrace.Pairs
		r := recordsDescriber{to: &got}
		for _, batches := range partitions {
			r.describe(batches)
		}
		if got.String() != want {
			t.Errorf("content: got %.200s, want %s", got.String(), want)
		}
	}
}
