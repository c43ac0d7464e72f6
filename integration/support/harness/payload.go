package harness

import "crypto/rand"

// Incompressible returns size random bytes. A test that fills a disk or a link needs them, because nodes compress messages.
func Incompressible(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.Read(b) // never fails
	return b
}
