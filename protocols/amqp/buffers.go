package amqp

import (
	"math/bits"
	"sync"
	"unsafe"
)

// Buffers of these capacities are shared by all connections. Allocating one for each large
// message would cost more than the system calls that move it.
const (
	minPooledShift = 17
	maxPooledShift = 22
	minPooled      = 1 << minPooledShift
	maxPooled      = 1 << maxPooledShift
)

// bufferPools holds unused buffers, with one pool for each power of two. The garbage collector
// empties them when the load ends.
var bufferPools [maxPooledShift - minPooledShift + 1]sync.Pool

// resize returns a copy of b with a capacity of at least size, and recycles b. The capacity is
// less than twice size.
func resize(b []byte, size int) []byte {
	resized := append(newBuffer(size), b...)
	recycle(b)
	return resized
}

func newBuffer(size int) []byte {
	if size <= minPooled/2 || size > maxPooled {
		return make([]byte, 0, size)
	}
	shift := bits.Len(uint(size - 1))
	if b, ok := bufferPools[shift-minPooledShift].Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return make([]byte, 0, 1<<shift)
}

// recycle offers a buffer for reuse. The caller must keep no reference to its bytes.
func recycle(b []byte) {
	if size := cap(b); size >= minPooled && size <= maxPooled && size&(size-1) == 0 {
		pooled := b // only this copy escapes to the heap
		bufferPools[bits.TrailingZeros(uint(size))-minPooledShift].Put(&pooled)
	}
}

// alias returns b as a string without copying. The caller must not modify b while the
// string is in use.
func alias(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// bytesOf returns the bytes of s without copying. The result is never nil and must not
// be modified.
func bytesOf(s string) []byte {
	if s == "" {
		return []byte{}
	}
	return unsafe.Slice(unsafe.StringData(s), len(s))
}
