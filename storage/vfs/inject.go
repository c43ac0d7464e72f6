//go:build faults

package vfs

// Injected, if set before the first call of OS, replaces the operating system's file
// system. It exists only in binaries built for fault injection.
var Injected FS

func injected(fs FS) FS {
	if Injected != nil {
		return Injected
	}
	return fs
}
