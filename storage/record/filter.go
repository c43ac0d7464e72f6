package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Filter removes records from batches, for log compaction. It reuses its buffers and
// encoders, and is not safe for concurrent use. The zero value is ready to use.
//
// Replicas must produce identical bytes, so Filter uses only encoders that go.mod pins, and whose
// output does not depend on the CPU. The standard library's gzip changes with the version of Go.
// Snappy depends on the CPU, so snappy batches are rewritten with gzip, which every client can read.
type Filter struct {
	Decompressor *Decompressor // nil has the default limits

	kept, rebased []byte
	out           bytes.Buffer
	gzip          *gzip.Writer
	lz4           *lz4.Writer
	zstd          *zstd.Encoder
}

// IsTombstone reports whether the record deletes its key from a compacted log.
func (v *View) IsTombstone() bool { return v.Key != nil && v.Value == nil }

// DeleteHorizon returns the time in ms after which compaction may remove the tombstones
// of the batch (KIP-534), or 0 if none is set.
func DeleteHorizon(batch []byte) int64 {
	if Attributes(batch)&AttrDeleteHorizon == 0 {
		return 0
	}
	return FirstTimestamp(batch)
}

// Apply returns batch without the records for which keep returns false, and whether a tombstone remains. Offsets,
// timestamps and producer fields do not change, and the result may have no records. If a tombstone remains in a batch
// without a delete horizon, and horizon is not 0, horizon becomes the batch's delete horizon.
//
// The result is batch itself if nothing changed. Otherwise it is valid until the next call.
func (f *Filter) Apply(batch []byte, horizon int64, keep func(*View) bool) (out []byte, tombstones bool, err error) {
	var it Iter
	if err := it.Reset(batch, f.Decompressor); err != nil {
		return nil, false, err
	}

	f.kept = f.kept[:0]
	count, maxTS := int32(0), int64(NoTimestamp)
	for v := it.View(); it.Next(); {
		if keep(v) {
			f.kept = append(f.kept, it.data[it.pos-v.Size:it.pos]...)
			count = count + 1
			maxTS = max(maxTS, v.Timestamp)
			tombstones = tombstones || v.IsTombstone()
		}
	}

	if err := it.Err(); err != nil {
		return nil, false, err
	}
	records := f.kept
	attributes := Attributes(batch)
	first := FirstTimestamp(batch)

	if tombstones && horizon != 0 && attributes&AttrDeleteHorizon == 0 {
		// The horizon replaces the base timestamp, so the timestamp deltas change. If longer deltas would push a huge
		// batch over the size limits, the batch gets no horizon and keeps its tombstones.
		f.rebased = appendRebased(f.rebased[:0], records, first-horizon)
		if len(f.rebased) <= min(MaxBatchBytes-HeaderSize, f.Decompressor.limit(MaxBatchBytes)) {
			records = f.rebased
			attributes = attributes | AttrDeleteHorizon
			first = horizon
		}
	}

	if count == Count(batch) && attributes == Attributes(batch) {
		return batch, tombstones, nil
	}
	f.out.Reset()
	f.out.Write(batch[:HeaderSize])
	codec, err := f.compress(records, BatchCodec(batch))
	if err != nil {
		return nil, false, fmt.Errorf("record: recompress a filtered batch: %w", err)
	}

	out = f.out.Bytes()
	binary.BigEndian.PutUint32(out[posLength:], uint32(len(out)-lengthOverhead))
	binary.BigEndian.PutUint16(out[posAttributes:], uint16(attributes&^AttrCodecMask|int16(codec)))
	binary.BigEndian.PutUint64(out[posFirstTime:], uint64(first))
	binary.BigEndian.PutUint64(out[posMaxTime:], uint64(maxTS))
	binary.BigEndian.PutUint32(out[posCount:], uint32(count))
	setCRC(out)
	return out, tombstones, nil
}

