//go:build !linux || race

package listener

import "syscall"

// Only Linux has a stable interface for raw calls. The race detector needs ordinary system calls too, because they tell
// the detector that a write precedes the read of its bytes.

func rawRead(fd uintptr, b []byte) (int, error) { return syscall.Read(int(fd), b) }

func rawWrite(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }
