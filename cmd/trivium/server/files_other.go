//go:build !unix

package server

// openFiles is how many files the process may have open; 0 = not known.
func openFiles() uint64 { return 0 }
