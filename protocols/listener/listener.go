// Package listener accepts client connections for the protocol front-ends. It provides an
// accept loop that retries temporary errors, connection and memory limits, graceful
// shutdown, and the PROXY protocol, TLS and WebSocket beneath a net.Conn. It is
// independent of the application protocol.
package listener

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// ErrAddressInUse is what Listen's error wraps when another process (or
// listener) holds the address.
var ErrAddressInUse = errors.New("address in use")

// Bounds of the exponential backoff after a temporary accept error, which usually means
// that the process is out of file descriptors.
const (
	minPause = 5 * time.Millisecond
	maxPause = time.Second
)

// DefaultHandshakeTimeout is the default of Options.HandshakeTimeout.
const DefaultHandshakeTimeout = 10 * time.Second

// Options configures a Listener. The zero value is usable.
type Options struct {
	// Budgets limit the open connections; all of them apply. Listeners may share a Budget.
	Budgets []*Budget
	// Roster, if not nil, lists the open connections.
	Roster *Roster
	// Places limits the connections that have logged in; nil means no limit. Unlike Budgets, it does not count failing
	// logins, so they cannot exhaust a small limit. Its idle connections are also closed to make room for new ones when
	// one of Budgets is full. See Occupy.
	Places *Places
	// Unauthenticated limits the connections that have not logged in; nil means no limit. These connections are also
	// closed to make room for new ones when one of Budgets is full. See Authenticated.
	Unauthenticated *Unauthenticated
	// FirstMessage tells when the first message of the application protocol is complete. It is not used with TLS or
	// WebSocket, whose own handshakes come first. If it is nil, one byte is enough.
	FirstMessage FirstMessage
	// PerSecond is the accept rate and burst size; 0 means no limit. Excess connections
	// wait.
	PerSecond int
	// NoProbes turns TCP keep-alive off, for a protocol that times out every silent client. See SetProbes.
	NoProbes bool
	// Proxy enables the PROXY protocol if not nil.
	Proxy *Proxy
	// TLS enables encryption if not nil.
	TLS *TLS
	// WebSocket enables WebSocket framing if not nil.
	WebSocket *WebSocket
	// HandshakeTimeout limits each of three phases separately: the wait for the first bytes and the PROXY header, the
	// wait for the rest of the FirstMessage, and the TLS and WebSocket handshakes. 0 means 10 s. Time in which a
	// connection waits for its turn does not count.
	HandshakeTimeout time.Duration
	// SilenceLimit, if not nil, returns how much longer a client may stay when it has sent nothing within
	// HandshakeTimeout. Meanwhile the connection holds only its socket, and may be closed to make room for others. The
	// function may block.
	SilenceLimit func(remote net.Addr) time.Duration
	// OnError, if not nil, is called for each temporary accept error, refused or closed connection
	// (ErrBudget, ErrDisplaced) and failed handshake (ErrHandshake). It must not block and may be
	// called concurrently.
	OnError func(err error)
}

func (o *Options) setDefaults() {
	if o.HandshakeTimeout <= 0 {
		o.HandshakeTimeout = DefaultHandshakeTimeout
	}
}

// Stats holds a listener's counters. It is safe for concurrent use.
type Stats struct {
	Accepted    atomic.Uint64 // within the budgets
	Refused     atomic.Uint64 // over a budget
	Displaced   atomic.Uint64 // closed to make room
	Failed      atomic.Uint64 // failed handshakes
	Open        atomic.Int64
	Handshaking atomic.Int64
}

// Listener is a TCP net.Listener. Accept returns only connections that are within the
// limits and have completed their handshakes.
type Listener struct {
	tcp           tcpListener
	opt           Options
	acceptLimiter *acceptLimiter
	stats         Stats
	closed        chan struct{}
	once          sync.Once
	handshaker    *handshaker // nil if connections need neither a handshake nor Options.Unauthenticated
}

