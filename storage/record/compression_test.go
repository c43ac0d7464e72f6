package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime"
	"testing"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

func is(err, want error) bool {
	return want == nil && err == nil || want != nil && errors.Is(err, want)
}

func compress(t testing.TB, c Codec, src []byte) []byte {
	t.Helper()
	var buf bytes.Buffer
	var err error
	switch c {
	case Gzip:
		w := gzip.NewWriter(&buf)
		_, err = w.Write(src)
		err = errors.Join(err, w.Close())
	case Lz4:
		w := lz4.NewWriter(&buf)
		_, err = w.Write(src)
		err = errors.Join(err, w.Close())
	case Zstd:
		w, _ := zstd.NewWriter(&buf)
		_, err = w.Write(src)
		err = errors.Join(err, w.Close())
	case Snappy:
		return s2.EncodeSnappy(nil, src)
	}
	if err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// xerialFrame frames src as Java's snappy library does.
func xerialFrame(src []byte, block int) []byte {
	out := append(bytes.Clone(xerial), 0, 0, 0, 1, 0, 0, 0, 1)
	for len(src) > 0 {
		n := min(block, len(src))
		b := s2.EncodeSnappy(nil, src[:n])
		out = binary.BigEndian.AppendUint32(out, uint32(len(b)))
		out = append(out, b...)
		src = src[n:]
	}
	return out
}

// recompress gives the batch a compressed record section.
func recompress(batch []byte, c Codec, section []byte) []byte {
	out := append(bytes.Clone(batch[:HeaderSize]), section...)
	binary.BigEndian.PutUint16(out[posAttributes:], uint16(c))
	return fixHeader(out)
}

func TestCodecs(t *testing.T) {
	plain := build(t, sample()...)
	section := plain[HeaderSize:]
	cases := map[string][]byte{
		"gzip":   recompress(plain, Gzip, compress(t, Gzip, section)),
		"snappy": recompress(plain, Snappy, compress(t, Snappy, section)),
		"xerial": recompress(plain, Snappy, xerialFrame(section, 100)),
		"lz4":    recompress(plain, Lz4, compress(t, Lz4, section)),
		"zstd":   recompress(plain, Zstd, compress(t, Zstd, section)),
	}

	for name, batch := range cases {
		t.Run(name, func(t *testing.T) {
			if err := validateAll(batch, nil); err != nil {
				t.Fatal(err)
			}
			for i, got := range walkAll(t, batch) {
				sameRecord(t, got, sample()[i])
			}
			// Truncated input must return an error, not panic.
			for cut := range len(batch) - HeaderSize {
				b := fixHeader(bytes.Clone(batch[:HeaderSize+cut]))
				if err := validateAll(b, nil); err == nil {
					t.Fatalf("ValidateRecords accepted a record section truncated to %d bytes", cut)
				}
			}
		})
	}
}

// Validate does not decompress, so it rejects only impossible record counts.
// ValidateRecords rejects every wrong count.
func TestCompressedBatchWithWrongCount(t *testing.T) {
	plain := build(t, sample()...)
	b := recompress(plain, Lz4, compress(t, Lz4, plain[HeaderSize:]))
	for _, c := range []struct {
		count             int32
		valid, validWhole bool
	}{{3, true, true}, {4, true, false}, {2, true, false}, {1 << 30, false, false}} {
		binary.BigEndian.PutUint32(b[posCount:], uint32(c.count))
		binary.BigEndian.PutUint32(b[posLastDelta:], uint32(c.count-1))
		fixHeader(b)
		if err := validateUncompressed(b); (err == nil) != c.valid || err != nil && !errors.Is(err, ErrInvalid) {
			t.Errorf("count %d: Validate = %v, want ErrInvalid only for an impossible count", c.count, err)
		}
		if err := validateAll(b, nil); (err == nil) != c.validWhole || err != nil && !errors.Is(err, ErrInvalid) {
			t.Errorf("count %d: ValidateRecords = %v, want ErrInvalid unless the count is 3", c.count, err)
		}
	}
}

func TestDecompressionBombs(t *testing.T) {
	zeros := make([]byte, 32<<20)
	d := &Decompressor{MaxBytes: 8 << 20}
	for _, c := range []Codec{Gzip, Snappy, Lz4, Zstd} {
		t.Run(c.String(), func(t *testing.T) {
			src := compress(t, c, zeros)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, err := d.Decompress(c, src)
			runtime.ReadMemStats(&after)
			if !errors.Is(err, ErrTooLarge) {
				t.Fatalf("Decompress = %v, want ErrTooLarge", err)
			}

			// The bound allows for a doubling output buffer and the decoder's window.
			if got := after.TotalAlloc - before.TotalAlloc; got > 40<<20 {
				t.Fatalf("Decompress allocated %d bytes, want at most 40 MiB", got)
			}
			if out, err := d.Decompress(c, compress(t, c, zeros[:8<<20])); c != Snappy &&
				(err != nil && !errors.Is(err, ErrTooLarge) || err == nil && len(out) != 8<<20) {
				t.Fatalf("Decompress at the limit = %d bytes, %v; want 8 MiB or ErrTooLarge", len(out), err)
			}
		})
	}
}

func TestRatio(t *testing.T) {
	d := &Decompressor{Ratio: 100}
	src := compress(t, Zstd, make([]byte, 5<<20))
	if _, err := d.Decompress(Zstd, src); !errors.Is(err, ErrTooLarge) {
		t.Fatalf("Decompress of %d bytes to 5 MiB = %v, want ErrTooLarge", len(src), err)
	}
	if out, err := d.Decompress(Zstd, compress(t, Zstd, make([]byte, 4<<20))); err != nil || len(out) != 4<<20 {
		t.Fatalf("Decompress did not return 4 MiB, which is exempt from the ratio limit; error: %v", err)
	}
}

// A snappy block that declares an impossible size is rejected before the output is
// allocated.
func TestSnappyWithImpossibleSize(t *testing.T) {
	lie := binary.AppendUvarint(nil, 60<<20)
	lie = append(lie, 0, 'x')
	if _, err := new(Decompressor).Decompress(Snappy, lie); err == nil {
		t.Fatal("Decompress accepted an impossible declared size")
	}

	allocs := testing.Benchmark(func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = new(Decompressor).Decompress(Snappy, lie)
		}
	}).AllocedBytesPerOp()

	if allocs > 4096 {
		t.Fatalf("Decompress allocated %d bytes, want at most 4096", allocs)
	}
}
