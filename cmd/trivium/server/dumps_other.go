//go:build !linux

package server

// preventCoreDump does nothing, because other systems honour the limit on core files.
func preventCoreDump() error { return nil }
