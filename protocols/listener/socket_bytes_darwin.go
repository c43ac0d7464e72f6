package listener

import "golang.org/x/sys/unix"

// socketBytes reads a socket's byte counts from TCP_CONNECTION_INFO.
func socketBytes(fd int) (received, sent uint64) {
	info, err := unix.GetsockoptTCPConnectionInfo(fd, unix.IPPROTO_TCP, unix.TCP_CONNECTION_INFO)
	if err != nil {
		return 0, 0
	}
	return info.Rxbytes, info.Txbytes
}
