package session

import "runtime"

// growStack grows the goroutine's stack to the 16 KiB that a call of a local manager needs. The
// runtime would otherwise double it several times, and adjust many more frames each time.
//
//go:noinline
func growStack() {
	var frame [8 << 10]byte
	runtime.KeepAlive(&frame)
}
