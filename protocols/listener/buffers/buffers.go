// Package buffers lets the connections of all protocols reuse large buffers. It is safe for concurrent use.
package buffers

import (
	"math/bits"
	"sync"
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

// IsPooled reports whether buffers for size bytes are reused.
func IsPooled(size int) bool { return size > minPooled/2 && size <= maxPooled }

// Resize returns a copy of b with a capacity of at least size, and recycles b. The capacity is
// less than twice size.
func Resize(b []byte, size int) []byte {
	resized := append(New(size), b...)
	Recycle(b)
	return resized
}

// New returns an empty buffer with a capacity of at least size, and less than twice that.
func New(size int) []byte {
	if !IsPooled(size) {
		return make([]byte, 0, size)
	}
	shift := bits.Len(uint(size - 1))
	if b, ok := bufferPools[shift-minPooledShift].Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return make([]byte, 0, 1<<shift)
}

// Recycle offers a buffer for reuse. The caller must keep no reference to its bytes.
func Recycle(b []byte) {
	if size := cap(b); size >= minPooled && size <= maxPooled && size&(size-1) == 0 {
		pooled := b // only this copy escapes to the heap
		bufferPools[bits.TrailingZeros(uint(size))-minPooledShift].Put(&pooled)
	}
}
