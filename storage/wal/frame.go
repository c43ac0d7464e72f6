package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// The layout is in docs/internals/formats/wal.md. All integers are little-endian.
const (
	fileMagic      = "TRVW"
	fileVersion    = 1
	fileHeaderSize = 64

	frameHeaderSize = 48
	frameAlign      = 8

	maxExtension = 1<<16 - 1
	maxFileSize  = 1<<32 - 1 // offsets are uint32
	maxAppend    = 1 << 30   // one append goes into one file
)

// The kinds of frames.
const (
	kindRoll           = 1 + iota // first frame of a file: index = previous file, term = its end, time = number of state frames
	kindState                     // group state at the start of the file: index = first, term = next, data = pairs
	kindEntry                     // one log entry
	kindCopy                      // entry copied forward from an old file
	kindTruncatePrefix            // removes the entries below index
	kindTruncateSuffix            // removes the entries from index on
	kindStable                    // data = pairs of the stable store
	kindDrop                      // removes the group and its stable store
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// frame is the header of one frame.
type frame struct {
	dataSum uint32 // CRC32C of data and extension
	length  uint32 // bytes of data
	ext     uint16 // bytes of extension, after the data
	kind    uint8
	logType uint8
	group   uint32

	// durable is the offset up to which the file was synced when this frame was written. If that offset lies beyond an
	// invalid frame, the invalid frame was once durable, which indicates corruption rather than a torn write.
	durable uint32

	index uint64
	term  uint64
	time  int64 // append time in Unix nanoseconds; 0 = none
}

// size returns the number of bytes that the frame takes in the file.
func (f *frame) size() int64 { return frameSize(int64(f.length), int64(f.ext)) }

func frameSize(length, ext int64) int64 {
	n := frameHeaderSize + length + ext
	return (n + frameAlign - 1) &^ (frameAlign - 1)
}

// put encodes the header into b. The checksum includes the file's salt, so that message
// payloads and frames of other files are never mistaken for frames of this file.
func (f *frame) put(b []byte, salt uint32) {
	_ = b[frameHeaderSize-1]
	binary.LittleEndian.PutUint32(b[4:], f.dataSum)
	binary.LittleEndian.PutUint32(b[8:], f.length)
	binary.LittleEndian.PutUint16(b[12:], f.ext)
	b[14], b[15] = f.kind, f.logType
	binary.LittleEndian.PutUint32(b[16:], f.group)
	binary.LittleEndian.PutUint32(b[20:], f.durable)
	binary.LittleEndian.PutUint64(b[24:], f.index)
	binary.LittleEndian.PutUint64(b[32:], f.term)
	binary.LittleEndian.PutUint64(b[40:], uint64(f.time))
	binary.LittleEndian.PutUint32(b, crc32.Update(salt, castagnoli, b[4:frameHeaderSize]))
}

// getFrame decodes a header; ok is false if it is invalid.
func getFrame(b []byte, salt uint32) (f frame, ok bool) {
	if len(b) < frameHeaderSize || b[14] < kindRoll || b[14] > kindDrop {
		return f, false
	}
	if binary.LittleEndian.Uint32(b) != crc32.Update(salt, castagnoli, b[4:frameHeaderSize]) {
		return f, false
	}

	return frame{
		dataSum: binary.LittleEndian.Uint32(b[4:]),
		length:  binary.LittleEndian.Uint32(b[8:]),
		ext:     binary.LittleEndian.Uint16(b[12:]),
		kind:    b[14],
		logType: b[15],
		group:   binary.LittleEndian.Uint32(b[16:]),
		durable: binary.LittleEndian.Uint32(b[20:]),
		index:   binary.LittleEndian.Uint64(b[24:]),
		term:    binary.LittleEndian.Uint64(b[32:]),
		time:    int64(binary.LittleEndian.Uint64(b[40:])),
	}, true
}

func dataSum(data, ext []byte) uint32 {
	return crc32.Update(crc32.Update(0, castagnoli, data), castagnoli, ext)
}

// putFileHeader returns the header of a file that has size bytes.
func putFileHeader(seq uint64, salt uint32, size int64) []byte {
	b := make([]byte, fileHeaderSize)
	copy(b, fileMagic)
	b[4] = fileVersion
	binary.LittleEndian.PutUint64(b[8:], seq)
	binary.LittleEndian.PutUint32(b[16:], salt)
	binary.LittleEndian.PutUint32(b[20:], crc32.Checksum(b[:20], castagnoli))
	binary.LittleEndian.PutUint32(b[24:], uint32(size))
	binary.LittleEndian.PutUint32(b[28:], crc32.Checksum(b[:28], castagnoli))
	return b
}

// reservedSize returns the size of the file according to a header that getFileHeader has accepted.
func reservedSize(header []byte) int64 { return int64(binary.LittleEndian.Uint32(header[24:])) }

var (
	errHeader  = errors.New("corrupt file header")
	errVersion = errors.New("unsupported format version")
)

func getFileHeader(b []byte, seq uint64) (salt uint32, err error) {
	if len(b) < fileHeaderSize || string(b[:4]) != fileMagic {
		return 0, errHeader
	}

	// All versions have the first checksum, which tells another version from a corrupt version byte.
	if binary.LittleEndian.Uint32(b[20:]) != crc32.Checksum(b[:20], castagnoli) {
		return 0, errHeader
	}
	if b[4] != fileVersion {
		return 0, errVersion
	}

	if binary.LittleEndian.Uint32(b[28:]) != crc32.Checksum(b[:28], castagnoli) ||
		binary.LittleEndian.Uint64(b[8:]) != seq {
		return 0, errHeader
	}
	return binary.LittleEndian.Uint32(b[16:]), nil
}
