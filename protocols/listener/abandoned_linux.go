package listener

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Abandoned reports whether the client of nc, from a Listener, has closed its side, and the last that
// it has sent came at least that long ago, read or not: the system knows so also of the time in
// which the process stood still. It is false where that cannot be told.
func Abandoned(nc net.Conn, ago time.Duration) (abandoned bool) {
	c := socketOf(nc)
	if c == nil {
		return false
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		abandoned = err == nil && info.State != unix.BPF_TCP_ESTABLISHED && int64(info.Last_data_recv) >= ago.Milliseconds()
	})
	return err == nil && abandoned
}
