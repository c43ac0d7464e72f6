package kernel

import (
	"net"
	"testing"
)

func TestLoopback(t *testing.T) {
	for _, tc := range []struct {
		remote net.Addr
		want   bool
	}{
		{&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}, true},
		{&net.TCPAddr{IP: net.IPv6loopback, Port: 1}, true},
		{&net.TCPAddr{IP: net.ParseIP("::ffff:127.0.0.5"), Port: 1}, true},
		{&net.UnixAddr{Name: "/s", Net: "unix"}, true},
		{&net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 1}, false},
		{nil, false},
	} {
		if got := Loopback(tc.remote); got != tc.want {
			t.Errorf("Loopback(%v) = %v, want %v", tc.remote, got, tc.want)
		}
	}
}
