package listener

import (
	"errors"
	"net"
	"testing"
)

func TestLocalhostAcceptsBothFamilies(t *testing.T) {
	probe, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("the host has no IPv6 loopback address")
	}
	defer probe.Close()

	_, taken, _ := net.SplitHostPort(probe.Addr().String())
	if _, err := Listen("localhost:"+taken, Options{}); !errors.Is(err, ErrAddressInUse) {
		t.Errorf("a port that is taken on ::1: got %v, want ErrAddressInUse", err)
	}

	l, err := Listen("localhost:0", Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	_, port, _ := net.SplitHostPort(l.Addr().String())
	for _, host := range []string{"127.0.0.1", "::1"} {
		client, err := net.Dial("tcp", net.JoinHostPort(host, port))
		if err != nil {
			t.Fatal(err)
		}

		server, err := l.Accept()
		if err != nil || server.RemoteAddr().String() != client.LocalAddr().String() {
			t.Fatalf("accept from %s: got %v and error %v, want the client", host, server, err)
		}
		_ = errors.Join(client.Close(), server.Close())
	}
}
