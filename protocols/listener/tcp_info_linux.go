package listener

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Abandoned reports whether the client has closed its side of nc and has sent no data for at least the duration ago,
// whether or not that data was read. It asks the operating system, so time during which this process was paused counts.
// It returns false if nc is not from a Listener or the TCP state is unavailable.
func Abandoned(nc net.Conn, ago time.Duration) bool {
	if socketOf(nc) == nil || !HasInput(nc) { // the end of the stream counts as input
		return false
	}
	info, ok := tcpInfo(nc)
	return ok && info.State != unix.BPF_TCP_ESTABLISHED && int64(info.Last_data_recv) >= ago.Milliseconds()
}

// RoundTrip returns the shortest round trip that TCP has measured to the peer of nc, which may be a proxy. It returns 0
// if nc is not from a Listener or the TCP state is unavailable.
func RoundTrip(nc net.Conn) time.Duration {
	info, ok := tcpInfo(nc)
	if !ok {
		return 0
	}
	return time.Duration(min(info.Min_rtt, info.Rtt)) * time.Microsecond // Min_rtt starts at its largest value
}

// tcpInfo returns the TCP_INFO of the socket of nc; see tcp(7).
func tcpInfo(nc net.Conn) (info *unix.TCPInfo, ok bool) {
	c := socketOf(nc)
	if c == nil {
		return nil, false
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, false
	}

	closed := raw.Control(func(fd uintptr) {
		info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	})
	return info, closed == nil && err == nil
}
