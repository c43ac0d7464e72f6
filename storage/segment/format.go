// Package segment reads and writes segment files, which hold the flushed records of a
// data group, grouped by partition (docs/internals/formats/segment.md).
//
//	header | batches | index pages of each run | run table | footer
//
// A batch is stored once, as a Kafka record batch. A run is the part of one partition in
// the file. Its index has one entry per batch, so the runs of several partitions can
// share a batch.
package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/trivium-mq/trivium/storage/record"
)

// Version is the version byte of the format.
const Version = 3

// Sizes of the parts in bytes.
const (
	HeaderSize = 32
	EntrySize  = 40
	RunSize    = 96
	FooterSize = 64

	// PageEntries is the number of index entries that share one CRC. A page takes about
	// 5 KiB and is the unit of index reads.
	PageEntries = 128
	pageSize    = PageEntries*EntrySize + crcSize
	crcSize     = 4
)

const (
	headMagic = "TRIVSEG" // followed by the version byte
	tailMagic = "TRSEGEND"
)

var (
	// ErrCorrupt reports that the bytes on disk differ from those written. Reads return
	// it as a *CorruptionError.
	ErrCorrupt = errors.New("segment: corrupt data")
	// ErrVersion is returned for a file of an unsupported format version.
	ErrVersion = errors.New("segment: unknown format version")
)

// CorruptionError identifies unreadable bytes and the partition offsets that they hold.
// It matches ErrCorrupt.
type CorruptionError struct {
	File        string
	Pos         int64 // position of the unreadable bytes
	Length      int64
	First, Last int64 // affected offsets; First > Last if there are none
	Err         error // cause
	// Permanent is true if the bytes were read and failed their check, so that a retry
	// cannot succeed. It is false after an I/O error, which may be transient.
	Permanent bool
}

func (e *CorruptionError) Error() string {
	return fmt.Sprintf("%v: %s at %d, %d bytes, offsets %d to %d: %v", ErrCorrupt, e.File, e.Pos, e.Length, e.First, e.Last, e.Err)
}

// Unwrap makes errors.Is match ErrCorrupt and the cause.
func (e *CorruptionError) Unwrap() []error { return []error{ErrCorrupt, e.Err} }

// Entry is the index entry of one batch in a run.
type Entry struct {
	Base      int64 // offset of the batch in this run; the stored batch may carry another
	Pos       int64 // in the file
	Length    int32 // bytes
	LastDelta int32 // last offset minus Base
	MaxTime   int64 // highest record timestamp, ms
	Appended  int64 // when the batch was appended, ms; decreases only if the clock was set back
	Shared    bool  // several runs may refer to the batch
	// LogAppendTime means that MaxTime is the timestamp of every record in this run, whatever
	// the stored batch says. Other runs that share the batch may keep its timestamps.
	LogAppendTime bool
}

// Flags in the top bits of an entry's stored length.
const (
	sharedBit        = 1 << 31
	logAppendTimeBit = 1 << 30
)

// Last returns the last offset of the batch.
func (e *Entry) Last() int64 { return e.Base + int64(e.LastDelta) }

// Run describes the records of one partition in the file.
type Run struct {
	Partition uint64
	Base, End int64 // first offset, and last offset plus one
	MaxTime   int64 // highest record timestamp, ms
	Bytes     int64 // size of its batches, including shared ones
	IndexPos  int64 // position of its first index page
	Entries   uint32
	// Compacted is at least Base, and may exceed End. No record of the partition below that
	// offset has the key of an earlier record in this run.
	Compacted  int64
	CleanBytes int64 // size of the batches below Compacted
	Horizon    int64 // earliest delete horizon of a tombstone below Compacted, in ms; 0 = none
	// FirstAppended and LastAppended are Entry.Appended of its first and last batch.
	FirstAppended, LastAppended int64
}

// pages returns the number of index pages of the run.
func (r *Run) pages() int { return (int(r.Entries) + PageEntries - 1) / PageEntries }

