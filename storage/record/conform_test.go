package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

func noise(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // it cannot fail
	return b
}

func lz4Frame(t *testing.T, src []byte, options ...lz4.Option) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := lz4.NewWriter(&buf)
	err := w.Apply(options...)
	_, writeErr := w.Write(src)
	if err := errors.Join(err, writeErr, w.Close()); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// rawZstdFrame returns a frame with one uncompressed block, which announces a window of 2^exponent bytes.
func rawZstdFrame(src []byte, exponent byte) []byte {
	const lastBlock = 1
	header := binary.LittleEndian.AppendUint32(nil, uint32(len(src))<<3|lastBlock)[:3]
	return slices.Concat([]byte(zstdMagic), []byte{0, (exponent - 10) << 3}, header, src)
}

// wantConforming checks that Conform accepts a batch, and that the result has the given records.
func wantConforming(t *testing.T, sent, records []byte) (stored []byte) {
	t.Helper()
	stored, _, err := Conform(sent)
	if err != nil {
		t.Fatalf("Conform: %v", err)
	}
	if err := ValidateHeader(stored); err != nil {
		t.Fatalf("header of the stored batch: %v", err)
	}
	if got, err := Records(stored, nil); err != nil || !bytes.Equal(got, records) {
		t.Fatalf("stored records: got %d bytes and error %v, want the %d bytes that were sent", len(got), err, len(records))
	}
	return stored
}

func TestConformKeepsOrdinaryBatches(t *testing.T) {
	plain := build(t, Record{Value: slices.Concat(noise(70_000), bytes.Repeat([]byte("ab\x01\x00"), 40_000), noise(300))})
	records := plain[HeaderSize:]
	withChecksums := lz4Frame(t, records,
		lz4.BlockSizeOption(lz4.Block64Kb), lz4.BlockChecksumOption(true), lz4.SizeOption(uint64(len(records))))

	for name, sent := range map[string][]byte{
		"none":               plain,
		"gzip":               recompress(plain, Gzip, compress(t, Gzip, records)),
		"snappy":             recompress(plain, Snappy, compress(t, Snappy, records)),
		"framed snappy":      recompress(plain, Snappy, xerialFrame(records, 32<<10)),
		"lz4":                recompress(plain, Lz4, lz4Frame(t, records, lz4.ChecksumOption(false))),
		"lz4 with checksums": recompress(plain, Lz4, withChecksums),
		"zstd":               recompress(plain, Zstd, compress(t, Zstd, records)),
	} {
		t.Run(name, func(t *testing.T) {
			if stored := wantConforming(t, bytes.Clone(sent), records); !bytes.Equal(stored, sent) {
				t.Error("the stored batch differs from the one that was sent")
			}
		})
	}
}

// Such batches may be stored already, so they must stay readable.
func TestConformRefusesWhatOnlyOurDecodersRead(t *testing.T) {
	plain := build(t, Record{Value: []byte("x")})
	records := plain[HeaderSize:]
	block := append(binary.LittleEndian.AppendUint32(nil, uint32(len(records))|lz4Uncompressed), records...)
	skippable := []byte("\x50\x2a\x4d\x18\x00\x00\x00\x00")
	long := build(t, Record{Value: bytes.Repeat([]byte("abc"), 100)})
	extended := s2.Encode(nil, long[HeaderSize:]) //nolint:staticcheck // producers still write this format
	framed := append(binary.BigEndian.AppendUint32(xerialFrame(nil, 1), uint32(len(extended))), extended...)

	for name, sent := range map[string][]byte{
		"linked lz4 blocks":   recompress(plain, Lz4, slices.Concat([]byte(lz4Magic+"\x40\x40\xc0"), block, make([]byte, 4))),
		"legacy lz4":          recompress(plain, Lz4, lz4Frame(t, records, lz4.LegacyOption(true))),
		"skippable lz4 frame": recompress(plain, Lz4, append(skippable, lz4Frame(t, records)...)),
		"two lz4 frames":      recompress(plain, Lz4, append(lz4Frame(t, records[:3]), lz4Frame(t, records[3:])...)),
		"S2":                  recompress(long, Snappy, extended),
		"framed S2":           recompress(long, Snappy, framed),
	} {
		if _, err := ValidateRecords(sent, nil); err != nil {
			t.Errorf("reading %s: %v", name, err)
		}
		if _, _, err := Conform(sent); !errors.Is(err, ErrInvalid) {
			t.Errorf("Conform of %s: got %v, want ErrInvalid", name, err)
		}
	}
}

