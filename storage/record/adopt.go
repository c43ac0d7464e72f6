package record

import (
	"encoding/binary"
	"fmt"
)

// adoptedAttributes are the attribute bits that Adopt keeps.
const adoptedAttributes = AttrCodecMask | AttrLogAppendTime | AttrDeleteHorizon

// Adopt checks a data batch from the log of another broker, and returns it in the form in which it can be stored here.
// Like Conform, it may change the batch in place.
// Adopt removes the producer and all attributes but the codec, the timestamp type and the delete horizon, and calls
// SetTimes. Unlike a batch from a producer, the batch may have any base offset, and gaps from compaction.
// The batch must have passed CheckCRC.
func Adopt(batch []byte) ([]byte, error) {
	count, last := Count(batch), LastOffsetDelta(batch)
	switch {
	case IsControl(batch):
		return nil, fmt.Errorf("%w: a control batch", ErrInvalid)
	case count <= 0 || int64(count) > int64(last)+1:
		return nil, fmt.Errorf("%w: %d records, last offset delta %d", ErrInvalid, count, last)
	case BatchCodec(batch) > Zstd:
		return nil, fmt.Errorf("%w: compression codec %d", ErrInvalid, BatchCodec(batch))
	}

	batch, sum, err := Conform(batch)
	if err != nil {
		return nil, err
	}

	binary.BigEndian.PutUint16(batch[posAttributes:], uint16(Attributes(batch)&adoptedAttributes))
	SetTimes(batch, sum)
	ClearProducer(batch)
	return batch, nil
}

// Tail returns a new batch with the records of an adopted batch from an offset on, or nil if there are no such records.
// The new batch is not compressed, and its base offset is that of its first record.
func Tail(batch []byte, from int64) ([]byte, error) {
	var it Iter
	if err := it.Reset(batch, nil); err != nil {
		return nil, err
	}

	var b Builder
	var base int64
	b.SetAttributes(Attributes(batch) & AttrLogAppendTime)
	it.SkipTo(from)
	for v := it.View(); it.Next(); {
		if b.Count() == 0 {
			base = v.Offset
		}
		b.AppendView(v, int32(v.Offset-base))
	}
	if it.Err() != nil || b.Count() == 0 {
		return nil, it.Err()
	}

	tail := b.Bytes()
	Stamp(tail, base, LeaderEpoch(batch))
	return tail, nil
}

// Recompress returns a copy of a compressed batch that a Decompressor with the default limits can read, even if the
// original expands by more than DefaultRatio. The error matches ErrTooLarge if the records take more than
// DefaultMaxBytes.
func Recompress(batch []byte) ([]byte, error) {
	records, err := Records(batch, &Decompressor{Ratio: DefaultMaxBytes})
	if err != nil {
		return nil, err
	}
	return withRecords(batch, records, Lz4) // LZ4 compresses by a ratio of at most 255
}
