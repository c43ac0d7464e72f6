package log

import (
	"errors"

	"github.com/trivium-mq/trivium/storage/pack"
)

// A log entry may hold a batch as a pack; see package pack. Such a batch has a Body of its own, whose bytes are the
// decompressed batch. Readers therefore see no difference, and the Cache pays for those bytes. A replica decompresses the batch
// only when somebody reads it. A flush copies the pack from the entry.

// packedIn locates the pack of a Body.
type packedIn struct {
	entry       *Body
	off, length int
}

// Packed returns the body of a batch of size bytes, whose pack has length bytes at position off in b. Partitions link to the
// whole result. plain is nil, or the batch itself, which is retained and must not change. The log must have a Source. Writer
// only.
func (b *Body) Packed(off, length, size int, plain []byte) *Body {
	packed := &Body{log: b.log, index: b.index, size: size, time: b.time, last: -1, packed: &packedIn{b, off, length}}
	if plain != nil {
		b.log.cache.put(&packed.item, plain)
	}
	return packed
}

// unpack returns the bytes of a packed body. uncached keeps its entry out of the cache.
func (b *Body) unpack(uncached bool) (data []byte, err error) {
	p := b.packed
	if uncached {
		data, err = p.entry.peek(nil)
	} else {
		data, err = p.entry.load()
	}
	if err != nil {
		return nil, err
	}
	return pack.Unpack(nil, data[p.off:p.off+p.length], b.size)
}

// bodyError converts the error of loading the body of the current batch. The entry has matched its checksum, so a pack that
// cannot be decompressed is the same on all replicas.
func (w *walker) bodyError(err error) error {
	if errors.Is(err, pack.ErrCorrupt) {
		return w.undecodable(err)
	}
	return err
}

// stored returns the place of the batch, or of its pack, in its log entry.
func (r *ref) stored() (entry *Body, off, length int) {
	if p := r.body.packed; p != nil {
		return p.entry, p.off, p.length
	}
	return r.body, int(r.off), int(r.length)
}

// storedLength returns the bytes that the batch takes in its log entry.
func (r *ref) storedLength() int64 {
	_, _, length := r.stored()
	return int64(length)
}
