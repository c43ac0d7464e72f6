package pack

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

func always() bool { return true }

// readings returns JSON lines of which no two are equal.
func readings(size int) (lines []byte) {
	random := rand.New(rand.NewPCG(1, uint64(size)))
	for len(lines) < size {
		lines = fmt.Appendf(lines, `{"device":"pump-%d","temperature":%.1f,"status":"ok"}`+"\n", random.IntN(50), 90*random.Float64())
	}
	return lines[:size]
}

func noise(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

func TestPackRestoresEverySize(t *testing.T) {
	packers := []*Packer{New(Auto, always), New(LZ4, always), New(Zstd, always)}
	all := readings(3*maxChunk + 1)
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.OneOf(rapid.IntRange(MinSize, 64<<10), rapid.IntRange(maxChunk-2, maxChunk+2), rapid.Just(len(all))).Draw(t, "size")
		p := rapid.SampledFrom(packers).Draw(t, "packer")
		plain := all[:size]

		packed, ok := p.Pack([]byte("before"), plain, Use(rapid.IntRange(0, 2).Draw(t, "use")))
		packed, hasPrefix := bytes.CutPrefix(packed, []byte("before"))
		if !ok || !hasPrefix || !Shrinks(len(packed), size) {
			t.Fatalf("Pack of %d bytes = %d bytes, %v; want a pack after the bytes of dst", size, len(packed), ok)
		}

		got, err := Unpack([]byte("before"), packed, size)
		if err != nil || !bytes.Equal(got, append([]byte("before"), plain...)) {
			t.Fatalf("Unpack = %d bytes, %v; want the original after the bytes of dst", len(got), err)
		}
	})
}

func TestUnpackNeedsNoMoreCapacityThanTheOriginal(t *testing.T) {
	plain := readings(maxChunk + 100)
	for _, effort := range []Effort{LZ4, Zstd} {
		packed, _ := New(effort, always).Pack(nil, plain, Replicated)
		buf := make([]byte, 0, len(plain))
		got, err := Unpack(buf, packed, len(plain))
		if err != nil || !bytes.Equal(got, plain) || &got[0] != &buf[:1][0] {
			t.Errorf("%s: got the error %v, or other bytes, or other memory; want the original in the caller's buffer", effort, err)
		}
	}
}

func TestWhatDoesNotShrinkIsGivenUpAfterOneChunk(t *testing.T) {
	for _, effort := range []Effort{LZ4, Zstd} {
		p, chunks := New(effort, always), 0
		p.encode = func(dst, chunk []byte, c codec) ([]byte, error) {
			chunks++
			return p.encodeChunk(dst, chunk, c)
		}

		out, ok := p.Pack([]byte("before"), noise(4*maxChunk), Replicated)
		if ok || string(out) != "before" || chunks != 1 || p.Faults() != 0 {
			t.Errorf(
				"%s: got %d bytes, %v, after %d chunks and %d faults; want dst, false, 1 and 0",
				effort,
				len(out),
				ok,
				chunks,
				p.Faults(),
			)
		}
	}
}

func TestOutputOfAFaultyEncoderIsNotUsed(t *testing.T) {
	plain := readings(3 * maxChunk)
	for _, effort := range []Effort{LZ4, Zstd} {
		p, chunks := New(effort, always), 0
		p.encode = func(dst, chunk []byte, c codec) ([]byte, error) {
			chunks++
			if chunks == 3 { // the result is a valid chunk of the right size
				chunk = bytes.Replace(chunk, []byte("pump"), []byte("lamp"), 1)
			}
			return p.encodeChunk(dst, chunk, c)
		}

		if _, ok := p.Pack(nil, plain, Replicated); ok || p.Faults() != 1 {
			t.Errorf("%s: Pack = %v with %d faults, want false and 1", effort, ok, p.Faults())
		}
	}
}

func TestAutoUsesZstdWithinItsBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(Auto, always)
		withZstd := func() (bytes int) {
			for p.choose(Replicated, maxChunk) == codecZstd {
				bytes += maxChunk
			}
			return bytes
		}

		withZstd()
		time.Sleep(zstdBurst / 2)
		want := int(float64(zstdRate*runtime.GOMAXPROCS(0)) * zstdBurst.Seconds() / 2)
		if got := withZstd(); got < want-maxChunk || got > want+maxChunk {
			t.Errorf("zstd got %d bytes, want about %d", got, want)
		}

		if got := p.choose(SmallRecords, maxChunk); got != codecZstd {
			t.Errorf("small records beyond the budget get codec %d, want zstd", got)
		}
		time.Sleep(time.Hour)
		if got := p.choose(Local, maxChunk); got != codecLZ4 {
			t.Errorf("a local pack gets codec %d, want LZ4", got)
		}
	})
}

func TestPauseDoublesUntilASuccess(t *testing.T) {
	var p Pause
	skipped := func() (n int) {
		for p.Skip() {
			n++
		}
		return n
	}

	for _, want := range []int{1, 2, 4, 8, 16, 32, 32} {
		p.Note(false)
		if got := skipped(); got != want {
			t.Fatalf("left out %d attempts, want %d", got, want)
		}
	}
	p.Note(true)
	p.Note(false)
	if got := skipped(); got != 1 {
		t.Errorf("left out %d attempts for the first failure after a success, want 1", got)
	}
}

func withChecksum(chunks []byte) []byte {
	return binary.BigEndian.AppendUint32(chunks, crc32.Checksum(chunks, castagnoli))
}

// The chunks follow the specifications of the two codecs, and come from no encoder: each is one byte and a run of it.
func TestReadsStoredChunks(t *testing.T) {
	const (
		lz4Chunk  = "03" + "00000040" + "0000000b" + "1f61" + "0100" + "27" + "50" + "6161616161"
		zstdChunk = "04" + "00000040" + "0000000a" + "28b52ffd" + "2040" + "030200" + "62"
	)
	chunks, err := hex.DecodeString(lz4Chunk + zstdChunk)
	if err != nil {
		t.Fatal(err)
	}

	want := append(bytes.Repeat([]byte("a"), 64), bytes.Repeat([]byte("b"), 64)...)
	if got, err := Unpack(nil, withChecksum(chunks), len(want)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("Unpack = %q, %v; want %q", got, err, want)
	}
}

func TestDamageIsReported(t *testing.T) {
	plain := readings(2 * MinSize)
	packed, _ := New(Zstd, always).Pack(nil, plain, Replicated)
	for i := range packed {
		damaged := bytes.Clone(packed)
		damaged[i] ^= 1
		if _, err := Unpack(nil, damaged, len(plain)); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("Unpack with byte %d changed = %v, want ErrCorrupt", i, err)
		}
	}

	for _, size := range []int{len(plain) - 1, len(plain) + 1} {
		if got, err := Unpack(nil, packed, size); !errors.Is(err, ErrCorrupt) || len(got) != 0 {
			t.Errorf("Unpack with the size %d = %d bytes, %v; want none and ErrCorrupt", size, len(got), err)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	for _, effort := range []Effort{LZ4, Zstd} {
		packed, _ := New(effort, always).Pack(nil, readings(MinSize), Replicated)
		f.Add(packed[:len(packed)-crcSize], uint16(MinSize))
	}
	f.Fuzz(func(t *testing.T, chunks []byte, size uint16) {
		got, err := Unpack(nil, withChecksum(chunks), int(size))
		if (err == nil && len(got) != int(size)) || (err != nil && len(got) != 0) {
			t.Errorf("Unpack = %d bytes, %v; want %d bytes, or none and an error", len(got), err, size)
		}
	})
}
