package pack

import (
	"bytes"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Effort is the operator's choice of compression. The values are those of the setting storage.compression.
type Effort string

// The efforts. The zero value is Auto.
const (
	Auto Effort = "auto"
	Off  Effort = "off"
	LZ4  Effort = "lz4"
	Zstd Effort = "zstd"
)

// Use says what a pack is for, which decides its codec.
type Use uint8

const (
	// Replicated bytes cross the network. With Auto they get zstd within a budget of processor time, and LZ4 beyond it.
	Replicated Use = iota
	// Local bytes only go to this node's disk. With Auto they get LZ4.
	Local
	// SmallRecords always get zstd, because segments would be half as large again with LZ4.
	SmallRecords
)

// MinSize is the size in bytes up to which a pack saves too little.
const MinSize = 4 << 10

const (
	// zstdRate is how many bytes a second Auto compresses with zstd, for each processor. That takes about a sixth of it.
	zstdRate = 32 << 20
	// zstdBurst is how long unused budget accumulates.
	zstdBurst = 250 * time.Millisecond
	// maxZstdEncoders bounds the memory of the encoders, each of which keeps about 2 MiB.
	maxZstdEncoders = 8
)

// Packer compresses for all data groups of a node. It is safe for concurrent use. A nil Packer is never enabled.
type Packer struct {
	// Logged counts the batches that this node has proposed as a leader, and Forwarded the publishes that it has sent to
	// other leaders. Their callers count them, whether or not they were packed.
	Logged, Forwarded Totals

	effort  Effort
	allowed func() bool
	zstd    func() (*zstd.Encoder, error)
	encode  func(dst, chunk []byte, c codec) ([]byte, error) // tests replace it

	faults atomic.Uint64

	mu       sync.Mutex
	budget   float64 // bytes that zstd may still take; see zstdRate
	refilled time.Time
}

// Totals counts bytes before and after compression. It is safe for concurrent use.
type Totals struct{ Before, After atomic.Uint64 }

// Add counts plain bytes that have become stored bytes.
func (t *Totals) Add(plain, stored int) {
	t.Before.Add(uint64(plain))
	t.After.Add(uint64(stored))
}

// New returns a Packer. allowed reports whether every reader knows packs. It is called often, and must not block.
func New(effort Effort, allowed func() bool) *Packer {
	if effort == "" {
		effort = Auto
	}

	p := &Packer{effort: effort, allowed: allowed}
	p.encode = p.encodeChunk
	p.zstd = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderCRC(false),
			zstd.WithWindowSize(maxChunk), zstd.WithLowerEncoderMem(true),
			zstd.WithEncoderConcurrency(min(runtime.GOMAXPROCS(0), maxZstdEncoders)))
	})
	return p
}

// Enabled reports whether callers should pack now.
func (p *Packer) Enabled() bool { return p != nil && p.effort != Off && p.allowed() }

// Effort returns the operator's choice.
func (p *Packer) Effort() Effort { return p.effort }

// Faults returns how often an encoder has failed, or its output has differed from its input after decompression.
func (p *Packer) Faults() uint64 { return p.faults.Load() }

// Pack appends the pack of plain, which is not empty, to dst. ok is false if plain does not shrink to two thirds, and dst then
// has its former length.
//
// Pack decompresses each chunk and compares it with the original, because the output of a faulty encoder would reach every
// replica under a valid checksum.
func (p *Packer) Pack(dst, plain []byte, use Use) (out []byte, ok bool) {
	return appendPack(dst, plain, func(dst, chunk []byte) ([]byte, codec, bool) {
		c := p.choose(use, len(chunk))
		out, err := p.encode(dst, chunk, c)
		if err != nil {
			p.faults.Add(1)
			return dst, c, false
		}

		data := out[len(dst):]
		if len(data) >= len(chunk) {
			return out, c, false
		}
		if !restores(data, chunk, c) {
			p.faults.Add(1)
			return out, c, false
		}
		return out, c, true
	})
}

// choose returns the codec for a chunk of size bytes.
func (p *Packer) choose(use Use, size int) codec {
	switch {
	case p.effort == Zstd, use == SmallRecords:
		return codecZstd
	case p.effort == Auto && use == Replicated && p.spendOnZstd(size):
		return codecZstd
	}
	return codecLZ4
}

// spendOnZstd takes size bytes from the budget, and reports whether any was left.
func (p *Packer) spendOnZstd(size int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	rate := float64(zstdRate) * float64(runtime.GOMAXPROCS(0))
	p.budget = min(p.budget+now.Sub(p.refilled).Seconds()*rate, zstdBurst.Seconds()*rate)
	p.refilled = now

	if p.budget <= 0 {
		return false
	}
	p.budget -= float64(size)
	return true
}

var lz4Compressors = sync.Pool{New: func() any { return new(lz4.Compressor) }}

// encodeChunk appends the compressed form of a chunk to dst.
func (p *Packer) encodeChunk(dst, chunk []byte, c codec) ([]byte, error) {
	if c == codecZstd {
		encoder, err := p.zstd()
		if err != nil {
			return dst, err
		}
		return encoder.EncodeAll(chunk, dst), nil
	}

	compressor := lz4Compressors.Get().(*lz4.Compressor)
	defer lz4Compressors.Put(compressor)

	bound := lz4.CompressBlockBound(len(chunk))
	dst = slices.Grow(dst, bound)
	n, err := compressor.CompressBlock(chunk, dst[len(dst):len(dst)+bound])
	return dst[:len(dst)+n], err
}

// restores reports whether data decompresses to chunk.
func restores(data, chunk []byte, c codec) bool {
	buf := NewBuffer()
	defer buf.Release()

	buf.Bytes = slices.Grow(buf.Bytes, len(chunk)+decodeSlack)[:len(chunk)]
	return decodeChunk(buf.Bytes, data, c) == nil && bytes.Equal(buf.Bytes, chunk)
}

// Buffer is reusable memory for a pack or its original.
type Buffer struct{ Bytes []byte }

// maxPooled is the capacity in bytes up to which a Buffer is kept for reuse.
const maxPooled = 2 * maxChunk

var buffers = sync.Pool{New: func() any { return new(Buffer) }}

// NewBuffer returns an empty Buffer, which may have capacity.
func NewBuffer() *Buffer { return buffers.Get().(*Buffer) }

// Release offers b for reuse. The caller must keep no reference to its bytes.
func (b *Buffer) Release() {
	if cap(b.Bytes) <= maxPooled {
		b.Bytes = b.Bytes[:0]
		buffers.Put(b)
	}
}
