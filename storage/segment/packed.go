package segment

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/record"
)

// A packed batch is one that the leader has compressed before it proposed it; see package pack. A segment stores the pack
// as a block of its own. Flushes and merges copy it, so no replica compresses the batch again.

// AppendPacked is like Append for the pack of a batch that has length bytes.
func (w *Writer) AppendPacked(packed []byte, length int, link *Link) error {
	w.EndBlock()
	if len(packed) >= MinLinkedBatch {
		w.linkable += int64(len(packed))
	}

	w.batches = append(w.batches, storedBatch{
		Location: Location{Pos: w.pos, BlockLen: int32(len(packed))},
		stored:   int32(len(packed)),
		packed:   true,
	})
	w.saved += int64(length - len(packed))
	w.writeOrLink(packed, link, 0)
	return w.err
}

// Repack is like Append for what compaction has left of a packed batch. It also compresses a batch that Append would store
// as it is. Every replica does that by itself, so it uses the encoder of the blocks, whose output is a part of the format.
func (w *Writer) Repack(batch []byte) error {
	if Compressible(batch) {
		return w.Append(batch, nil)
	}
	w.EndBlock()

	plain, buf := pack.NewBuffer(), pack.NewBuffer()
	defer plain.Release()
	defer buf.Release()
	plain.Bytes = append(append(plain.Bytes, noBaseOffset[:]...), batch[baseOffsetSize:]...)

	var ok bool
	buf.Bytes, ok = pack.With(buf.Bytes, plain.Bytes, func(chunk []byte) []byte {
		block, err := w.compressor.compress(chunk)
		w.err = cmp.Or(w.err, err)
		if block == nil {
			return nil
		}
		return block[:len(block)-crcSize]
	})
	if !ok {
		return w.Append(batch, nil)
	}
	return w.AppendPacked(buf.Bytes, len(batch), nil)
}

// Pack appends the pack of a packed batch to dst, and verifies its checksum. The error is as for Block.
func (f *File) Pack(dst []byte, e *Entry) ([]byte, error) {
	at := len(dst)
	dst = slices.Grow(dst, int(e.BlockLen))[:at+int(e.BlockLen)]
	if _, err := f.file.ReadAt(dst[at:], e.Pos); err != nil {
		return dst[:at], f.corruption(e, noEOF(err), false)
	}
	if err := pack.Check(dst[at:]); err != nil {
		return dst[:at], f.corruption(e, err, true)
	}
	return dst, nil
}

// unpack appends a packed batch to dst, without its base offset. The error is as for Block.
func (f *File) unpack(dst []byte, e *Entry) ([]byte, error) {
	stored := pack.NewBuffer()
	defer stored.Release()

	var err error
	if stored.Bytes, err = f.Pack(stored.Bytes, e); err != nil {
		return dst, err
	}
	if dst, err = pack.Unpack(dst, stored.Bytes, int(e.Length)); err != nil {
		return dst, f.corruption(e, err, true)
	}
	return dst, nil
}

// appendUnpacked is Batches for one packed batch. It decompresses straight into dst, which the caller has charged to a budget.
func (f *File) appendUnpacked(dst []byte, e *Entry) ([]byte, error) {
	at := len(dst)
	dst, err := f.unpack(dst, e)
	if err != nil {
		return dst, err
	}
	if err := record.CheckCRC(dst[at:]); err != nil {
		return dst[:at], f.corruption(e, err, true)
	}

	record.Stamp(dst[at:], e.Base, storedEpoch)
	return dst, nil
}