// Listen binds addr ("host:port", port 0 picks one; see Localhost). Its error names the
// address and wraps ErrAddressInUse where that is the reason. The listener must
// be closed.
func Listen(addr string, opt Options) (*Listener, error) {
	opt.setDefaults()
	config := net.ListenConfig{KeepAliveConfig: probes}
	if opt.NoProbes {
		config = net.ListenConfig{KeepAlive: -1}
	}
	tcp, err := listenTCP(&config, addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("listen on %s: %w", addr, ErrAddressInUse)
	}
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, unwrapOpError(err))
	}

	for _, b := range opt.Budgets {
		b.register(opt.Unauthenticated, opt.Places)
	}

	l := &Listener{tcp: tcp, opt: opt, acceptLimiter: newAcceptLimiter(opt.PerSecond), closed: make(chan struct{})}
	if opt.Proxy != nil || opt.TLS != nil || opt.WebSocket != nil || opt.Unauthenticated != nil {
		l.handshaker = newHandshaker(l)
		l.handshaker.run.Go(l.handshaker.accept)
	}
	return l, nil
}

// unwrapOpError strips the net.OpError around a cause, which repeats the address.
func unwrapOpError(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Err != nil {
		return op.Err
	}
	return err
}

// Addr returns the bound address.
func (l *Listener) Addr() net.Addr { return l.tcp.Addr() }

// Stats returns the listener's counters.
func (l *Listener) Stats() *Stats { return &l.stats }

// Close unblocks Accept, even during backoff, and closes connections that are still in a
// handshake. Accepted connections stay open. Close is idempotent.
func (l *Listener) Close() error {
	err := net.ErrClosed
	l.once.Do(func() {
		close(l.closed)
		err = l.tcp.Close()
	})
	if l.handshaker != nil {
		l.handshaker.end()
	}
	return err
}

// Accept returns the next connection, with TCP_NODELAY (Go's default) and keep-alive
// enabled. Connections over a limit are closed immediately. The error is net.ErrClosed
// after Close, or a permanent socket error.
func (l *Listener) Accept() (net.Conn, error) {
	if l.handshaker != nil {
		return l.handshaker.next()
	}
	c, err := l.accept()
	if err != nil {
		return nil, err
	}
	return c, nil
}

// accept returns the next connection that is within the budgets.
func (l *Listener) accept() (*conn, error) {
	backoff := wakeup.Backoff{Min: minPause, Max: maxPause}
	for {
		if !l.wait(l.acceptLimiter.delay(time.Now())) {
			return nil, net.ErrClosed
		}

		tcp, err := l.tcp.AcceptTCP()
		if err != nil {
			if !temporary(err) {
				return nil, err
			}
			l.report(fmt.Errorf("accept on %s: %w", l.Addr(), unwrapOpError(err)))
			if !l.wait(backoff.Next()) {
				return nil, net.ErrClosed
			}
			continue
		}

		backoff.Reset()
		if err := acquireAll(l.opt.Budgets); err != nil {
			l.stats.Refused.Add(1)
			_ = tcp.Close() // nothing was written: there is no data to lose
			l.report(fmt.Errorf("%s -> %s: %w", tcp.RemoteAddr(), l.Addr(), err))
			continue
		}

		l.stats.Accepted.Add(1)
		l.stats.Open.Add(1)
		c := &conn{rawSocket: newRawSocket(tcp), opt: &l.opt, listener: l}
		if l.opt.Places != nil {
			c.place = new(place)
		}
		if l.opt.Roster != nil {
			l.opt.Roster.add(c)
		}
		return c, nil
	}
}

// wait sleeps for d. It reports false if the listener was closed meanwhile.
func (l *Listener) wait(d time.Duration) bool {
	if d <= 0 {
		return true
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.closed:
		return false
	}
}

func (l *Listener) report(err error) {
	if l.opt.OnError != nil {
		l.opt.OnError(err)
	}
}

// temporary reports whether an accept error may go away on retry; see accept(2).
func temporary(err error) bool {
	for _, e := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM,
		syscall.ECONNABORTED, syscall.ECONNRESET, syscall.EINTR, syscall.EPERM, syscall.EPROTO} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}
