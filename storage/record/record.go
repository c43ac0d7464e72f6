// Package record reads and writes Kafka's RecordBatch version 2, which is
// Trivium's record format on disk, in the log and on the wire to Kafka
// clients (docs/internals/formats/record.md; Kafka protocol guide "Record Batch",
// KIP-98, KIP-32).
//
// The package is pure: no I/O, no clock, no goroutines. Functions never keep
// or change a slice that is passed in unless they say so, and no input makes
// them panic.
package record

import "errors"

// Header is one name and value of a record. Names may repeat; order is kept.
type Header struct {
	Key   string
	Value []byte // nil is Kafka's null, which is not the empty value
}

// Record is one message as it is written. Key and Value may be nil (null).
type Record struct {
	Key, Value []byte
	Timestamp  int64 // milliseconds since the Unix epoch
	Headers    []Header
}

// Errors of validation, Iter and Decompressor. They are wrapped, so compare them with
// errors.Is.
var (
	// ErrCorrupt reports a CRC mismatch or a truncated batch (Kafka: CORRUPT_MESSAGE).
	ErrCorrupt = errors.New("record: corrupt batch")
	// ErrMagic reports another format version (Kafka: UNSUPPORTED_FOR_MESSAGE_FORMAT).
	ErrMagic = errors.New("record: unsupported batch version")
	// ErrInvalid reports an intact batch that violates the format (Kafka:
	// INVALID_RECORD).
	ErrInvalid = errors.New("record: invalid batch")
	// ErrTooLarge reports a batch that exceeds MaxBatchBytes or the limits of the
	// Decompressor (Kafka: MESSAGE_TOO_LARGE).
	ErrTooLarge = errors.New("record: batch too large")
)

// MaxBatchBytes is the size limit of a batch, compressed or not. The broker's
// configurable limit for clients is far lower.
const MaxBatchBytes = 64 << 20
