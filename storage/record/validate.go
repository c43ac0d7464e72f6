package record

import "fmt"

// Validate checks that a producer sent exactly one intact batch that satisfies the rules
// of Kafka's LogValidator. It checks the records only if the batch is not compressed;
// see ValidateRecords.
func Validate(batch []byte) error {
	if err := CheckCRC(batch); err != nil {
		return err
	}
	if err := checkProducer(batch); err != nil {
		return err
	}
	if BatchCodec(batch) != None {
		return nil
	}
	return walk(batch, batch[HeaderSize:])
}

// ValidateRecords is like Validate but also checks the records of a compressed batch.
func ValidateRecords(batch []byte, d *Decompressor) error {
	if err := Validate(batch); err != nil || BatchCodec(batch) == None {
		return err
	}
	data, err := Records(batch, d)
	if err != nil {
		return err
	}
	return walk(batch, data)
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

// MaxHeaders limits the headers of one record, to more than fit in an AMQP header frame.
// Headers compress to almost nothing, but each costs a reader about 40 bytes.
const MaxHeaders = 64 << 10

func walk(batch, data []byte) error {
	var it Iter
	it.ResetRecords(batch, data)
	for it.Next() {
		if n := it.view.HeaderCount(); n > MaxHeaders {
			return fmt.Errorf("%w: %d headers, the limit is %d", ErrInvalid, n, MaxHeaders)
		}
		if err := it.view.Headers().check(); err != nil {
			return err
		}
	}
	return it.Err()
}
