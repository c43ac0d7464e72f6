package listener

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"syscall"
)

// Localhost is the host of a listen address that stands for both 127.0.0.1 and ::1. Clients resolve it
// to either, and some do not try the other.
const Localhost = "localhost"

// tcpListener is the part of *net.TCPListener that a Listener uses.
type tcpListener interface {
	AcceptTCP() (*net.TCPConn, error)
	Addr() net.Addr
	Close() error
}

// listenTCP binds an address, which may have the host Localhost.
func listenTCP(config *net.ListenConfig, addr string) (tcpListener, error) {
	listen := func(addr string) (*net.TCPListener, error) {
		l, err := config.Listen(context.Background(), "tcp", addr)
		tcp, _ := l.(*net.TCPListener)
		return tcp, err
	}

	host, port, _ := net.SplitHostPort(addr) // listen reports an invalid address
	if host != Localhost {
		return listen(addr)
	}

	// A port that the system picks for one family may be taken in the other.
	const attempts = 10
	for attempt := 1; ; attempt++ {
		v4, err := listen(net.JoinHostPort("127.0.0.1", port))
		if err != nil {
			return nil, err
		}

		v6, err := listen(net.JoinHostPort("::1", strconv.Itoa(v4.Addr().(*net.TCPAddr).Port)))
		switch {
		case err == nil:
			return newListenerPair(v4, v6), nil
		case !errors.Is(err, syscall.EADDRINUSE):
			return v4, nil // the host has no IPv6
		}

		_ = v4.Close()
		if port != "0" || attempt == attempts {
			return nil, err
		}
	}
}

// listenerPair accepts from two sockets. Its address is that of the first.
type listenerPair struct {
	sockets   [2]*net.TCPListener
	results   chan acceptResult
	closed    chan struct{}
	closeOnce sync.Once
	accepting sync.WaitGroup
}

type acceptResult struct {
	conn *net.TCPConn
	err  error
}

func newListenerPair(first, second *net.TCPListener) *listenerPair {
	p := &listenerPair{
		sockets: [...]*net.TCPListener{first, second},
		results: make(chan acceptResult),
		closed:  make(chan struct{}),
	}
	for _, socket := range p.sockets {
		p.accepting.Go(func() { p.acceptFrom(socket) })
	}
	return p
}

// acceptFrom passes the connections of one socket to AcceptTCP. It accepts only one connection ahead, so further
// connections wait in the socket's backlog.
func (p *listenerPair) acceptFrom(socket *net.TCPListener) {
	for {
		conn, err := socket.AcceptTCP()
		select {
		case p.results <- acceptResult{conn, err}:
		case <-p.closed:
			if conn != nil {
				_ = conn.Close()
			}
			return
		}
	}
}

func (p *listenerPair) AcceptTCP() (*net.TCPConn, error) {
	select {
	case r := <-p.results:
		return r.conn, r.err
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *listenerPair) Addr() net.Addr { return p.sockets[0].Addr() }

func (p *listenerPair) Close() error {
	p.closeOnce.Do(func() { close(p.closed) })
	err := errors.Join(p.sockets[0].Close(), p.sockets[1].Close())
	p.accepting.Wait()
	return err
}
