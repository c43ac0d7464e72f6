package cluster

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// userTimeoutOf returns the TCP_USER_TIMEOUT of c.
func userTimeoutOf(t *testing.T, c net.Conn) (d time.Duration) {
	t.Helper()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(fd uintptr) {
		ms, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		if err != nil {
			t.Error(err)
		}
		d = time.Duration(ms) * time.Millisecond
	})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TestUserTimeout checks that connections between nodes have a TCP user timeout.
func TestUserTimeout(t *testing.T) {
	a, b := startNode(t, "1", nil), startNode(t, "2", nil)
	c, err := a.dial(t.Context(), b.Self().Address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if d := userTimeoutOf(t, c); d != userTimeout {
		t.Errorf("TCP user timeout of a cluster connection = %v, want %v", d, userTimeout)
	}
}
