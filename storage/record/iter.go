package record

import "fmt"

// Iter walks the records of one batch in place, without allocating. It checks
// every length it follows, not the CRC. The zero value is empty; Reset starts
// a walk. An Iter is for one goroutine.
//
//	for it.Next() {
//		use(it.View())
//	}
//	if err := it.Err(); err != nil { ... }
type Iter struct {
	view    View
	data    []byte // the record section, not compressed
	pos     int
	left    int32 // records remaining
	prev    int32 // offset delta of the previous record; -1 at the start
	last    int32 // highest offset delta the batch allows
	base    int64
	first   int64 // base of the timestamp deltas
	logTime bool  // LogAppendTime: every record has the batch's maximum timestamp
	maxTS   int64
	err     error
}

// Reset starts iterating over batch, which must not change meanwhile. d decompresses a
// compressed batch; nil has the default limits.
func (it *Iter) Reset(batch []byte, d *Decompressor) error {
	batch, _, err := Split(batch)
	if err != nil {
		*it = Iter{err: err}
		return err
	}
	data, err := Records(batch, d)
	if err != nil {
		*it = Iter{err: err}
		return err
	}
	it.ResetRecords(batch, data)
	return nil
}

// ResetRecords starts iterating over a record section that Records returned. It reads
// only the header of batch and does not retain it.
func (it *Iter) ResetRecords(batch, records []byte) {
	attributes := Attributes(batch)
	it.data = records
	it.pos = 0
	it.err = nil
	it.left = Count(batch)
	it.prev = -1
	it.last = LastOffsetDelta(batch)
	it.base = BaseOffset(batch)
	it.first = FirstTimestamp(batch)
	it.maxTS = MaxTimestamp(batch)
	it.logTime = attributes&AttrLogAppendTime != 0
	it.view = View{Attributes: attributes, ProducerID: ProducerID(batch)}
}

// Rebase makes offsets count from base instead of the batch's base offset. A stored
// batch that several partitions share has the base offset of only one of them.
func (it *Iter) Rebase(base int64) { it.base = base }

// View returns the current record. Next overwrites it.
func (it *Iter) View() *View { return &it.view }

// Err returns the error that stopped the iteration, or nil.
func (it *Iter) Err() error { return it.err }

// Next advances to the next record. It returns false at the end or at a malformed
// record.
func (it *Iter) Next() bool {
	if it.left <= 0 {
		return it.end()
	}

	start, b := it.pos, it.data
	n, pos := varint(b, start)
	if pos < 0 || n < 0 || n > int64(len(b)-pos) {
		return it.fail("length")
	}

	end := pos + int(n)
	b = b[:end:end]
	pos++ // skip the unused attributes; the next read detects a missing byte
	ts, pos := varint(b, pos)
	if pos < 0 {
		return it.fail("timestamp")
	}

	delta, pos := varint(b, pos)
	if pos < 0 || delta <= int64(it.prev) || delta > int64(it.last) {
		return it.fail("offset delta")
	}

	v := &it.view
	v.Key, pos = field(b, pos)
	if pos < 0 {
		return it.fail("key")
	}

	v.Value, pos = field(b, pos)
	if pos < 0 {
		return it.fail("value")
	}

	count, pos := varint(b, pos)
	if pos < 0 || count < 0 || count > int64(end-pos)/2 {
		return it.fail("header count") // a header takes two bytes or more
	}

	v.headers, v.headerCount = b[pos:], int32(count)
	v.Offset = it.base + delta
	v.Size = end - start
	if it.logTime {
		v.Timestamp = it.maxTS
	} else {
		v.Timestamp = it.first + ts
	}
	it.pos, it.prev = end, int32(delta)
	it.left--
	return true
}

// SkipTo skips records so that Next advances to the first record at or after offset. It
// never moves back.
func (it *Iter) SkipTo(offset int64) {
	for it.left > 0 {
		b := it.data
		n, pos := varint(b, it.pos)
		if pos < 0 || n < 0 || n > int64(len(b)-pos) {
			return // Next reports it
		}

		end := pos + int(n)
		_, pos = varint(b[:end], pos+1)
		if pos < 0 {
			return
		}

		delta, pos := varint(b[:end], pos)
		if pos < 0 || delta <= int64(it.prev) || delta > int64(it.last) || it.base+delta >= offset {
			return
		}
		it.pos, it.prev = end, int32(delta)
		it.left--
	}
}

// end checks that no bytes follow the last record.
func (it *Iter) end() bool {
	if it.err == nil && (it.left < 0 || it.pos != len(it.data)) {
		it.err = fmt.Errorf("%w: the record count does not match the records", ErrInvalid)
	}
	return false
}

func (it *Iter) fail(field string) bool {
	it.err = fmt.Errorf("%w: malformed %s in the record after offset delta %d", ErrInvalid, field, it.prev)
	it.left = 0
	return false
}
