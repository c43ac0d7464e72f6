package segment

import (
	"encoding/binary"
	"fmt"

	"github.com/trivium-mq/trivium/storage/codec"
)

// Run describes the records of one partition in the file.
type Run struct {
	Partition uint64
	Base, End int64 // first offset, and last offset plus one
	MaxTime   int64 // highest record timestamp, ms
	Bytes     int64 // size of its batches before compression, including shared ones
	// Stored is the number of bytes that the run takes in the file: its index, and its batches after compression,
	// including shared batches.
	Stored     int64
	IndexPos   int64 // position of its first index page
	IndexBytes uint32
	Entries    uint32
	// Compacted is the offset up to which compaction has compared this run with later records: no record of the
	// partition below Compacted has the key of an earlier record in this run. It is at least Base, and may exceed End.
	Compacted  int64
	CleanBytes int64 // size of the batches below Compacted
	Horizon    int64 // earliest delete horizon of a tombstone below Compacted, in ms; 0 = none
	// FirstAppended and LastAppended are Entry.Appended of its first and last batch.
	FirstAppended, LastAppended int64
}

// Pages returns the number of index pages of the run.
func (r *Run) Pages() int { return (int(r.Entries) + PageEntries - 1) / PageEntries }

// Append appends r to a list of encoded runs, as its difference from the previous run. For the
// first, previous is the zero Run.
func (r *Run) Append(b []byte, previous *Run) []byte {
	b = codec.AppendUint(b, r.Partition-previous.Partition)
	b = codec.AppendInt(b, r.Base-previous.End)
	b = codec.AppendInt(b, r.End-r.Base)
	b = codec.AppendInt(b, r.FirstAppended-previous.LastAppended)
	b = codec.AppendInt(b, r.LastAppended-r.FirstAppended)
	b = codec.AppendInt(b, r.MaxTime-r.LastAppended)
	b = codec.AppendInt(b, r.Bytes)
	b = codec.AppendInt(b, r.Stored)
	b = codec.AppendInt(b, r.IndexPos-previous.IndexPos)
	b = codec.AppendUint(b, uint64(r.IndexBytes))
	b = codec.AppendUint(b, uint64(r.Entries))
	b = codec.AppendInt(b, r.Compacted-r.Base)
	b = codec.AppendInt(b, r.CleanBytes)
	return codec.AppendInt(b, r.Horizon)
}

// ReadNext replaces r by the run that follows it in a list that Append has written.
func (r *Run) ReadNext(d *codec.Reader) {
	r.Partition += d.Uint()
	r.Base = r.End + d.Int()
	r.End = r.Base + d.Int()
	r.FirstAppended = r.LastAppended + d.Int()
	r.LastAppended = r.FirstAppended + d.Int()
	r.MaxTime = r.LastAppended + d.Int()
	r.Bytes = d.Int()
	r.Stored = d.Int()
	r.IndexPos += d.Int()
	r.IndexBytes = uint32(d.Uint())
	r.Entries = uint32(d.Uint())
	r.Compacted = r.Base + d.Int()
	r.CleanBytes = d.Int()
	r.Horizon = d.Int()
}

// maxOffset keeps sums of an offset and a delta from overflowing.
const maxOffset = 1 << 62

// check verifies the run's offsets and that its index lies before the run table.
func (r *Run) check(tablePos int64) error {
	badOffsets := r.Base < 0 || r.End <= r.Base || r.End > maxOffset
	badIndex := r.Entries == 0 || r.Entries > r.IndexBytes || r.IndexPos < HeaderSize || r.IndexPos > tablePos-int64(r.IndexBytes)
	if badOffsets || badIndex {
		return fmt.Errorf("%w: invalid run of partition %d", ErrCorrupt, r.Partition)
	}
	return nil
}

// Table is the run table of a file.
type Table struct {
	Runs []Run // in partition order
	Pos  int64 // position of the table in the file
	// Saved is the number of bytes by which compression has shortened the file.
	Saved int64
}

const (
	// tableEndSize is the size of Table.Saved and Table.Pos, which follow the runs. Repair uses the stored Table.Pos to
	// find the table.
	tableEndSize = 16
	// typicalRunSize is the usual size of an encoded run.
	typicalRunSize = 24
)

// decodeTable decodes the bytes between pos and the footer.
func decodeTable(b []byte, pos int64) (Table, error) {
	end := len(b) - tableEndSize
	t := Table{Runs: make([]Run, 0, end/typicalRunSize), Pos: pos, Saved: int64(binary.BigEndian.Uint64(b[end:]))}
	var r Run
	for d := (codec.Reader{B: b[:end]}); len(d.B) > 0; {
		r.ReadNext(&d)
		if err := d.Err(); err != nil {
			return Table{}, fmt.Errorf("%w: run table: %w", ErrCorrupt, err)
		}
		if err := r.check(pos); err != nil {
			return Table{}, err
		}
		t.Runs = append(t.Runs, r)
	}
	return t, nil
}
