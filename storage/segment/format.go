// Package segment reads and writes segment files, which hold the flushed records of a
// data group, grouped by partition (docs/internals/formats/segment.md).
//
//	header | batches and blocks | index pages of each run | run table | footer
//
// A batch is stored once, as a Kafka record batch. Small batches are compressed together in
// blocks. A run is the part of one partition in the file. Its index has one entry per batch,
// so the runs of several partitions can share a batch.
package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// Version is the version byte of the format.
const Version = 4

// Sizes of the parts in bytes.
const (
	HeaderSize = 32
	FooterSize = 32
	crcSize    = 4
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
	if e.First > e.Last {
		return fmt.Sprintf("%v: %s at %d, %d bytes: %v", ErrCorrupt, e.File, e.Pos, e.Length, e.Err)
	}
	return fmt.Sprintf("%v: %s at %d, %d bytes, offsets %d to %d: %v",
		ErrCorrupt, e.File, e.Pos, e.Length, e.First, e.Last, e.Err)
}

// Unwrap makes errors.Is match ErrCorrupt and the cause.
func (e *CorruptionError) Unwrap() []error { return []error{ErrCorrupt, e.Err} }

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

// decodeHeader checks the checksum before the version, so that a corrupt version byte counts as corruption.
func decodeHeader(b []byte) (id uint64, err error) {
	if string(b[:len(headMagic)]) != headMagic {
		return 0, fmt.Errorf("%w: no segment header", ErrCorrupt)
	}
	if binary.BigEndian.Uint32(b[HeaderSize-crcSize:]) != crc(b[:HeaderSize-crcSize]) {
		return 0, fmt.Errorf("%w: header checksum mismatch", ErrCorrupt)
	}
	if v := b[len(headMagic)]; v != Version {
		return 0, fmt.Errorf("%w: %d", ErrVersion, v)
	}
	return binary.BigEndian.Uint64(b[8:]), nil
}

// footer is the fixed-size end of the file.
type footer struct {
	tablePos int64
	tableCRC uint32 // CRC of the bytes from tablePos to the footer
	checksum uint64 // XXH64 of every byte before the footer
}

// encode returns the footer's fields, followed by its own CRC and the end magic.
func (f *footer) encode() []byte {
	b := make([]byte, 0, FooterSize)
	b = binary.BigEndian.AppendUint64(b, uint64(f.tablePos))
	b = binary.BigEndian.AppendUint32(b, f.tableCRC)
	b = binary.BigEndian.AppendUint64(b, f.checksum)
	b = binary.BigEndian.AppendUint32(b, crc(b))
	return append(b, tailMagic...)
}

// decodeFooter decodes the footer and checks its position against the file size.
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
		tableCRC: binary.BigEndian.Uint32(b[8:]),
		checksum: binary.BigEndian.Uint64(b[12:]),
	}
	if f.tablePos < HeaderSize || f.tablePos > size-FooterSize-tableEndSize {
		return footer{}, fmt.Errorf("%w: footer does not fit a file of %d bytes", ErrCorrupt, size)
	}
	return f, nil
}
