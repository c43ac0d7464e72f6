package listener

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Abandoned reports whether the client has closed its side of nc and has sent no data for at least the duration ago,
// whether or not that data was read. It asks the operating system, so time during which this process was paused counts.
// It returns false if nc is not from a Listener or the TCP state is unavailable.
func Abandoned(nc net.Conn, ago time.Duration) (abandoned bool) {
	c := socketOf(nc)
	if c == nil || !HasInput(nc) { // the end of the stream counts as input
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
