//go:build !linux && !darwin

package listener

// socketBytes returns zeros, because the counts are not available on this platform.
func socketBytes(int) (received, sent uint64) { return 0, 0 }
