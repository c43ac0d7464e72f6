package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// A stored batch must be readable by Kafka's Java consumer, and by a Decompressor of every release. A producer's batch
// can miss either: the decoders of this package read more than Java's, and Java's read more than these. This file
// refuses the first kind of batch, and rewrites the second.

// unusedAttributes are the attribute bits that have no meaning in a producer's batch. Kafka ignores them.
const unusedAttributes = AttrLogAppendTime | AttrDeleteHorizon | AttrBrokerEncoded | AttrExpiring | AttrPrioritized

// ClearUnused returns a producer's batch without what Kafka ignores: unused attribute bits, which it clears in place,
// and padding that is too short to begin another batch. It leaves a corrupt batch for ValidateHeader to refuse.
func ClearUnused(sent []byte) []byte {
	batch, padding, err := Split(sent)
	if err != nil || len(padding) >= lengthOverhead {
		return sent
	}

	if attributes := Attributes(batch); attributes&unusedAttributes != 0 && CheckCRC(batch) == nil {
		binary.BigEndian.PutUint16(batch[posAttributes:], uint16(attributes&^unusedAttributes))
		setCRC(batch)
	}
	return batch
}

// Conform is ValidateRecords for a batch that is about to be stored. It returns the batch to store, which has the same
// records. That is usually the argument, which Conform may have changed in place, also if it fails. A batch that had to
// be compressed again is a new one, and may be larger.
func Conform(batch []byte) ([]byte, Summary, error) {
	codec, section := BatchCodec(batch), batch[HeaderSize:]
	if err := checkPortable(codec, section); err != nil {
		return nil, Summary{}, err
	}

	var window byte // the descriptor that was sent, if it has been replaced
	if codec == Zstd && hasLargeWindow(section) {
		window, section[posZstdWindow] = section[posZstdWindow], zstdWindowDescriptor
		setCRC(batch)
	}

	sum, err := ValidateRecords(batch, nil)
	if !errors.Is(err, ErrInvalid) {
		return batch, sum, err
	}

	if window != 0 {
		section[posZstdWindow] = window
	}
	records, ok := decompressLeniently(codec, section)
	if !ok {
		return nil, sum, err
	}
	if batch, err = withRecords(batch, records, codec); err != nil {
		return nil, sum, err
	}
	sum, err = ValidateRecords(batch, nil)
	return batch, sum, err
}

// withRecords returns a new batch with the header of batch and the given records, which it compresses.
func withRecords(batch, records []byte, codec Codec) ([]byte, error) {
	plain := slices.Concat(batch[:HeaderSize], records)
	binary.BigEndian.PutUint16(plain[posAttributes:], uint16(Attributes(batch)&^AttrCodecMask))
	return new(Filter).Compress(plain, codec)
}

// The window of a zstd frame is how far back its matches may refer (RFC 8878, 3.1.1.1.2). A streaming encoder announces
// the window of its level however little it writes: Kafka's Java client 32 to 128 MiB at the levels 20 to 22. Such a
// frame is just as valid with a smaller window, unless it holds a match from further back.
const (
	zstdMagic         = "\x28\xb5\x2f\xfd"
	zstdSingleSegment = 1 << 5 // a flag of the byte after the magic: the frame has no window descriptor
	posZstdWindow     = len(zstdMagic) + 1

	zstdWindowDescriptor = (23 - 10) << 3 // zstdWindow
	// javaZstdWindow is the largest window that Kafka's Java client reads.
	javaZstdWindow           = 1 << 27
	javaZstdWindowDescriptor = (27 - 10) << 3
)

// hasLargeWindow reports whether the first frame announces a window that Kafka reads and a Decompressor does not.
func hasLargeWindow(frame []byte) bool {
	if len(frame) <= posZstdWindow || string(frame[:len(zstdMagic)]) != zstdMagic {
		return false
	}
	hasDescriptor := frame[len(zstdMagic)]&zstdSingleSegment == 0
	return hasDescriptor && zstdWindowDescriptor < frame[posZstdWindow] && frame[posZstdWindow] <= javaZstdWindowDescriptor
}

// decompressLeniently decompresses what Kafka reads and a Decompressor does not: zstd that needs a large window, and
// gzip with padding. The default limits bound its memory.
func decompressLeniently(codec Codec, section []byte) (records []byte, ok bool) {
	limit := (*Decompressor)(nil).limit(len(section))
	switch codec {
	case Gzip:
		r, err := gzip.NewReader(bytes.NewReader(section))
		if err != nil {
			return nil, false
		}
		r.Multistream(false)
		records, err = readAll(r, len(section), limit)
		return records, err == nil
	case Zstd:
		// DecodeAll finds matches in its output, so it allocates no window.
		d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(javaZstdWindow), zstd.WithDecodeAllCapLimit(true))
		if err != nil {
			return nil, false
		}
		defer d.Close()
		records, err = d.DecodeAll(section, make([]byte, 0, limit))
		return records, err == nil
	}
	return nil, false
}