// Compress takes an uncompressed batch and returns it with its records compressed, or uncompressed if compression would
// not make it smaller. The result is valid until the next call.
func (f *Filter) Compress(batch []byte, codec Codec) ([]byte, error) {
	if codec == None {
		return batch, nil
	}

	f.out.Reset()
	f.out.Write(batch[:HeaderSize])
	codec, err := f.compress(batch[HeaderSize:], codec)
	if err != nil {
		return nil, fmt.Errorf("record: compress a batch: %w", err)
	}

	return finishCompressed(f.out.Bytes(), batch, codec), nil
}

// CompressChecked is like Compress for a batch that only one node compresses, and so also writes snappy. It returns a new
// batch, which it has decompressed and compared with the original, or else batch itself.
func (f *Filter) CompressChecked(batch []byte, codec Codec) []byte {
	var out []byte
	if codec == Snappy {
		out = finishCompressed(slices.Concat(batch[:HeaderSize], s2.EncodeSnappy(nil, batch[HeaderSize:])), batch, codec)
	} else if compressed, err := f.Compress(batch, codec); err == nil {
		out = slices.Clone(compressed)
	}
	if out == nil || len(out) >= len(batch) {
		return batch
	}

	records, err := Records(out, f.Decompressor)
	if err != nil || !bytes.Equal(records, batch[HeaderSize:]) {
		return batch
	}
	return out
}

// finishCompressed corrects the header of out, which is that of batch followed by its records in a codec.
func finishCompressed(out, batch []byte, codec Codec) []byte {
	binary.BigEndian.PutUint32(out[posLength:], uint32(len(out)-lengthOverhead))
	attributes := Attributes(batch) | int16(codec)
	if codec != None && TimeOrderOf(batch).Lag > MaxHiddenLag {
		attributes |= AttrUnordered
	}
	binary.BigEndian.PutUint16(out[posAttributes:], uint16(attributes))
	setCRC(out)
	return out
}

// appendRebased appends well-formed records with shift added to their timestamp deltas.
func appendRebased(dst, records []byte, shift int64) []byte {
	for pos := 0; pos < len(records); {
		size, body := varint(records, pos)
		end := body + int(size)
		delta, rest := varint(records, body+1)
		dst = binary.AppendVarint(dst, int64(1+varintLen(delta+shift)+end-rest))
		dst = binary.AppendVarint(append(dst, records[body]), delta+shift)
		dst, pos = append(dst, records[rest:end]...), end
	}
	return dst
}

// compress appends records to f.out and returns the codec that it used. It stores them
// uncompressed if that is smaller, or if the result would exceed the decompression ratio.
func (f *Filter) compress(records []byte, codec Codec) (Codec, error) {
	if codec != None && len(records) > 0 {
		if codec == Snappy {
			codec = Gzip
		}
		w, err := f.encoder(codec)
		if err != nil {
			return None, err
		}

		_, err = w.Write(records)
		if err = errors.Join(err, w.Close()); err != nil {
			return None, err
		}
		if size := f.out.Len() - HeaderSize; size < len(records) && len(records) <= f.Decompressor.limit(size) {
			return codec, nil
		}
		f.out.Truncate(HeaderSize)
	}
	f.out.Write(records)
	return None, nil
}

// encoder returns a writer that compresses to f.out.
func (f *Filter) encoder(codec Codec) (w io.WriteCloser, err error) {
	switch {
	case codec == Gzip && f.gzip == nil:
		f.gzip, err = gzip.NewWriterLevel(&f.out, gzip.BestSpeed)
		return f.gzip, err
	case codec == Gzip:
		f.gzip.Reset(&f.out)
		return f.gzip, nil
	case codec == Lz4 && f.lz4 == nil:
		f.lz4 = lz4.NewWriter(&f.out)
		return f.lz4, f.lz4.Apply(lz4.BlockSizeOption(lz4.Block64Kb))
	case codec == Lz4:
		f.lz4.Reset(&f.out)
		return f.lz4, nil
	case f.zstd == nil:
		f.zstd, err = zstd.NewWriter(&f.out, zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(1<<20), zstd.WithEncoderLevel(zstd.SpeedFastest))
		return f.zstd, err
	default:
		f.zstd.Reset(&f.out)
		return f.zstd, nil
	}
}