// footer is the fixed-size end of the file.
type footer struct {
	tablePos int64
	dataEnd  int64 // batches are in [HeaderSize, dataEnd)
	batches  uint64
	runs     uint32
	tableCRC uint32
	checksum uint64 // XXH64 of every byte before the footer
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func crc(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// encodeHeader returns the magic, version, ID, 12 zero bytes and CRC.
func encodeHeader(id uint64) []byte {
	b := make([]byte, HeaderSize)
	copy(b, headMagic)
	b[len(headMagic)] = Version
	binary.BigEndian.PutUint64(b[8:], id)
	binary.BigEndian.PutUint32(b[HeaderSize-crcSize:], crc(b[:HeaderSize-crcSize]))
	return b
}

func decodeHeader(b []byte) (id uint64, err error) {
	if string(b[:len(headMagic)]) != headMagic {
		return 0, fmt.Errorf("%w: no segment header", ErrCorrupt)
	}
	if v := b[len(headMagic)]; v != Version {
		return 0, fmt.Errorf("%w: %d", ErrVersion, v)
	}
	if binary.BigEndian.Uint32(b[HeaderSize-crcSize:]) != crc(b[:HeaderSize-crcSize]) {
		return 0, fmt.Errorf("%w: header checksum mismatch", ErrCorrupt)
	}
	return binary.BigEndian.Uint64(b[8:]), nil
}

func appendEntry(b []byte, e *Entry) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(e.Base))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Pos))
	length := uint32(e.Length)
	if e.Shared {
		length |= sharedBit
	}
	if e.LogAppendTime {
		length |= logAppendTimeBit
	}
	b = binary.BigEndian.AppendUint32(b, length)
	b = binary.BigEndian.AppendUint32(b, uint32(e.LastDelta))
	b = binary.BigEndian.AppendUint64(b, uint64(e.MaxTime))
	return binary.BigEndian.AppendUint64(b, uint64(e.Appended))
}

func decodeEntry(b []byte) Entry {
	length := binary.BigEndian.Uint32(b[16:])
	return Entry{
		Base:      int64(binary.BigEndian.Uint64(b)),
		Pos:       int64(binary.BigEndian.Uint64(b[8:])),
		Length:    int32(length &^ (sharedBit | logAppendTimeBit)),
		Shared:    length&sharedBit != 0,
		LastDelta: int32(binary.BigEndian.Uint32(b[20:])),
		MaxTime:   int64(binary.BigEndian.Uint64(b[24:])),
		Appended:  int64(binary.BigEndian.Uint64(b[32:])),

		LogAppendTime: length&logAppendTimeBit != 0,
	}
}

func appendRun(b []byte, r *Run) []byte {
	b = binary.BigEndian.AppendUint64(b, r.Partition)
	b = binary.BigEndian.AppendUint64(b, uint64(r.Base))
	b = binary.BigEndian.AppendUint64(b, uint64(r.End))
	b = binary.BigEndian.AppendUint64(b, uint64(r.MaxTime))
	b = binary.BigEndian.AppendUint64(b, uint64(r.Bytes))
	b = binary.BigEndian.AppendUint64(b, uint64(r.IndexPos))
	b = binary.BigEndian.AppendUint32(b, r.Entries)
	b = binary.BigEndian.AppendUint32(b, 0)
	b = binary.BigEndian.AppendUint64(b, uint64(r.Compacted))
	b = binary.BigEndian.AppendUint64(b, uint64(r.CleanBytes))
	b = binary.BigEndian.AppendUint64(b, uint64(r.Horizon))
	b = binary.BigEndian.AppendUint64(b, uint64(r.FirstAppended))
	return binary.BigEndian.AppendUint64(b, uint64(r.LastAppended))
}

