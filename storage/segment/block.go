package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/trivium-mq/trivium/storage/record"
)

// A block is a group of adjacent batches of one run, compressed as one zstd frame and followed by the frame's CRC.
// Replicas must write the same bytes, so every rule in this file is part of the format, and so is the output of the
// encoder.
const (
	// LargeBatch is the size in bytes from which a batch is stored as it is, unless the broker has
	// collected it from many small messages.
	LargeBatch = 32 << 10

	// A block ends once it holds blockBytes before compression, or PageEntries batches. A damaged block then loses no
	// more records than a damaged index page.
	blockBytes = 32 << 10
	// maxBlockBytes limits a block that consists of one large batch.
	maxBlockBytes = 2 << 20
	// smallRecord is the largest average record size, in bytes, at which a large batch is still compressed.
	smallRecord = 1 << 10
	// sampleBytes is the size of the sample that is tested before a block is compressed, if the previous block did not
	// shrink.
	sampleBytes = 4 << 10
)

// Compressible reports whether a batch may be put in a block.
func Compressible(batch []byte) bool {
	if len(batch) < record.HeaderSize || record.BatchCodec(batch) != record.None {
		return false
	}
	if len(batch) < LargeBatch {
		return true
	}
	collected := record.Attributes(batch)&record.AttrBrokerEncoded != 0
	return collected && len(batch) <= maxBlockBytes && HasSmallRecords(batch)
}

// HasSmallRecords reports whether the records of an uncompressed batch average less than 1 KiB.
func HasSmallRecords(batch []byte) bool { return len(batch)/smallRecord < int(record.Count(batch)) }

// shrinks reports whether compression saves enough to be worth the time of all readers.
func shrinks(compressed, plain []byte) bool { return 3*len(compressed) <= 2*len(plain) }

// compressor makes the blocks of one file. The zero value is ready to use.
type compressor struct {
	encoder *zstd.Encoder
	out     []byte
	failed  bool // the last block did not shrink
}

// compress returns the block for some batches, or nil if they do not shrink. The result is valid
// until the next call.
func (c *compressor) compress(plain []byte) ([]byte, error) {
	if c.failed && looksRandom(plain[:min(len(plain), sampleBytes)]) {
		return nil, nil
	}

	if c.encoder == nil {
		var err error
		c.encoder, err = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(128<<10), zstd.WithEncoderCRC(false),
			zstd.WithSingleSegment(true), zstd.WithLowerEncoderMem(true))
		if err != nil {
			return nil, fmt.Errorf("segment: create the encoder: %w", err)
		}
	}

	if c.failed && len(plain) > 2*sampleBytes {
		c.out = c.encoder.EncodeAll(plain[:sampleBytes], c.out[:0])
		if !shrinks(c.out, plain[:sampleBytes]) {
			return nil, nil
		}
	}

	c.out = c.encoder.EncodeAll(plain, c.out[:0])
	c.out = binary.BigEndian.AppendUint32(c.out, crc(c.out))
	c.failed = !shrinks(c.out, plain)
	if c.failed {
		return nil, nil
	}
	return c.out, nil
}

// CompressBlock returns the block that a segment file would begin with for some adjacent batches, or nil if they would
// be stored uncompressed. The caller owns the result.
func CompressBlock(batches []byte) ([]byte, error) {
	return new(compressor).compress(batches)
}

// decoder decompresses the blocks of all files, as many at once as there are processors.
// It is not created on first use, because its channel must not belong to a testing/synctest bubble.
var decoder, errDecoder = zstd.NewReader(nil, zstd.WithDecoderConcurrency(0),
	zstd.WithDecoderMaxMemory(maxBlockBytes), zstd.WithDecodeAllCapLimit(true))

// decodeSlack is room after the output that lets the decoder copy in whole words.
const decodeSlack = 32

// decodeBlock verifies and decompresses a block. It reuses buf if that is large enough.
func decodeBlock(buf, block []byte) ([]byte, error) {
	end := len(block) - crcSize
	if end < 0 || binary.BigEndian.Uint32(block[end:]) != crc(block[:end]) {
		return nil, errors.New("block checksum mismatch")
	}

	var frame zstd.Header
	if err := frame.Decode(block[:end]); err != nil {
		return nil, fmt.Errorf("block header: %w", err)
	}
	if !frame.HasFCS || frame.FrameContentSize > maxBlockBytes {
		return nil, errors.New("the block has no valid size")
	}

	if errDecoder != nil {
		return nil, errDecoder
	}
	plain, err := decoder.DecodeAll(block[:end], slices.Grow(buf[:0], int(frame.FrameContentSize)+decodeSlack))
	if err != nil {
		return nil, fmt.Errorf("decompress the block: %w", err)
	}
	return plain, nil
}

// readBuffers holds the buffers into which blocks are read before they are decompressed.
var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Block reads and decompresses the block of an entry. It reuses buf if that is large enough. The
// error is a *CorruptionError for the entry's offsets, unless Transient is true for it.
func (f *File) Block(buf []byte, e *Entry) ([]byte, error) {
	if e.Packed {
		return f.unpack(buf[:0], e)
	}

	stored := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(stored)

	*stored = slices.Grow((*stored)[:0], int(e.BlockLen))[:e.BlockLen]
	if _, err := f.file.ReadAt(*stored, e.Pos); err != nil {
		return nil, f.corruption(e, noEOF(err), false)
	}
	plain, err := decodeBlock(buf, *stored)
	if err != nil {
		return nil, f.corruption(e, err, true)
	}
	return plain, nil
}

// BatchIn verifies the batch of an entry in the result of Block, and returns it. The batch aliases
// block, and has no base offset. The error is a *CorruptionError.
func (f *File) BatchIn(block []byte, e *Entry) ([]byte, error) {
	end := int(e.BlockPos) + int(e.Length)
	if end > len(block) {
		return nil, f.corruption(e, errors.New("the batch lies beyond its block"), true)
	}
	batch := block[e.BlockPos:end:end]
	if err := record.CheckCRC(batch); err != nil {
		return nil, f.corruption(e, err, true)
	}
	return batch, nil
}

// BlockReader returns the result of File.Block, which it may have kept from an earlier call. The
// result must be valid until the next call.
type BlockReader interface {
	Block(f *File, e *Entry) ([]byte, error)
}

// RecentBlocks is a BlockReader for one pass over some runs. It keeps the last block, and a few MiB of blocks with
// shared batches, since a run may alternate between the blocks of many other runs. The zero value is ready to use. It
// is not safe for concurrent use.
type RecentBlocks struct {
	key         blockKey
	last        []byte
	shared      map[blockKey][]byte
	sharedBytes int
}

type blockKey struct {
	segment uint64
	pos     int64
}

const maxSharedBytes = 8 << 20

// Block implements BlockReader.
func (r *RecentBlocks) Block(f *File, e *Entry) (block []byte, err error) {
	key := blockKey{f.id, e.Pos}
	if key == r.key {
		return r.last, nil
	}
	if block, ok := r.shared[key]; ok {
		return block, nil
	}

	if !e.Shared {
		r.key = blockKey{}
		if r.last, err = f.Block(r.last, e); err == nil {
			r.key = key
		}
		return r.last, err
	}

	if block, err = f.Block(nil, e); err != nil {
		return nil, err
	}
	if r.shared == nil || r.sharedBytes > maxSharedBytes {
		r.shared, r.sharedBytes = make(map[blockKey][]byte), 0
	}
	r.shared[key] = block
	r.sharedBytes += len(block)
	return block, nil
}
