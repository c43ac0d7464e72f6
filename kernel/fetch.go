package kernel

import (
	"math"
	"time"

	"github.com/trivium-mq/trivium/storage/record"
)

// Fetch is one request for records by a consumer with ConsumerOptions.Fetches
// (KIP-932 ShareFetch). While it is pending, the consumer takes its turn with the
// group's other consumers. It ends once it has some records and no more are available,
// when it reaches a limit, or when it is stopped.
type Fetch struct {
	// Partitions lists the partitions to read, in ascending order.
	Partitions []int32
	// MaxRecords limits this fetch, and MaxHeld the consumer's unsettled records.
	MaxRecords, MaxHeld int
	// Lock is how long the consumer may hold a record before it is released.
	Lock time.Duration
	// Take is offered acquired records and returns how many it took from the front of the batch. If it leaves some,
	// they count as never delivered and the fetch ends. Take runs on a kernel goroutine and must not block. The batch
	// is valid during the call only.
	Take func(batch []Delivery) int
	// Done is called exactly once, after the last Take, and must not block. After an
	// error the consumer is unusable.
	Done func(err error)
}

// BatchWriter copies records of one partition into uncompressed record batches that
// keep their offsets. The zero value is ready to use.
type BatchWriter struct {
	builder    record.Builder
	finished   []byte
	base, last int64
	timestamp  int64
	attributes int16
}

// Append adds a record. It returns false, without adding it, if the offset is not above
// that of the previous record.
func (w *BatchWriter) Append(v *View) bool {
	attributes := v.Attributes & record.AttrLogAppendTime
	if w.builder.Count() > 0 {
		if v.Offset <= w.last {
			return false
		}
		// With LogAppendTime, all records of a batch have the same timestamp.
		if attributes != w.attributes || (attributes != 0 && v.Timestamp != w.timestamp) || v.Offset-w.base >= math.MaxInt32 {
			w.finishBatch()
		}
	}

	if w.builder.Count() == 0 {
		w.base = v.Offset
		w.timestamp = v.Timestamp
		w.attributes = attributes
		w.builder.SetAttributes(attributes)
	}
	w.builder.AppendView(v, int32(v.Offset-w.base))
	w.last = v.Offset
	return true
}

func (w *BatchWriter) finishBatch() {
	batch := w.builder.Bytes()
	record.Stamp(batch, w.base, 0)
	w.finished = append(w.finished, batch...)
	w.builder.Reset()
}

// Bytes returns the batches, stamped with a leader epoch. The result is valid until
// Reset, which must precede the next Append.
func (w *BatchWriter) Bytes(epoch int32) []byte {
	last := w.builder.Bytes()
	if last == nil {
		return nil
	}

	record.Stamp(last, w.base, epoch)
	if len(w.finished) == 0 {
		return last
	}

	for rest := w.finished; len(rest) > 0; {
		var batch []byte
		batch, rest, _ = record.Split(rest) // built above, so it is valid
		Batch(batch).SetLeaderEpoch(epoch)
	}
	return append(w.finished, last...)
}

// Reset empties the writer and keeps its buffers.
func (w *BatchWriter) Reset() {
	w.builder.Reset()
	w.finished = w.finished[:0]
}
