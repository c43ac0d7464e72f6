package listener

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// ErrHandshake is reported when PROXY, TLS or WebSocket fails.
var ErrHandshake = errors.New("handshake")

// ErrNoHandshake is reported together with ErrHandshake when the peer did not attempt a
// handshake, as with health checks and port scans.
var ErrNoHandshake = errors.New("no handshake")

// handshaker runs the handshakes between the TCP accept and Listener.Accept, each on its
// own goroutine, with a timeout. It also holds the connections that wait for Options.Unauthenticated.
type handshaker struct {
	l      *Listener
	ready  chan net.Conn
	broken chan struct{} // closed after a permanent accept error
	err    error         // that error; valid once broken is closed
	run    sync.WaitGroup

	mu    sync.Mutex
	ended bool
	conns map[*conn]struct{}
}

func newHandshaker(l *Listener) *handshaker {
	h := &handshaker{l: l, ready: make(chan net.Conn), broken: make(chan struct{}), conns: map[*conn]struct{}{}}
	h.run.Go(h.accept)
	return h
}

// next returns the next connection that completed its handshakes.
func (h *handshaker) next() (net.Conn, error) {
	select {
	case c := <-h.ready:
		return c, nil
	case <-h.broken:
		return nil, h.err
	case <-h.l.closed:
		return nil, net.ErrClosed
	}
}

func (h *handshaker) accept() {
	for {
		c, err := h.l.accept()
		if err != nil {
			h.err = err
			close(h.broken)
			return
		}

		switch u := h.l.opt.Unauthenticated; {
		case !h.add(c):
			_ = c.Close() // the listener is closed
		case u == nil:
			h.start(c)
		default:
			if err := u.add(c, func() { h.start(c) }); err != nil {
				h.remove(c)
				h.l.refuse(c, err)
			}
		}
	}
}

// add registers a connection. It reports false if the listener is closed.
func (h *handshaker) add(c *conn) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return false
	}
	h.conns[c] = struct{}{}
	h.l.stats.Handshaking.Store(int64(len(h.conns)))
	return true
}

// start begins the handshakes of a registered connection.
func (h *handshaker) start(c *conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ended {
		h.run.Go(func() { h.prepare(c) })
	}
}

func (h *handshaker) remove(c *conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.conns, c)
	h.l.stats.Handshaking.Store(int64(len(h.conns)))
}

// prepare runs the handshakes of one connection and passes it to Accept.
func (h *handshaker) prepare(c *conn) {
	nc, err := h.handshake(c)
	h.remove(c)
	if err != nil {
		h.l.stats.Failed.Add(1)
		_ = c.Close()
		if !errors.Is(err, net.ErrClosed) {
			h.l.report(fmt.Errorf("%s -> %s: %w", c.RemoteAddr(), h.l.Addr(), classify(err)))
		}
		return
	}

	select {
	case h.ready <- nc:
	case <-h.l.closed:
		_ = nc.Close()
	}
}

func (h *handshaker) handshake(c *conn) (nc net.Conn, err error) {
	opt := &h.l.opt
	if err := c.SetDeadline(time.Now().Add(opt.HandshakeTimeout)); err != nil {
		return nil, err
	}

	if opt.Proxy != nil {
		if err := opt.Proxy.read(c); err != nil {
			return nil, fmt.Errorf("PROXY: %w", err)
		}
		c.clientChanged()
	}

	nc = c
	if opt.TLS != nil {
		if nc, err = opt.TLS.handshake(c); err != nil {
			return nil, fmt.Errorf("TLS: %w", err)
		}
	}
	if opt.WebSocket != nil {
		if nc, err = opt.WebSocket.upgrade(nc); err != nil {
			return nil, fmt.Errorf("WebSocket: %w", err)
		}
	}

	if c.chains != nil {
		if err := opt.TLS.opt.Clients.track(c); err != nil {
			return nil, fmt.Errorf("TLS: %w", err)
		}
	}
	return nc, c.SetDeadline(time.Time{})
}

// end closes the connections that are still in a handshake and waits for all goroutines.
// The listener must be closed. end is idempotent.
func (h *handshaker) end() {
	h.mu.Lock()
	h.ended = true
	conns := slices.Collect(maps.Keys(h.conns))
	h.mu.Unlock()
	for _, c := range conns {
		_ = c.Close() // its handshake fails
	}
	h.run.Wait()
	for _, c := range conns {
		c.markAuthenticated() // in case it entered the budget after it was closed
	}
}

// classify wraps a handshake error and marks peers that did not attempt a handshake, which
// are not worth logging.
func classify(err error) error {
	_, plaintext := errors.AsType[tls.RecordHeaderError](err)
	if plaintext || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, os.ErrDeadlineExceeded) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, errNotHTTP) {
		return fmt.Errorf("%w: %w: %w", ErrHandshake, ErrNoHandshake, err)
	}
	return fmt.Errorf("%w: %w", ErrHandshake, err)
}