func decodeRun(b []byte) Run {
	return Run{
		Partition:  binary.BigEndian.Uint64(b),
		Base:       int64(binary.BigEndian.Uint64(b[8:])),
		End:        int64(binary.BigEndian.Uint64(b[16:])),
		MaxTime:    int64(binary.BigEndian.Uint64(b[24:])),
		Bytes:      int64(binary.BigEndian.Uint64(b[32:])),
		IndexPos:   int64(binary.BigEndian.Uint64(b[40:])),
		Entries:    binary.BigEndian.Uint32(b[48:]),
		Compacted:  int64(binary.BigEndian.Uint64(b[56:])),
		CleanBytes: int64(binary.BigEndian.Uint64(b[64:])),
		Horizon:    int64(binary.BigEndian.Uint64(b[72:])),

		FirstAppended: int64(binary.BigEndian.Uint64(b[80:])),
		LastAppended:  int64(binary.BigEndian.Uint64(b[88:])),
	}
}

// encode returns the footer's fields, followed by its own CRC and the end magic.
func (f *footer) encode() []byte {
	b := make([]byte, 0, FooterSize)
	b = binary.BigEndian.AppendUint64(b, uint64(f.tablePos))
	b = binary.BigEndian.AppendUint64(b, uint64(f.dataEnd))
	b = binary.BigEndian.AppendUint64(b, f.batches)
	b = binary.BigEndian.AppendUint32(b, f.runs)
	b = binary.BigEndian.AppendUint32(b, f.tableCRC)
	b = binary.BigEndian.AppendUint64(b, f.checksum)
	b = append(b, make([]byte, 12)...)
	b = binary.BigEndian.AppendUint32(b, crc(b))
	return append(b, tailMagic...)
}

// decodeFooter decodes the footer and checks its positions against the file size.
func decodeFooter(b []byte, size int64) (footer, error) {
	const crcPos = FooterSize - len(tailMagic) - crcSize
	if string(b[crcPos+crcSize:]) != tailMagic {
		return footer{}, fmt.Errorf("%w: no footer", ErrCorrupt)
	}
	if binary.BigEndian.Uint32(b[crcPos:]) != crc(b[:crcPos]) {
		return footer{}, fmt.Errorf("%w: footer checksum mismatch", ErrCorrupt)
	}

	f := footer{
		tablePos: int64(binary.BigEndian.Uint64(b)),
		dataEnd:  int64(binary.BigEndian.Uint64(b[8:])),
		batches:  binary.BigEndian.Uint64(b[16:]),
		runs:     binary.BigEndian.Uint32(b[24:]),
		tableCRC: binary.BigEndian.Uint32(b[28:]),
		checksum: binary.BigEndian.Uint64(b[32:]),
	}
	if f.dataEnd < HeaderSize || f.tablePos < f.dataEnd || f.tablePos+int64(f.runs)*RunSize != size-FooterSize {
		return footer{}, fmt.Errorf("%w: footer does not fit a file of %d bytes", ErrCorrupt, size)
	}
	return f, nil
}

// maxOffset keeps sums of an offset and a delta from overflowing.
const maxOffset = 1 << 62

// check verifies the run's offsets and that its index lies in the index area.
func (r *Run) check(f *footer) error {
	end := r.IndexPos + int64(r.Entries)*EntrySize + int64(r.pages())*crcSize
	if r.Entries == 0 || r.Base < 0 || r.End <= r.Base || r.End > maxOffset ||
		r.IndexPos < f.dataEnd || r.IndexPos > f.tablePos || end > f.tablePos {
		return fmt.Errorf("%w: invalid run of partition %d", ErrCorrupt, r.Partition)
	}
	return nil
}

// check verifies that the entry is within the run and that its batch lies in the data
// area.
func (e *Entry) check(r *Run, dataEnd int64) error {
	if e.Base < r.Base || e.LastDelta < 0 || e.Last() >= r.End || e.Length <= 0 || e.Length > record.MaxBatchBytes ||
		e.Pos < HeaderSize || e.Pos > dataEnd-int64(e.Length) {
		return fmt.Errorf("%w: invalid index entry for offset %d", ErrCorrupt, e.Base)
	}
	return nil
}
