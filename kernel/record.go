package kernel

import (
	"errors"

	"github.com/trivium-mq/trivium/storage/record"
)

// MaxPayload is the size in bytes of the largest payload that every queue, topic and session can store.
const MaxPayload = 16 << 20

// Record is a message being published. The kernel copies it before the publish call
// returns, so its slices and strings may alias the caller's network buffer.
type Record = record.Record

// Header is one header of a Record. A nil Value is a null value.
type Header = record.Header

// View is one stored message as a consumer sees it. Its slices alias log
// memory: they may be read, never written, and copied when kept.
type View = record.View

// Batch is one stored Kafka RecordBatch v2. Methods that return no error require a batch
// that was validated or read from the log.
type Batch []byte

// Codec is the compression of a batch, numbered as in Kafka.
type Codec = record.Codec

// Values of Batch.Codec that callers check for.
const (
	Uncompressed = record.None
	Zstandard    = record.Zstd
)

// batchCodes maps storage/record errors to kernel codes.
var batchCodes = []struct {
	err  error
	code Code
}{
	{record.ErrCorrupt, CodeCorrupt},
	{record.ErrMagic, CodeNotImplemented},
	{record.ErrTooLarge, CodeTooLarge},
}

func batchError(err error) error {
	if err == nil {
		return nil
	}
	for _, c := range batchCodes {
		if errors.Is(err, c.err) {
			return NewError(c.code, "%v", err)
		}
	}
	return NewError(CodeInvalid, "%v", err)
}

// ValidateHeader checks that b is exactly one intact batch, with a header that a producer may send.
// Errors: CodeCorrupt, CodeNotImplemented (another format version), CodeTooLarge, CodeInvalid.
func (b Batch) ValidateHeader() error { return batchError(record.ValidateHeader(b)) }

// ClearUnused returns a producer's batch without the attribute bits and the padding that Kafka ignores. It changes b in
// place.
func (b Batch) ClearUnused() Batch { return record.ClearUnused(b) }

// Conform checks and summarizes the records, which it decompresses within limits if necessary. It returns the batch to
// store, which every consumer can read: b, perhaps changed in place, or rarely a new one. Errors are as for
// ValidateHeader.
func (b Batch) Conform() (Batch, BatchSummary, error) {
	conforming, sum, err := record.Conform(b)
	return conforming, sum, batchError(err)
}

// Producer returns the ID and epoch of the batch's producer, and the sequence number of the first record. The ID is
// negative if there is no producer. b need not be valid.
func (b Batch) Producer() (id int64, epoch int16, sequence int32) {
	if len(b) < record.HeaderSize {
		return -1, -1, -1
	}
	return record.ProducerID(b), record.ProducerEpoch(b), record.BaseSequence(b)
}

// FirstSequence says which sequence number a batch may begin with in a partition that knows no earlier batch of its
// producer. The values are stored in log entries.
type FirstSequence uint8

// The rules for a first sequence number.
const (
	// FirstSequenceDefault demands 0 in a transaction and in an empty partition.
	FirstSequenceDefault FirstSequence = iota
	// FirstSequenceAny is for a batch that cannot overtake another. The partition may have forgotten the producer.
	FirstSequenceAny
	// FirstSequenceZero demands 0.
	FirstSequenceZero
)

// EachRecord calls fn for the records of a batch from Conform, until fn returns
// false. The view is valid only during the call. Errors are as for ValidateHeader.
func (b Batch) EachRecord(fn func(*View) bool) error { return b.eachRecord(nil, fn) }

// EachRecordWithin is EachRecord, but fails with CodeTooLarge rather than decompress more than limit bytes.
func (b Batch) EachRecordWithin(limit int, fn func(*View) bool) error {
	return b.eachRecord(&record.Decompressor{MaxBytes: limit}, fn)
}

func (b Batch) eachRecord(d *record.Decompressor, fn func(*View) bool) error {
	var it record.Iter
	if err := it.Reset(b, d); err != nil {
		return batchError(err)
	}
	for it.Next() {
		if !fn(it.View()) {
			break
		}
	}
	return batchError(it.Err())
}

// BatchSummary describes the timestamps and keys of a batch's records.
type BatchSummary = record.Summary

// NoTimestamp is the timestamp of a record that has none.
const NoTimestamp = record.NoTimestamp

// SetMaxTimestamp overwrites the maximum timestamp in place. With logAppendTime it also
// becomes the timestamp of every record.
func (b Batch) SetMaxTimestamp(ms int64, logAppendTime bool) {
	record.SetMaxTimestamp(b, ms, logAppendTime)
}

// SetTimes makes the header agree with the summary from Conform, in place.
func (b Batch) SetTimes(sum BatchSummary) { record.SetTimes(b, sum) }

// Codec returns how the records are compressed.
func (b Batch) Codec() record.Codec { return record.BatchCodec(b) }

// Transactional reports whether the batch belongs to a transaction.
func (b Batch) Transactional() bool { return record.Attributes(b)&record.AttrTransactional != 0 }

// Count returns the number of records.
func (b Batch) Count() int { return int(record.Count(b)) }

// LastOffset returns the offset of the last record.
func (b Batch) LastOffset() int64 { return record.LastOffset(b) }

// SetLeaderEpoch stamps a leader epoch; the CRC does not cover it.
func (b Batch) SetLeaderEpoch(epoch int32) { record.Stamp(b, record.BaseOffset(b), epoch) }

// SplitBatch splits the first batch from a sequence of complete batches. The results
// alias run.
func SplitBatch(run []byte) (first Batch, rest []byte, err error) {
	first, rest, err = record.Split(run)
	return first, rest, batchError(err)
}

// FieldKind is the kind of value a Field has.
type FieldKind uint8

// The kinds of value. Integers of all sizes are one kind.
const (
	FieldNil FieldKind = iota
	FieldBool
	FieldInt
	FieldFloat
	FieldText
	FieldOther // uninterpreted, compared bytewise
)

// Field is a typed message header, as a headers exchange compares it.
type Field struct {
	Name string
	Kind FieldKind
	Bits uint64 // of a bool (0, 1), an int64, or a float64 (math.Float64bits)
	Text string // of FieldText and FieldOther
}

// Fields gives the headers of a publish.
type Fields interface {
	// AppendFields appends the headers to dst. Their strings may alias the record. It is
	// called during the publish, and only if an exchange needs headers.
	AppendFields(dst []Field) []Field
}
