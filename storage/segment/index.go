package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/record"
)

// The index of a run is a sequence of pages, followed by the position of each page but the first:
//
//	page 0 | page 1 | ... | start of page 1 | ...
//
// A page consists of entries and their CRC. An entry is encoded as its difference from the previous entry, which takes
// four or five bytes for a message that was published alone.
const (
	// PageEntries is the number of index entries in a page, which is the unit of index reads.
	PageEntries = 128

	pageStartSize = 4
	maxPageSize   = PageEntries*(1+8*binary.MaxVarintLen64) + crcSize
)

// Entry is the index entry of one batch in a run.
type Entry struct {
	Base     int64 // offset of the batch in this run; the stored batch has none
	MaxTime  int64 // highest record timestamp, ms
	Appended int64 // when the batch was appended, ms; decreases only if the clock was set back
	Location
	Length    int32 // bytes before compression
	LastDelta int32 // last offset minus Base
	Shared    bool  // several runs may refer to the batch
	// LogAppendTime means that MaxTime is the timestamp of every record in this run, whatever
	// the stored batch says. Other runs that share the batch may keep its timestamps.
	LogAppendTime bool
	// Packed means that the batch's block is a pack, and holds no other batch.
	Packed bool
}

// Location is the place of a batch in a file.
type Location struct {
	Pos      int64 // position in the file of the batch, or of its block
	BlockLen int32 // size of the block in the file; 0 if the batch is stored as it is
	BlockPos int32 // position of the batch in the decompressed block
}

// InBlock reports whether the batch is compressed in a block.
func (l Location) InBlock() bool { return l.BlockLen > 0 }

// Last returns the last offset of the batch.
func (e *Entry) Last() int64 { return e.Base + int64(e.LastDelta) }

// StoredLen returns the size of the bytes at Pos that a read of the batch needs.
func (e *Entry) StoredLen() int64 {
	if e.InBlock() {
		return int64(e.BlockLen)
	}
	return int64(e.Length)
}

// following returns the location of a batch that directly follows e, in its block if it has one.
func (e *Entry) following() Location {
	if e.InBlock() && !e.Packed {
		return Location{e.Pos, e.BlockLen, e.BlockPos + e.Length}
	}
	return Location{Pos: e.Pos + e.StoredLen()}
}

// beforePage returns the entry that the first entry of each page is encoded against, in place of a previous entry.
func (r *Run) beforePage() Entry {
	return Entry{Base: r.Base - 1, MaxTime: r.FirstAppended, Appended: r.FirstAppended}
}

// appendEntry appends a byte of flags, the length, and the fields that do not follow from previous.
func appendEntry(b []byte, e, previous *Entry) []byte {
	gap := e.Base - previous.Last() - 1
	elapsed := e.Appended - previous.Appended
	skew := e.MaxTime - previous.MaxTime - elapsed
	moved := e.Location != previous.following()

	b = codec.AppendFlags(b, e.Shared, e.LogAppendTime, gap != 0, e.LastDelta != 0, elapsed != 0, skew != 0, moved, e.Packed)
	b = codec.AppendUint(b, uint64(e.Length))
	if gap != 0 {
		b = codec.AppendInt(b, gap)
	}
	if e.LastDelta != 0 {
		b = codec.AppendUint(b, uint64(e.LastDelta))
	}
	if elapsed != 0 {
		b = codec.AppendInt(b, elapsed)
	}
	if skew != 0 {
		b = codec.AppendInt(b, skew)
	}
	if moved {
		b = codec.AppendInt(b, e.Pos-previous.Pos)
		b = codec.AppendUint(b, uint64(e.BlockLen))
		b = codec.AppendUint(b, uint64(e.BlockPos))
	}
	return b
}

// readEntry is the inverse of appendEntry.
func readEntry(d *codec.Reader, previous *Entry) Entry {
	e := Entry{Base: previous.Last() + 1, MaxTime: previous.MaxTime, Appended: previous.Appended, Location: previous.following()}
	var gap, several, elapsed, skew, moved bool
	d.Flags(&e.Shared, &e.LogAppendTime, &gap, &several, &elapsed, &skew, &moved, &e.Packed)
	e.Length = int32(d.UpTo(record.MaxBatchBytes))
	if gap {
		e.Base += d.Int()
	}
	if several {
		e.LastDelta = int32(d.UpTo(math.MaxInt32))
	}
	if elapsed {
		ms := d.Int()
		e.Appended += ms
		e.MaxTime += ms
	}
	if skew {
		e.MaxTime += d.Int()
	}
	if moved {
		e.Pos = previous.Pos + d.Int()
		e.BlockLen = int32(d.UpTo(max(maxBlockBytes, int(e.Length))))
		e.BlockPos = int32(d.UpTo(maxBlockBytes))
	}
	return e
}

// decodePage verifies and decodes a page of r that has n entries.
func decodePage(b []byte, r *Run, n int) ([]Entry, error) {
	end := len(b) - crcSize
	if binary.BigEndian.Uint32(b[end:]) != crc(b[:end]) {
		return nil, errors.New("index page checksum mismatch")
	}

	d := codec.Reader{B: b[:end]}
	entries := make([]Entry, n)
	previous := r.beforePage()
	for i := range entries {
		e := readEntry(&d, &previous)
		badOffsets := e.Base <= previous.Last() || e.Base >= r.End || e.Last() >= r.End
		badLocation := e.Length == 0 || e.Pos < HeaderSize || e.Pos > r.IndexPos-e.StoredLen() || e.BlockPos < 0
		badPack := e.Packed && (e.BlockLen == 0 || e.BlockPos != 0)
		if badOffsets || badLocation || badPack {
			return nil, fmt.Errorf("invalid index entry for offset %d", e.Base)
		}
		entries[i] = e
		previous = e
	}
	return entries, d.Done()
}

// Page reads and verifies index page i of the run. The error is a *CorruptionError for all offsets
// of the run, unless Transient is true for it.
func (f *File) Page(r *Run, i int) ([]Entry, error) {
	fail := func(pos, length int64, err error, permanent bool) ([]Entry, error) {
		if Transient(err) {
			return nil, err
		}
		return nil, &CorruptionError{
			File:      f.name,
			Pos:       pos,
			Length:    length,
			First:     r.Base,
			Last:      r.End - 1,
			Err:       err,
			Permanent: permanent,
		}
	}

	last := r.Pages() - 1
	starts := int64(r.IndexBytes) - int64(last)*pageStartSize
	from, to := int64(0), starts
	if last > 0 {
		lo, hi := max(i-1, 0), min(i+1, last)
		pos, length := r.IndexPos+starts+int64(lo)*pageStartSize, int64(hi-lo)*pageStartSize
		b, err := f.read(pos, length)
		if err != nil {
			return fail(pos, length, err, false)
		}
		if i > 0 {
			from = int64(binary.BigEndian.Uint32(b))
		}
		if i < last {
			to = int64(binary.BigEndian.Uint32(b[length-pageStartSize:]))
		}
	}
	if to > starts || to-from <= crcSize || to-from > maxPageSize {
		return fail(r.IndexPos, int64(r.IndexBytes), errors.New("invalid position of an index page"), true)
	}

	b, err := f.read(r.IndexPos+from, to-from)
	if err != nil {
		return fail(r.IndexPos+from, to-from, err, false)
	}
	entries, err := decodePage(b, r, min(PageEntries, int(r.Entries)-i*PageEntries))
	if err != nil { // the page or its position is damaged
		return fail(r.IndexPos+from, int64(r.IndexBytes)-from, err, true)
	}
	return entries, nil
}
