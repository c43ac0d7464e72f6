// Package pack compresses bytes once, in a form that the write-ahead log, the segments and the links between nodes all
// carry unchanged. docs/internals/formats/segment.md describes that form.
//
// Only the decoders are a part of the format. A Packer may choose another codec for each call, and the output of its
// encoders may change with their libraries, because all replicas store the bytes that their leader has produced.
package pack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// A pack is a series of chunks, followed by their CRC32C. Each chunk is compressed by itself, so that checking a large pack
// needs little memory, and an attempt to compress an image ends early.
//
//	codec (1) | size of the original (4) | size of the data (4) | data
const (
	// maxChunk is the most bytes of the original in one chunk.
	maxChunk = 1 << 20

	chunkHeaderSize = 1 + 4 + 4
	crcSize         = 4

	// decodeSlack is room after the output that lets a decoder copy in whole words.
	decodeSlack = 32
)

// codec is the compression of a chunk. The numbers are those of Kafka.
type codec byte

const (
	codecLZ4  codec = 3 // one block, without a frame
	codecZstd codec = 4 // one frame
)

// ErrCorrupt matches the errors of Check and Unpack.
var ErrCorrupt = errors.New("corrupt compressed data")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// zstdDecoder decodes as many chunks at once as there are processors. It is not created on first use, because its channel
// must not belong to a testing/synctest bubble.
var zstdDecoder, errZstdDecoder = zstd.NewReader(nil, zstd.WithDecoderConcurrency(0),
	zstd.WithDecoderMaxMemory(4*maxChunk), zstd.WithDecodeAllCapLimit(true))

// Shrinks reports whether compression from plain to packed bytes saves enough to be worth the time of all readers.
func Shrinks(packed, plain int) bool { return 3*packed <= 2*plain }

// chunkEncoder appends the compressed form of a chunk to dst. ok is false if it gives up.
type chunkEncoder func(dst, chunk []byte) (out []byte, c codec, ok bool)

// appendPack appends the pack of plain, which is not empty, to dst. It gives up as soon as the chunks so far do not shrink,
// and then returns dst with its former length.
func appendPack(dst, plain []byte, encode chunkEncoder) (out []byte, ok bool) {
	start := len(dst)
	chunks := (len(plain) + maxChunk - 1) / maxChunk
	done := 0
	for chunk := range slices.Chunk(plain, (len(plain)+chunks-1)/chunks) {
		header := len(dst)
		dst = append(dst, make([]byte, chunkHeaderSize)...)

		var c codec
		dst, c, ok = encode(dst, chunk)
		done += len(chunk)
		if !ok || !Shrinks(len(dst)-start+crcSize, done) {
			return dst[:start], false
		}

		dst[header] = byte(c)
		binary.BigEndian.PutUint32(dst[header+1:], uint32(len(chunk)))
		binary.BigEndian.PutUint32(dst[header+5:], uint32(len(dst)-header-chunkHeaderSize))
	}
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[start:], castagnoli)), true
}

// With appends the pack of plain to dst, for a caller whose output must be the same on every node. frame returns the zstd
// frame of a chunk, or nil. ok is false if plain does not shrink.
func With(dst, plain []byte, frame func(chunk []byte) []byte) (out []byte, ok bool) {
	return appendPack(dst, plain, func(dst, chunk []byte) ([]byte, codec, bool) {
		compressed := frame(chunk)
		return append(dst, compressed...), codecZstd, compressed != nil
	})
}

// Check verifies the checksum of a pack, without decompressing it.
func Check(packed []byte) error {
	end := len(packed) - crcSize
	if end < 0 || binary.BigEndian.Uint32(packed[end:]) != crc32.Checksum(packed[:end], castagnoli) {
		return fmt.Errorf("%w: checksum mismatch", ErrCorrupt)
	}
	return nil
}

// Unpack appends the original of a pack to dst. The original must have size bytes, which is all that Unpack allocates.
// After an error, dst has its former length. It is safe for concurrent use.
func Unpack(dst, packed []byte, size int) ([]byte, error) {
	if err := Check(packed); err != nil {
		return dst, err
	}
	if cap(dst)-len(dst) < size {
		dst = slices.Grow(dst, size+decodeSlack)
	}

	start := len(dst)
	for rest := packed[:len(packed)-crcSize]; len(rest) > 0; {
		if len(rest) < chunkHeaderSize {
			return dst[:start], fmt.Errorf("%w: a truncated chunk header", ErrCorrupt)
		}
		c := codec(rest[0])
		plainSize := int64(binary.BigEndian.Uint32(rest[1:]))
		dataSize := int64(binary.BigEndian.Uint32(rest[5:]))
		rest = rest[chunkHeaderSize:]

		room := min(maxChunk, start+size-len(dst))
		if plainSize > int64(room) || dataSize > int64(len(rest)) {
			return dst[:start], fmt.Errorf("%w: a chunk of %d bytes with %d bytes of data", ErrCorrupt, plainSize, dataSize)
		}

		out := dst[len(dst) : len(dst)+int(plainSize)]
		if err := decodeChunk(out, rest[:dataSize], c); err != nil {
			return dst[:start], fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		dst = dst[:len(dst)+len(out)]
		rest = rest[dataSize:]
	}

	if len(dst)-start != size {
		return dst[:start], fmt.Errorf("%w: %d bytes instead of %d", ErrCorrupt, len(dst)-start, size)
	}
	return dst, nil
}

// decodeChunk fills out with the original of a chunk's data. It may overwrite decodeSlack bytes of the capacity after out.
func decodeChunk(out, data []byte, c codec) (err error) {
	var n int
	switch {
	case c == codecLZ4:
		n, err = lz4.UncompressBlock(data, out)
	case c != codecZstd:
		return fmt.Errorf("unknown codec %d, probably from a later release", c)
	case errZstdDecoder != nil:
		return errZstdDecoder
	default:
		var decoded []byte
		decoded, err = zstdDecoder.DecodeAll(data, out[:0:min(cap(out), len(out)+decodeSlack)])
		n = len(decoded)
		copy(out, decoded) // it does nothing unless the decoder has moved to other memory
	}

	if err == nil && n != len(out) {
		err = fmt.Errorf("a chunk has %d bytes instead of %d", n, len(out))
	}
	return err
}
