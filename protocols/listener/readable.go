package listener

import (
	"net"

	"golang.org/x/sys/unix"
)

// CanAwaitInput reports whether [AwaitInput] supports nc: it must be a plain or TLS
// connection from a Listener. A read timeout inside a fragmented message would break a
// WebSocket connection.
func CanAwaitInput(nc net.Conn) bool {
	_, webSocket := nc.(*wsConn)
	return !webSocket && socketOf(nc) != nil
}

// AwaitInput blocks until the socket of nc has input or is closed, or its read deadline
// passes. Unlike Read it needs no buffer and little stack.
//
// It does not see input that is buffered above the socket, so the last Read of nc must
// have ended with a timeout. The next Read reports any error.
func AwaitInput(nc net.Conn) {
	if raw, err := socketOf(nc).SyscallConn(); err == nil {
		_ = raw.Read(hasInput)
	}
}

func hasInput(fd uintptr) bool {
	fds := [1]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	n, err := unix.Poll(fds[:], 0)
	return n > 0 || err != nil
}
