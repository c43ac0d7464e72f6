package record

import (
	"fmt"
	"math"
)

// ValidateHeader checks that a producer sent exactly one intact batch whose header
// satisfies the rules of Kafka's LogValidator.
func ValidateHeader(batch []byte) error {
	if err := CheckCRC(batch); err != nil {
		return err
	}
	return checkProducer(batch)
}

// Summary describes the records of a batch.
type Summary struct {
	// MinTimestamp and MaxTimestamp bound the timestamps in ms, ignoring records whose
	// timestamp is NoTimestamp. Both are NoTimestamp if no record has one.
	MinTimestamp, MaxTimestamp int64
	// NullKey reports whether a record has a null key.
	NullKey bool
	// Unordered reports whether the batch needs AttrUnordered if it is compressed.
	Unordered bool
}

// NoTimestamp is the timestamp of a record that has none.
const NoTimestamp = -1

// ValidateRecords checks and summarizes the records of a batch that passed
// ValidateHeader. d decompresses a compressed batch; nil has the default limits.
func ValidateRecords(batch []byte, d *Decompressor) (Summary, error) {
	sum := Summary{MinTimestamp: math.MaxInt64, MaxTimestamp: math.MinInt64}
	data, err := Records(batch, d)
	if err != nil {
		return sum, err
	}

	var it Iter
	it.ResetRecords(batch, data)
	first := max(FirstTimestamp(batch), 0)
	for v := it.View(); it.Next(); {
		if n := v.HeaderCount(); n > MaxHeaders {
			return sum, fmt.Errorf("%w: %d headers, the limit is %d", ErrInvalid, n, MaxHeaders)
		}
		if err := v.Headers().check(); err != nil {
			return sum, err
		}

		if v.Timestamp < 0 || max(first, sum.MaxTimestamp)-v.Timestamp > MaxHiddenLag {
			sum.Unordered = true
		}
		if v.Timestamp != NoTimestamp {
			sum.MinTimestamp, sum.MaxTimestamp = min(sum.MinTimestamp, v.Timestamp), max(sum.MaxTimestamp, v.Timestamp)
		}
		if v.Key == nil {
			sum.NullKey = true
		}
	}

	if sum.MinTimestamp > sum.MaxTimestamp {
		sum.MinTimestamp, sum.MaxTimestamp = NoTimestamp, NoTimestamp
	}
	return sum, it.Err()
}

func checkProducer(batch []byte) error {
	attributes := Attributes(batch)
	count, last := Count(batch), LastOffsetDelta(batch)
	switch {
	case BaseOffset(batch) != 0:
		return fmt.Errorf("%w: base offset %d, want 0", ErrInvalid, BaseOffset(batch))
	case count <= 0:
		return fmt.Errorf("%w: record count %d", ErrInvalid, count)
	case int64(last)+1 != int64(count):
		return fmt.Errorf("%w: %d records, last offset delta %d", ErrInvalid, count, last)
	case attributes&AttrControl != 0:
		return fmt.Errorf("%w: producers may not send control batches", ErrInvalid)
	case attributes&(AttrBrokerEncoded|AttrExpiring|AttrPrioritized) != 0:
		return fmt.Errorf("%w: reserved attribute bit 13, 14 or 15 is set", ErrInvalid)
	case attributes&AttrLogAppendTime != 0:
		return fmt.Errorf("%w: producers may not set timestamp type LogAppendTime", ErrInvalid)
	case attributes&AttrDeleteHorizon != 0:
		return fmt.Errorf("%w: producers may not set a delete horizon", ErrInvalid)
	case BatchCodec(batch) > Zstd:
		return fmt.Errorf("%w: unknown codec %d", ErrInvalid, BatchCodec(batch))
	case ProducerID(batch) >= 0 && (BaseSequence(batch) < 0 || ProducerEpoch(batch) < 0):
		return fmt.Errorf("%w: producer id without sequence", ErrInvalid)
	case attributes&AttrTransactional != 0 && ProducerID(batch) < 0:
		return fmt.Errorf("%w: transactional without producer id", ErrInvalid)
	case int64(count)*minRecordSize > sectionLimit(batch):
		return fmt.Errorf("%w: %d records in %d bytes", ErrInvalid, count, len(batch)-HeaderSize)
	}
	return nil
}

// sectionLimit returns the maximum decompressed size of the record section.
func sectionLimit(batch []byte) int64 {
	size := len(batch) - HeaderSize
	if BatchCodec(batch) != None {
		size = (*Decompressor)(nil).limit(size)
	}
	return int64(size)
}

// minRecordSize is one byte each for length, attributes, timestamp, offset, key, value
// and header count.
const minRecordSize = 7

// MaxHeaders limits the number of headers in one record. The limit is more than an AMQP header frame can hold. It is
// needed because headers compress to almost nothing, but each costs a reader about 40 bytes.
const MaxHeaders = 64 << 10
