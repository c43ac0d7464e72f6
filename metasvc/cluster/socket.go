package cluster

import (
	"context"
	"net"
	"syscall"
	"time"
)

// userTimeout is the TCP user timeout: how long sent data may stay unacknowledged, or the
// peer's window closed, before the connection is dropped.
const userTimeout = 15 * time.Second

// dialer detects a dead peer within about 30 seconds.
var dialer = net.Dialer{
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3},
	Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { setUserTimeout(fd, userTimeout) })
	},
}

// enableUserTimeout sets the TCP user timeout on the connections that l accepts.
func enableUserTimeout(l net.Listener) {
	if tcp, ok := l.(*net.TCPListener); ok {
		if c, err := tcp.SyscallConn(); err == nil {
			_ = c.Control(func(fd uintptr) { setUserTimeout(fd, userTimeout) }) // on failure, detection only takes longer
		}
	}
}

// maxUnsent is how many bytes a socket between brokers holds that it has not sent yet.
const maxUnsent = 256 << 10

// limitUnsent applies maxUnsent to the socket beneath c. gRPC lets its streams take turns, but on a narrow
// link the default buffer would still put seconds of messages ahead of a lease renewal.
func limitUnsent(c net.Conn) {
	switch c := socketOf(c).(type) {
	case *acceptedSocket:
		limitUnsent(c.Conn)
	case *net.TCPConn:
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { setUnsentLimit(fd, maxUnsent) }) // on failure, small calls only wait longer
		}
	}
}

// socketOf returns the connection beneath all layers of TLS and tunnels.
func socketOf(c net.Conn) net.Conn {
	if outer, ok := c.(interface{ NetConn() net.Conn }); ok {
		return socketOf(outer.NetConn())
	}
	return c
}

// closeSocket closes a connection without the closing alert of TLS, which could block.
func closeSocket(c net.Conn) { _ = socketOf(c).Close() }

// socketListener yields [*acceptedSocket] values.
type socketListener struct{ net.Listener }

// Accept implements net.Listener.
func (l socketListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	socket := &acceptedSocket{Conn: conn}
	socket.open, socket.cancel = context.WithCancel(context.Background())
	return socket, nil
}

// acceptedSocket is an incoming connection whose end can be awaited. It has no NetConn method, so that closeSocket
// cannot bypass its Close.
type acceptedSocket struct {
	net.Conn
	open   context.Context // ends once the socket is closed
	cancel context.CancelFunc
}

// Close implements net.Conn.
func (s *acceptedSocket) Close() error {
	defer s.cancel()
	return s.Conn.Close()
}