// checkPortable refuses the forms of a codec that a Decompressor reads and Kafka's Java consumer does not. It may pass
// malformed input, which the Decompressor refuses.
func checkPortable(codec Codec, section []byte) error {
	var problem string
	switch codec {
	case Lz4:
		problem = lz4Problem(section)
	case Snappy:
		problem = snappyProblem(section)
	}

	if problem != "" {
		return fmt.Errorf("%w: Kafka's consumers cannot read %v with %s", ErrInvalid, codec, problem)
	}
	return nil
}

// The LZ4 frame format.
const (
	lz4Magic      = "\x04\x22\x4d\x18"
	lz4HeaderSize = len(lz4Magic) + 3 // with the flags, the block size and their checksum

	lz4Version1        = 1 << 6
	lz4Independent     = 1 << 5
	lz4BlockChecksums  = 1 << 4
	lz4ContentSize     = 1 << 3
	lz4ContentChecksum = 1 << 2
	lz4Options         = lz4BlockChecksums | lz4ContentSize | lz4ContentChecksum

	lz4BlockSizeBits = 0x70
	lz4Block64KiB    = 0x40 // the smallest
	lz4Uncompressed  = 1 << 31
)

// lz4Problem returns "" for exactly one standard frame of independent blocks.
func lz4Problem(frame []byte) string {
	if len(frame) < lz4HeaderSize || string(frame[:len(lz4Magic)]) != lz4Magic {
		return "a legacy, skippable or unknown frame"
	}

	flags, blockSize := frame[len(lz4Magic)], frame[len(lz4Magic)+1]
	switch {
	case flags&lz4Independent == 0:
		return "linked blocks"
	case flags&^lz4Options != lz4Version1|lz4Independent, blockSize&^lz4BlockSizeBits != 0, blockSize < lz4Block64KiB:
		return "a dictionary or reserved flags"
	}

	optional := func(flag byte, size int64) int64 {
		if flags&flag == 0 {
			return 0
		}
		return size
	}
	end := int64(len(frame))
	for pos := int64(lz4HeaderSize) + optional(lz4ContentSize, 8); pos+4 <= end; {
		size := int64(binary.LittleEndian.Uint32(frame[pos:]) &^ lz4Uncompressed)
		pos += 4
		if size > 0 {
			pos += size + optional(lz4BlockChecksums, 4)
			continue
		}

		if pos+optional(lz4ContentChecksum, 4) < end {
			return "data after the end of the frame"
		}
		return ""
	}
	return "a frame that has no end mark"
}

// snappyProblem returns "" unless a section has a block in the format S2.
func snappyProblem(section []byte) string {
	const extension = "the extensions of S2"
	if !bytes.HasPrefix(section, xerial) || len(section) < xerialHeader {
		if repeatsOffset(section) {
			return extension
		}
		return ""
	}

	for rest := section[xerialHeader:]; len(rest) >= 4; {
		end := min(4+int64(binary.BigEndian.Uint32(rest)), int64(len(rest)))
		if repeatsOffset(rest[4:end]) {
			return extension
		}
		rest = rest[end:]
	}
	return ""
}

// repeatsOffset reports whether a snappy block has a short copy with the offset 0, which only S2 gives a meaning.
func repeatsOffset(block []byte) bool {
	const (
		literal, shortCopy, mediumCopy = 0, 1, 2
		longestInTag                   = 60 // bytes of a literal whose length is in its tag
	)

	_, n := binary.Uvarint(block) // the decoded size
	end := int64(len(block))
	for pos := int64(n); n > 0 && pos+1 < end; {
		tag := block[pos]
		switch tag & 3 {
		case literal:
			size := int64(tag>>2) + 1
			if extra := size - longestInTag; extra > 0 {
				var field [4]byte
				copy(field[:extra], block[pos+1:])
				size = extra + int64(binary.LittleEndian.Uint32(field[:])) + 1
			}
			pos += 1 + size
		case shortCopy:
			if tag>>5 == 0 && block[pos+1] == 0 {
				return true
			}
			pos += 2
		case mediumCopy:
			pos += 3
		default:
			pos += 5
		}
	}
	return false
}
