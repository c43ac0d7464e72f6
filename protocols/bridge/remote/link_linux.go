package remote

import (
	"net"

	"golang.org/x/sys/unix"
)

// meter returns the connection to use in place of socket, and a function that returns how many bytes the peer
// has taken. A write says nothing about that, because the send buffer holds megabytes. See tcp(7) for TCP_INFO.
func meter(socket *net.TCPConn) (net.Conn, func() int64) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return countWrites(socket)
	}

	acknowledged := func() (n int64) {
		_ = raw.Control(func(fd uintptr) { // a closed socket has none
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				n = int64(info.Bytes_acked)
			}
		})
		return n
	}
	if acknowledged() == 0 { // the SYN counts as one byte, except in sandboxes and emulators that lack the field
		return countWrites(socket)
	}
	return socket, acknowledged
}
