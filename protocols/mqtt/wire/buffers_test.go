package wire

import (
	"bytes"
	"runtime"
	"testing"
	"weak"
)

func TestReusedBuffersDoNotMixPackets(t *testing.T) {
	var readers [3]*Reader
	sizes := []int{1 << 20, 10, 1<<20 - 100, 300 << 10, 1<<20 + 100, 70 << 10, 1 << 20}
	body := func(reader, size int) []byte { return bytes.Repeat([]byte{byte(reader + size)}, size) }
	for i := range readers {
		var stream []byte
		for _, size := range sizes {
			stream = append(AppendVarint(append(stream, Publish<<4), size), body(i, size)...)
		}
		readers[i] = NewReader(bytes.NewReader(stream), 16<<20)
	}

	for _, size := range sizes {
		var bodies [len(readers)][]byte
		for i, r := range readers {
			for ok := false; !ok; {
				var err error
				_, bodies[i], ok, err = r.Take()
				if err == nil && !ok {
					_, err = r.Fill()
				}
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		for i, got := range bodies {
			if !bytes.Equal(got, body(i, size)) {
				t.Fatalf("the packet of %d bytes of reader %d was overwritten", size, i)
			}
		}
	}
}

func TestUnusedLargeBufferIsCollected(t *testing.T) {
	b := make([]byte, 1<<20)
	unused := weak.Make(&b[0])
	freeBuffer(b)
	runtime.GC()
	if unused.Value() != nil {
		t.Error("an unused buffer has survived a collection")
	}
}
