package wire

import (
	"math/bits"
	"sync"
	"weak"
)

var smallBuffers = sync.Pool{New: func() any { return new([readerSmall]byte) }}

// largeBuffers holds unused buffers of at least readerLarge bytes, by the bit length of their size. No tenant is
// charged for them, so they are held by weak pointers: the next garbage collection frees them.
var largeBuffers [bits.UintSize]sync.Pool

// newBuffer returns a buffer of size bytes with arbitrary content.
func newBuffer(size int) []byte {
	switch {
	case size == readerSmall:
		return smallBuffers.Get().(*[readerSmall]byte)[:]
	case size < readerLarge:
		return make([]byte, size)
	}

	for pool := &largeBuffers[bits.Len(uint(size))]; ; {
		unused, ok := pool.Get().(weak.Pointer[[]byte])
		if !ok {
			return make([]byte, size)
		}
		if b := unused.Value(); b != nil && cap(*b) >= size && cap(*b) <= size+size/8 {
			return (*b)[:size]
		}
	}
}

// freeBuffer offers b for reuse.
func freeBuffer(b []byte) {
	switch {
	case cap(b) == readerSmall:
		smallBuffers.Put((*[readerSmall]byte)(b[:readerSmall]))
	case cap(b) >= readerLarge:
		//nolint:staticcheck // a weak pointer is one word, so this does not allocate
		largeBuffers[bits.Len(uint(len(b)))].Put(weak.Make(new(b)))
	}
}
