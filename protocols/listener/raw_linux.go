//go:build !race

package listener

import (
	"syscall"
	"unsafe"
)

// rawRead is read(2) for a descriptor that does not block. b must not be empty.
func rawRead(fd uintptr, b []byte) (int, error) { return rawTransfer(syscall.SYS_READ, fd, b) }

// rawWrite is write(2) for a descriptor that does not block. b must not be empty.
func rawWrite(fd uintptr, b []byte) (int, error) { return rawTransfer(syscall.SYS_WRITE, fd, b) }

func rawTransfer(trap, fd uintptr, b []byte) (int, error) {
	n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
