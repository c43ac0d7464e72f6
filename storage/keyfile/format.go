// Package keyfile reads and writes the files that hold a data group's KV state at a
// checkpoint (docs/internals/formats/checkpoint.md). A base file has all keys; a delta has those
// written or deleted since the previous file. In a chain of files, the last one that
// contains a key wins. Entries are sorted by key, so a chain can be merged with little
// memory.
//
//	header | blocks of entries | footer
//
// A file is written sequentially under a name ending in ".tmp", synced and renamed, and
// its directory is synced. A reader verifies each block before using it, and the whole
// file against the checkpoint that lists it.
package keyfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
)

// Version is the version byte of the format.
const Version = 1

// The layout. Integers are big endian.
const (
	magic      = "TRVKEYS" // followed by the version byte
	endMagic   = "TRVKEND\x00"
	headerSize = 32
	footerSize = 32
	blockHead  = 8 // length, CRC32C

	// blockBytes is the size at which a block is written. An entry is never split.
	blockBytes = 64 << 10

	// MaxKey and MaxValue bound an entry, in bytes.
	MaxKey   = 64 << 10
	MaxValue = 64 << 20
	maxBlock = blockBytes + MaxKey + MaxValue + 32
)

// TempSuffix ends the names of files that are being written.
const TempSuffix = ".tmp"

var (
	// ErrCorrupt reports that the bytes on disk differ from those written.
	ErrCorrupt = errors.New("keyfile: corrupt file")
	// ErrVersion is returned for a file of an unsupported format version.
	ErrVersion = errors.New("keyfile: unknown format version")
)

// Kind distinguishes base files from deltas.
type Kind uint8

// The kinds.
const (
	Base  Kind = 1 // all keys
	Delta Kind = 2 // keys changed since the previous file
)

// Meta identifies a file and its content.
type Meta struct {
	Kind  Kind
	Index uint64 // log index of its checkpoint
	Size  int64  // bytes
	Sum   uint32 // CRC32C of all its bytes
}

// Name returns the base name of the file.
func (m Meta) Name() string {
	if m.Kind == Base {
		return fmt.Sprintf("%016x.base", m.Index)
	}
	return fmt.Sprintf("%016x.delta", m.Index)
}

// IsName reports whether name is the base name of a complete or temporary key file.
func IsName(name string) bool {
	name = strings.TrimSuffix(name, TempSuffix)
	return strings.HasSuffix(name, ".base") || strings.HasSuffix(name, ".delta")
}

// Entry is a key with its value, or a deletion.
type Entry struct {
	Key, Value []byte
	Index      uint64 // log index that wrote it
	Deleted    bool
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (m Meta) header() []byte {
	b := make([]byte, headerSize)
	copy(b, magic)
	b[7] = Version
	b[8] = byte(m.Kind)
	binary.BigEndian.PutUint64(b[16:], m.Index)
	binary.BigEndian.PutUint32(b[28:], crc32.Checksum(b[:28], castagnoli))
	return b
}

func (m Meta) checkHeader(b []byte) error {
	switch {
	case string(b[:7]) != magic:
		return fmt.Errorf("%w: no header", ErrCorrupt)
	case binary.BigEndian.Uint32(b[28:]) != crc32.Checksum(b[:28], castagnoli):
		return fmt.Errorf("%w: header checksum mismatch", ErrCorrupt)
	case b[7] != Version:
		return fmt.Errorf("%w %d", ErrVersion, b[7])
	case string(b) != string(m.header()):
		return fmt.Errorf("%w: header does not match the checkpoint", ErrCorrupt)
	}
	return nil
}

// encodeFooter encodes the number of entries and their size without block headers.
func encodeFooter(count, bytes uint64) []byte {
	b := make([]byte, 0, footerSize)
	b = binary.BigEndian.AppendUint64(b, count)
	b = binary.BigEndian.AppendUint64(b, bytes)
	b = append(b, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	return append(b, endMagic...)
}

func appendEntry(b []byte, e *Entry) []byte {
	b = binary.AppendUvarint(b, e.Index)
	b = binary.AppendUvarint(b, uint64(len(e.Key)))
	b = append(b, e.Key...)
	if e.Deleted {
		return append(b, 0)
	}
	b = append(b, 1)
	b = binary.AppendUvarint(b, uint64(len(e.Value)))
	return append(b, e.Value...)
}

var errEntry = fmt.Errorf("%w: malformed entry", ErrCorrupt)

// takeEntry decodes the entry at the start of b. Its slices alias b.
func takeEntry(b []byte) (e Entry, rest []byte, err error) {
	field := func(limit uint64) ([]byte, bool) {
		n, w := binary.Uvarint(b)
		if w <= 0 || n > limit || n > uint64(len(b)-w) {
			return nil, false
		}
		v := b[w : w+int(n) : w+int(n)]
		b = b[w+int(n):]
		return v, true
	}

	index, w := binary.Uvarint(b)
	if w <= 0 {
		return e, nil, errEntry
	}

	e.Index, b = index, b[w:]
	var ok bool
	if e.Key, ok = field(MaxKey); !ok || len(b) == 0 || b[0] > 1 {
		return e, nil, errEntry
	}

	e.Deleted, b = b[0] == 0, b[1:]
	if !e.Deleted {
		if e.Value, ok = field(MaxValue); !ok {
			return e, nil, errEntry
		}
	}
	return e, b, nil
}
