package record

import "testing"

// FuzzBatch checks that no parser panics, and that all records and headers of a batch
// that passes ValidateRecords can be read.
func FuzzBatch(f *testing.F) {
	plain := build(f, sample()...)
	f.Add(plain)
	for _, c := range []Codec{Gzip, Snappy, Lz4, Zstd} {
		f.Add(recompress(plain, c, compress(f, c, plain[HeaderSize:])))
	}
	f.Add(recompress(plain, Snappy, xerialFrame(plain[HeaderSize:], 64)))
	f.Add([]byte{})
	d := &Decompressor{MaxBytes: 1 << 20}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) >= HeaderSize { // let the input pass the magic and CRC checks
			b[posMagic] = Magic
			fixHeader(b)
		}

		valid := validateAll(b, d) == nil
		var it Iter
		if err := it.Reset(b, d); err != nil {
			if valid {
				t.Fatalf("valid batch cannot be read: %v", err)
			}
			return
		}

		n := 0
		for it.Next() {
			n++
			v := it.View()
			h := v.Headers()
			for _, _, ok := h.Next(); ok; _, _, ok = h.Next() {
			}
			if valid && h.Err() != nil {
				t.Fatal(h.Err())
			}
			_ = v.Record()
		}

		if valid && (it.Err() != nil || n != int(Count(b))) {
			t.Fatalf("read %d records, want %d; error: %v", n, Count(b), it.Err())
		}

		_ = it.Reset(b, d)
		it.SkipTo(BaseOffset(b) + 1)
		it.Next()
	})
}
