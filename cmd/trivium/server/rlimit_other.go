//go:build !unix

package server

// openFileLimit returns 0, because the limit is unknown on this platform.
func openFileLimit() uint64 { return 0 }
