package segment

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func reading(i int) []byte {
	return fmt.Appendf(nil, `{"device":"pump-%03d","ts":%d,"temperature":%d.%d,"humidity":%d,"status":"ok"}`,
		i%200, 1798400000000+50*int64(i), 18+i*7%6, i*13%10, 40+i*31%21)
}

func batchOf(attributes int16, n int, value func(i int) []byte) []byte {
	var b record.Builder
	b.SetAttributes(attributes)
	for i := range n {
		b.Append(&record.Record{Value: value(i)})
	}
	return b.Finish(nil)
}

// storeRun writes the batches as one run, and returns its entries.
func storeRun(t *testing.T, batches ...[]byte) []Entry {
	fs := vfstest.NewMem()
	file, err := fs.Create(name)
	must(t, err)
	w := NewWriter(file, 1)
	for _, b := range batches {
		must(t, w.Append(b, nil))
	}
	w.BeginRun(1)
	for i, b := range batches {
		w.Add(Entry{Base: int64(i), Length: int32(len(b))}, i)
	}
	must(t, w.EndRun())
	_, _, err = w.Finish()
	must(t, err)

	f, table, err := Open(fs, name)
	must(t, err)
	entries := allEntries(t, f, &table.Runs[0])
	for i, e := range entries {
		got, err := f.Batches(nil, new(RecentBlocks), e)
		if err != nil || !bytes.Equal(got[baseOffsetSize:], batches[i][baseOffsetSize:]) {
			t.Fatalf("batch %d: read %d bytes and %v, want the %d that were written", i, len(got), err, len(batches[i]))
		}
	}
	return entries
}

func TestWhichBatchesAreCompressed(t *testing.T) {
	random := func(i int) []byte { return []byte(noise(uint64(i), 500)) }
	document := func(int) []byte { return bytes.Repeat(reading(1), 100) }
	for _, c := range []struct {
		name  string
		batch []byte
		want  bool
	}{
		{"small", batchOf(0, 50, reading), true},
		{"small and random", batchOf(0, 20, random), false},
		{"compressed by its producer", withCodec(batchOf(0, 50, reading), record.Lz4), false},
		{"large", batchOf(0, 1000, reading), false},
		{"collected by the broker", batchOf(record.AttrBrokerEncoded, 1000, reading), true},
		{"collected and random", batchOf(record.AttrBrokerEncoded, 1000, random), false},
		{"collected from large messages", batchOf(record.AttrBrokerEncoded, 10, document), false},
	} {
		if got := storeRun(t, c.batch)[0].InBlock(); got != c.want {
			t.Errorf("%s: compressed = %v, want %v", c.name, got, c.want)
		}
	}
}

// withCodec changes only the header of a batch.
func withCodec(batch []byte, codec record.Codec) []byte {
	const crcAt, attributesAt = 17, 21
	batch[attributesAt+1] |= byte(codec)
	binary.BigEndian.PutUint32(batch[crcAt:], crc(batch[attributesAt:]))
	return batch
}

func TestCompressionResumesAfterRandomData(t *testing.T) {
	var batches [][]byte
	for i := range 2000 {
		batches = append(batches, batchOf(0, 1, func(int) []byte {
			if i < 200 {
				return []byte(noise(uint64(i), 1000))
			}
			return reading(i)
		}))
	}

	entries := storeRun(t, batches...)
	if entries[100].InBlock() || !entries[500].InBlock() {
		t.Errorf("compressed = %v for random data and %v for the readings after it, want false and true",
			entries[100].InBlock(), entries[500].InBlock())
	}

	for _, e := range entries {
		if e.BlockPos >= blockBytes {
			t.Fatalf("offset %d is at %d in its block, want less than %d", e.Base, e.BlockPos, blockBytes)
		}
	}
}

func TestOnlyRandomDataLooksRandom(t *testing.T) {
	one := func(value string) []byte { return batchOf(0, 1, func(int) []byte { return []byte(value) }) }
	for _, c := range []struct {
		name   string
		sample []byte
		want   bool
	}{
		{"a random message", one(noise(1, 1000)), true},
		{"a random message in base64", one(base64.StdEncoding.EncodeToString([]byte(noise(1, 2000)))), true},
		{"a random message in hex", one(hex.EncodeToString([]byte(noise(1, 1000)))), false},
		{"copies of a random message", bytes.Repeat(one(noise(1, 1000)), 3), false},
		{"readings", batchOf(0, 10, reading), false},
	} {
		if got := looksRandom(c.sample); got != c.want {
			t.Errorf("%s: looksRandom = %v, want %v", c.name, got, c.want)
		}
	}
}

func BenchmarkSmallRandomRun(b *testing.B) {
	var c compressor
	plain := batchOf(0, 1, func(int) []byte { return []byte(noise(1, 1000)) })
	for b.Loop() {
		if _, err := c.compress(plain); err != nil {
			b.Fatal(err)
		}
	}
}

// FuzzBlock checks that a block with a valid CRC is decoded in bounded memory, and that what the
// compressor writes is decoded to its input.
func FuzzBlock(f *testing.F) {
	var c compressor
	block, err := c.compress(batchOf(0, 50, reading))
	must(f, err)
	f.Add(bytes.Clone(block[:len(block)-crcSize]))
	f.Add(batchOf(0, 5, reading))

	f.Fuzz(func(t *testing.T, b []byte) {
		plain, err := decodeBlock(nil, binary.BigEndian.AppendUint32(bytes.Clone(b), crc(b)))
		if err == nil && cap(plain) > 2*maxBlockBytes {
			t.Fatalf("a block of %d bytes was decoded into %d, want at most %d", len(b), cap(plain), 2*maxBlockBytes)
		}

		block, err := c.compress(b)
		must(t, err)
		if block == nil || len(b) > maxBlockBytes {
			return
		}
		if got, err := decodeBlock(nil, block); err != nil || !bytes.Equal(got, b) {
			t.Fatalf("decoded %d bytes and %v, want the %d that were compressed", len(got), err, len(b))
		}
	})
}

// FuzzIndexPage checks that the entries of a page with a valid CRC stay within their run and file.
func FuzzIndexPage(f *testing.F) {
	r := Run{Base: 5, End: 1000, IndexPos: 1 << 20}
	before := r.beforePage()
	f.Add(appendEntry(nil, &Entry{Base: 7, Length: 100, Location: Location{HeaderSize, 50, 10}}, &before), uint8(1))

	f.Fuzz(func(t *testing.T, b []byte, n uint8) {
		entries, err := decodePage(binary.BigEndian.AppendUint32(bytes.Clone(b), crc(b)), &r, int(n))
		for i := 0; err == nil && i < len(entries); i++ {
			if e := entries[i]; e.Base < r.Base || e.Last() >= r.End || e.Pos+e.StoredLen() > r.IndexPos {
				t.Fatalf("entry %+v is outside its run %+v", e, r)
			}
		}
	})
}
