package record

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// Sizes and the format version.
const (
	HeaderSize = 61 // bytes before the first record
	Magic      = 2

	// lengthOverhead is the size of the base offset and length fields, which the length
	// does not count.
	lengthOverhead = 12
)

// Positions of the header fields, big endian throughout.
const (
	posBaseOffset    = 0  // int64
	posLength        = 8  // int32
	posLeaderEpoch   = 12 // int32
	posMagic         = 16 // int8
	posCRC           = 17 // uint32, CRC32C of everything after it
	posAttributes    = 21 // int16
	posLastDelta     = 23 // int32
	posFirstTime     = 27 // int64
	posMaxTime       = 35 // int64
	posProducerID    = 43 // int64
	posProducerEpoch = 51 // int16
	posBaseSequence  = 53 // int32
	posCount         = 57 // int32
)

// Bits of the attributes field.
const (
	AttrCodecMask     int16 = 0x07
	AttrLogAppendTime int16 = 1 << 3
	AttrTransactional int16 = 1 << 4
	AttrControl       int16 = 1 << 5
	AttrDeleteHorizon int16 = 1 << 6
	// AttrBrokerEncoded marks batches that the broker encoded. Reserved header names are
	// trusted only in such batches. Kafka does not use this bit, and producers must not
	// set it.
	AttrBrokerEncoded int16 = -1 << 15
	// AttrExpiring marks broker-encoded batches that contain a record with its own
	// expiry, so that other batches need not be scanned. Kafka does not use this bit.
	AttrExpiring int16 = 1 << 14
	// AttrPrioritized likewise marks broker-encoded batches that contain a record with a
	// priority above 0.
	AttrPrioritized int16 = 1 << 13
	// AttrUnordered marks compressed batches in which a record is older than the first timestamp, or than a record before
	// it, by more than MaxHiddenLag. Kafka does not use this bit.
	AttrUnordered int16 = 1 << 12
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// The accessors below read one header field. They need at least HeaderSize
// bytes and panic on less: check with Split or CheckCRC first.

// BaseOffset returns the offset that corresponds to offset delta 0.
func BaseOffset(batch []byte) int64 {
	return int64(binary.BigEndian.Uint64(batch[posBaseOffset:]))
}

// Length returns the length field, which is the batch size minus 12 bytes.
func Length(batch []byte) int32 { return int32(binary.BigEndian.Uint32(batch[posLength:])) }

// Size returns the size of the whole batch in bytes, according to its header.
func Size(header []byte) int { return int(Length(header)) + lengthOverhead }

// LeaderEpoch returns the partition leader epoch of the batch.
func LeaderEpoch(batch []byte) int32 { return int32(binary.BigEndian.Uint32(batch[posLeaderEpoch:])) }

// Attributes returns the Attr bits of the batch.
func Attributes(batch []byte) int16 { return int16(binary.BigEndian.Uint16(batch[posAttributes:])) }

// BatchCodec returns the compression of the record section.
func BatchCodec(batch []byte) Codec { return Codec(Attributes(batch) & AttrCodecMask) }

// LastOffsetDelta returns the last offset minus the base offset. After compaction it may
// exceed Count-1.
func LastOffsetDelta(batch []byte) int32 { return int32(binary.BigEndian.Uint32(batch[posLastDelta:])) }

// LastOffset returns the last offset of the batch.
func LastOffset(batch []byte) int64 { return BaseOffset(batch) + int64(LastOffsetDelta(batch)) }

// FirstTimestamp returns the base of the records' timestamp deltas, in ms.
func FirstTimestamp(batch []byte) int64 { return int64(binary.BigEndian.Uint64(batch[posFirstTime:])) }

// MaxTimestamp returns the highest record timestamp in ms, as stated in the header. A
// producer may state a wrong value.
func MaxTimestamp(batch []byte) int64 { return int64(binary.BigEndian.Uint64(batch[posMaxTime:])) }

// ProducerID returns the idempotent producer's ID, or -1.
func ProducerID(batch []byte) int64 { return int64(binary.BigEndian.Uint64(batch[posProducerID:])) }

// ProducerEpoch returns the idempotent producer's epoch, or -1.
func ProducerEpoch(batch []byte) int16 {
	return int16(binary.BigEndian.Uint16(batch[posProducerEpoch:]))
}

// BaseSequence returns the sequence number of the first record, or -1.
func BaseSequence(batch []byte) int32 { return int32(binary.BigEndian.Uint32(batch[posBaseSequence:])) }

// Count returns the number of records.
func Count(batch []byte) int32 { return int32(binary.BigEndian.Uint32(batch[posCount:])) }

// IsControl reports whether the batch holds transaction markers, which consumers do not
// see.
func IsControl(batch []byte) bool { return Attributes(batch)&AttrControl != 0 }

// Stamp overwrites the base offset and leader epoch of the batch. The CRC does not cover
// these fields.
func Stamp(batch []byte, baseOffset int64, epoch int32) {
	binary.BigEndian.PutUint64(batch[posBaseOffset:], uint64(baseOffset))
	binary.BigEndian.PutUint32(batch[posLeaderEpoch:], uint32(epoch))
}

// SetMaxTimestamp overwrites the maximum timestamp of the batch and updates the CRC. With
// logAppendTime it also becomes the timestamp of every record (KIP-32).
func SetMaxTimestamp(batch []byte, ts int64, logAppendTime bool) {
	if logAppendTime {
		binary.BigEndian.PutUint16(batch[posAttributes:], uint16(Attributes(batch)|AttrLogAppendTime))
	} else if MaxTimestamp(batch) == ts {
		return
	}
	binary.BigEndian.PutUint64(batch[posMaxTime:], uint64(ts))
	setCRC(batch)
}

// ClearProducer removes a batch's producer ID, epoch, sequence and transactional flag in place.
func ClearProducer(batch []byte) {
	binary.BigEndian.PutUint16(batch[posAttributes:], uint16(Attributes(batch)&^AttrTransactional))
	for i := posProducerID; i < posCount; i++ {
		batch[i] = 0xff // each field is -1
	}
	setCRC(batch)
}

// PutEmpty fills batch, which has HeaderSize bytes, with a batch that takes one offset and has no
// record, as compaction leaves them. ts is in ms.
func PutEmpty(batch []byte, offset, ts int64) {
	clear(batch)
	Stamp(batch, offset, 0)
	binary.BigEndian.PutUint32(batch[posLength:], HeaderSize-lengthOverhead)
	batch[posMagic] = Magic
	binary.BigEndian.PutUint64(batch[posFirstTime:], uint64(ts))
	binary.BigEndian.PutUint64(batch[posMaxTime:], uint64(ts))
	ClearProducer(batch)
}

func setCRC(batch []byte) {
	binary.BigEndian.PutUint32(batch[posCRC:], crc32.Checksum(batch[posAttributes:], castagnoli))
}

// Split returns the first batch in b and the remaining bytes, both aliasing b. It checks
// only the size and the version.
func Split(b []byte) (batch, rest []byte, err error) {
	if len(b) <= posMagic {
		return nil, nil, fmt.Errorf("%w: %d bytes are too few for a batch", ErrCorrupt, len(b))
	}
	if b[posMagic] != Magic {
		return nil, nil, fmt.Errorf("%w: magic %d", ErrMagic, int8(b[posMagic]))
	}
	if len(b) < HeaderSize {
		return nil, nil, fmt.Errorf("%w: %d bytes are too few for a batch", ErrCorrupt, len(b))
	}

	size := int64(Length(b)) + lengthOverhead
	switch {
	case size < HeaderSize:
		return nil, nil, fmt.Errorf("%w: length field %d", ErrCorrupt, Length(b))
	case size > MaxBatchBytes:
		return nil, nil, fmt.Errorf("%w: %d bytes, the limit is %d", ErrTooLarge, size, MaxBatchBytes)
	case size > int64(len(b)):
		return nil, nil, fmt.Errorf("%w: truncated to %d of %d bytes", ErrCorrupt, len(b), size)
	}
	return b[:size:size], b[size:], nil
}

// CheckCRC returns an error unless batch is exactly one batch with a valid size, version
// and CRC. Every batch read from disk is checked with it.
func CheckCRC(batch []byte) error {
	one, rest, err := Split(batch)
	if err != nil {
		return err
	}
	if len(rest) != 0 {
		return fmt.Errorf("%w: %d bytes after the batch", ErrInvalid, len(rest))
	}
	want := binary.BigEndian.Uint32(one[posCRC:])
	if got := crc32.Checksum(one[posAttributes:], castagnoli); got != want {
		return fmt.Errorf("%w: crc32c %08x, want %08x", ErrCorrupt, got, want)
	}
	return nil
}
