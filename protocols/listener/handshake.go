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

// handshaker runs the handshakes between the TCP accept and Listener.Accept, each on its own goroutine, with a timeout.
// It also holds the connections that wait for Options.Unauthenticated to admit them. A connection goes through these
// steps: awaitInput, identify (with the PROXY protocol), awaitMessage, enqueue and prepare.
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
	return &handshaker{l: l, ready: make(chan net.Conn), broken: make(chan struct{}), conns: map[*conn]struct{}{}}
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

		if !h.add(c) {
			_ = c.Close() // the listener is closed
			continue
		}
		if u := h.l.opt.Unauthenticated; u != nil {
			u.add(c)
		}

		deadline := time.Now().Add(h.l.opt.HandshakeTimeout)
		_ = c.SetReadDeadline(deadline) // the handshake reports a closed connection
		h.awaitInput(c, deadline)
	}
}

// awaitInput starts the next step for c once its client has sent something. Until then the connection needs no
// goroutine, and Options.Unauthenticated does not have to admit it.
func (h *handshaker) awaitInput(c *conn, deadline time.Time) {
	proxy := h.l.opt.Proxy
	arrived := HasInput(c)
	switch {
	case proxy != nil && proxy.Required && !trusts(proxy.Trusted, c.TCPConn.RemoteAddr()):
		h.fail(c, fmt.Errorf("PROXY: %w", errNotTrusted))
	case arrived && proxy != nil:
		h.spawn(func() { h.identify(c) })
	case arrived:
		h.awaitMessage(c, 0, time.Time{})
	case time.Now().Before(deadline):
		AfterInput(c, func() { h.awaitInput(c, deadline) })
	case proxy != nil && proxy.Required:
		h.fail(c, os.ErrDeadlineExceeded)
	default:
		h.allowSilence(c, func(deadline time.Time) { h.awaitInput(c, deadline) })
	}
}

// allowSilence closes a connection that has sent nothing until its deadline, unless Options.SilenceLimit allows a
// longer wait. In that case allowSilence calls resume with a new deadline when input arrives.
func (h *handshaker) allowSilence(c *conn, resume func(deadline time.Time)) {
	opt := &h.l.opt
	if opt.SilenceLimit == nil {
		h.fail(c, os.ErrDeadlineExceeded)
		return
	}

	go func() { // the caller may be the accept loop
		limit := time.Now().Add(opt.SilenceLimit(c.RemoteAddr()))
		_ = c.SetReadDeadline(limit) // the handshake reports a closed connection
		h.awaitFirstByte(c, limit, resume)
	}()
}

func (h *handshaker) awaitFirstByte(c *conn, limit time.Time, resume func(deadline time.Time)) {
	switch {
	case HasInput(c):
		deadline := time.Now().Add(h.l.opt.HandshakeTimeout)
		_ = c.SetReadDeadline(deadline) // the handshake reports a closed connection
		resume(deadline)
	case time.Now().Before(limit):
		AfterInput(c, func() { h.awaitFirstByte(c, limit, resume) })
	default:
		h.fail(c, os.ErrDeadlineExceeded)
	}
}

// identify reads the PROXY header, so that the connection waits under the address of its client.
func (h *handshaker) identify(c *conn) {
	if err := h.l.opt.Proxy.read(c); err != nil {
		h.fail(c, fmt.Errorf("PROXY: %w", err))
		return
	}
	h.awaitMessage(c, 0, time.Time{})
}

// awaitMessage enqueues c once its FirstMessage is complete. While bytes are missing, it arranges to be called again
// when more have arrived. In such a call, awaited is the number of bytes that the previous call waited for, and
// deadline is the end of that wait. Both are zero in the first call.
func (h *handshaker) awaitMessage(c *conn, awaited int, deadline time.Time) {
	first := h.l.opt.firstMessage()
	if first == nil || h.l.opt.Unauthenticated == nil {
		h.enqueue(c)
		return
	}

	readable := awaited > 0 && HasInput(c)
	has, wants := c.missingInput(first)
	ended := readable && has < awaited // otherwise the socket would not count as readable
	if has >= wants || ended {
		if awaited > 0 {
			_ = c.setLowWater(1) // the handshake reports a closed connection
		}
		h.enqueue(c)
		return
	}

	if awaited == 0 {
		deadline = time.Now().Add(h.l.opt.HandshakeTimeout)
		_ = c.SetReadDeadline(deadline) // setLowWater reports a closed connection
	}
	switch err := c.setLowWater(wants); {
	case err != nil:
		h.fail(c, err)
	case time.Now().Before(deadline):
		AfterInput(c, func() { h.awaitMessage(c, wants, deadline) })
	case has == 0 && len(c.head) == 0: // only the proxy has sent something
		h.allowSilence(c, func(time.Time) { h.awaitMessage(c, 0, time.Time{}) })
	default:
		h.fail(c, os.ErrDeadlineExceeded)
	}
}

// enqueue starts the TLS and WebSocket handshakes once Options.Unauthenticated admits the connection.
func (h *handshaker) enqueue(c *conn) {
	start := func() { h.spawn(func() { h.prepare(c) }) }
	u := h.l.opt.Unauthenticated
	if u == nil {
		start()
	} else if !u.enqueue(c, start) {
		h.remove(c)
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

// spawn runs fn on a new goroutine, unless the listener is closed.
func (h *handshaker) spawn(fn func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ended {
		h.run.Go(fn)
	}
}

func (h *handshaker) remove(c *conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.conns, c)
	h.l.stats.Handshaking.Store(int64(len(h.conns)))
}

// fail closes a connection whose handshake has failed.
func (h *handshaker) fail(c *conn, err error) {
	h.remove(c)
	h.l.stats.Failed.Add(1)
	_ = c.Close()
	if !errors.Is(err, net.ErrClosed) {
		h.l.report(fmt.Errorf("%s -> %s: %w", c.RemoteAddr(), h.l.Addr(), classify(err)))
	}
}

// prepare runs the TLS and WebSocket handshakes of one connection and passes it to Accept.
func (h *handshaker) prepare(c *conn) {
	nc, err := h.handshake(c)
	if err != nil {
		h.fail(c, err)
		return
	}
	h.remove(c)

	select {
	case h.ready <- nc:
	case <-h.l.closed:
		_ = nc.Close()
	}
}

func (h *handshaker) handshake(c *conn) (nc net.Conn, err error) {
	opt := &h.l.opt
	deadline := time.Now().Add(opt.HandshakeTimeout)
	if err := c.SetDeadline(deadline); err != nil {
		return nil, err
	}

	nc = c
	if opt.TLS != nil {
		if nc, err = opt.TLS.handshake(c, deadline); err != nil {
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

	_ = c.SetReadDeadline(time.Time{}) // resets the deadline of AfterInput too; SetDeadline reports any error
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
