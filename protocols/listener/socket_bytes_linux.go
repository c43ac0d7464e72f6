package listener

import "golang.org/x/sys/unix"

// socketBytes reads a socket's byte counts from TCP_INFO; see tcp(7).
func socketBytes(fd int) (received, sent uint64) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0, 0
	}
	return info.Bytes_received, info.Bytes_acked
}