func TestConformNarrowsALargeZstdWindow(t *testing.T) {
	plain := build(t, Record{Value: []byte("hello")})
	records := plain[HeaderSize:]

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for exponent := byte(24); exponent <= 27; exponent++ {
		stored := wantConforming(t, recompress(plain, Zstd, rawZstdFrame(records, exponent)), records)
		if want := rawZstdFrame(records, 23); !bytes.Equal(stored[HeaderSize:], want) {
			t.Errorf("window of 2^%d: stored %x, want %x", exponent, stored[HeaderSize:], want)
		}
	}
	wantConforming(t, recompress(plain, Zstd, append(rawZstdFrame(records[:3], 27), rawZstdFrame(records[3:], 27)...)), records)
	runtime.ReadMemStats(&after)

	if got := after.TotalAlloc - before.TotalAlloc; got >= javaZstdWindow {
		t.Errorf("allocated %d bytes, want less than the announced window", got)
	}
	if _, _, err := Conform(recompress(plain, Zstd, rawZstdFrame(records, 28))); !errors.Is(err, ErrInvalid) {
		t.Errorf("window that Kafka refuses: got %v, want ErrInvalid", err)
	}
}

func TestConformRecompressesZstdWithDistantMatches(t *testing.T) {
	repeated := noise(64 << 10)
	plain := build(t, Record{Value: slices.Concat(repeated, make([]byte, zstdWindow+1<<20), repeated)})
	records := plain[HeaderSize:]

	for _, singleSegment := range []bool{false, true} {
		w, err := zstd.NewWriter(nil, zstd.WithWindowSize(2*zstdWindow), zstd.WithSingleSegment(singleSegment),
			zstd.WithEncoderConcurrency(1))
		if err != nil {
			t.Fatal(err)
		}
		frame := w.EncodeAll(records, nil)
		if len(frame) >= 2*len(repeated) {
			t.Fatalf("the frame has %d bytes, so it lacks the distant match", len(frame))
		}

		wantConforming(t, recompress(plain, Zstd, frame), records)
	}
}

func TestConformRefusesAZstdBombWithALargeWindow(t *testing.T) {
	const lastBlock, repeatedByte = 1, 1 << 1
	frame := append([]byte(zstdMagic), 0, javaZstdWindowDescriptor)
	for i := range 8192 { // 1 GiB
		header := uint32(128<<10)<<3 | repeatedByte
		if i == 8191 {
			header |= lastBlock
		}
		frame = binary.LittleEndian.AppendUint32(frame, header) // the fourth byte is the one to repeat
	}

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for _, section := range [][]byte{frame, append(rawZstdFrame([]byte("x"), 27), frame...)} {
		if _, _, err := Conform(recompress(build(t, Record{}), Zstd, section)); err == nil {
			t.Error("Conform accepted 1 GiB of records")
		}
	}
	runtime.ReadMemStats(&after)

	if got := after.TotalAlloc - before.TotalAlloc; got > 4*DefaultMaxBytes {
		t.Errorf("allocated %d bytes for two batches, want at most %d", got, 4*DefaultMaxBytes)
	}
}

func TestUnusedPartsOfABatchAreRemoved(t *testing.T) {
	plain := build(t, Record{Value: bytes.Repeat([]byte("x"), 100)})
	flagged := bytes.Clone(plain)
	binary.BigEndian.PutUint16(flagged[posAttributes:], uint16(Attributes(plain)|unusedAttributes))
	corrupt := bytes.Clone(flagged)

	if got := ClearUnused(append(fixHeader(flagged), 0, 0, 0, 0)); !bytes.Equal(got, plain) {
		t.Errorf("with flags and padding: got %x, want %x", got, plain)
	}
	if err := ValidateHeader(ClearUnused(corrupt)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("with flags that the CRC does not cover: got %v, want ErrCorrupt", err)
	}
	if err := ValidateHeader(ClearUnused(append(bytes.Clone(plain), plain[:30]...))); !errors.Is(err, ErrInvalid) {
		t.Errorf("with a part of a second batch: got %v, want ErrInvalid", err)
	}

	padded := append(compress(t, Gzip, plain[HeaderSize:]), make([]byte, 8)...)
	wantConforming(t, recompress(plain, Gzip, padded), plain[HeaderSize:])
}
