package listener

import (
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trivium-mq/trivium/protocols/listener/tlsbuffer"
)

// HasInput reports whether the socket of nc has unread input or is closed. It does not see input
// that is buffered above the socket, and returns false if nc is not from a Listener.
func HasInput(nc net.Conn) (has bool) {
	c := socketOf(nc)
	if c == nil {
		return false
	}
	raw, err := c.SyscallConn()
	return err != nil || raw.Control(func(fd uintptr) { has = hasInput(fd) }) != nil || has
}

func hasInput(fd uintptr) bool {
	fds := [1]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	n, err := unix.Poll(fds[:], 0)
	return n > 0 || err != nil
}

// CanAwaitInput reports whether [AfterInput] supports nc, which must be from a Listener.
func CanAwaitInput(nc net.Conn) bool { return socketOf(nc) != nil }

// IsWebSocket reports whether nc is a WebSocket connection, whose socket may receive pings that Read does not return.
func IsWebSocket(nc net.Conn) bool {
	_, ok := nc.(*wsConn)
	return ok
}

// AfterInput calls fn once, on a new goroutine, when the socket of nc has input or is closed, or
// when the deadline given to SetReadDeadline passes. It may also call fn early. Unlike Read it
// needs no buffer, and on Linux no goroutine waits meanwhile.
//
// It does not see input that is buffered above the socket, so the last Read of nc must
// have ended with a timeout. The next Read reports any error. Only one call may be pending.
// It frees the empty read buffers of TLS, so no Read may run during the call.
func AfterInput(nc net.Conn, fn func()) {
	if ws, ok := nc.(*wsConn); ok {
		nc = ws.Conn
	}
	if secure, ok := nc.(*tlsConn); ok {
		tlsbuffer.Release(secure.Conn)
	}

	c := socketOf(nc)
	if !c.watch(fn) {
		go c.awaitInput(fn)
	}
}

// awaitInput blocks until the socket has input, and then calls fn. AfterInput uses it if the poller is unavailable.
func (c *conn) awaitInput(fn func()) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Read(hasInput)
	}
	fn()
}

// inputWait is the state of a connection's AfterInput call.
type inputWait struct {
	mu       sync.Mutex
	deadline time.Time   // for reads
	fn       func()      // nil unless the poller watches the socket
	timer    *time.Timer // runs until deadline while fn is set
	fd       int32
	closed   bool
}

// watch adds the socket to the poller, and reports whether that worked.
func (c *conn) watch(fn func()) bool {
	w := &c.wait
	w.mu.Lock()
	defer w.mu.Unlock()

	raw, err := c.SyscallConn()
	if w.closed || err != nil || raw.Control(func(fd uintptr) { w.fd = int32(fd) }) != nil {
		return false
	}

	// The descriptor stays valid, because Close ends the wait before it closes the socket.
	if !idleSockets.add(w) {
		return false
	}

	w.fn = fn
	if !w.deadline.IsZero() {
		w.timer = time.AfterFunc(time.Until(w.deadline), w.end)
	}
	return true
}

// SetReadDeadline implements net.Conn. It ends a pending AfterInput.
func (c *conn) SetReadDeadline(t time.Time) error {
	w := &c.wait
	w.mu.Lock()
	defer w.mu.Unlock()
	w.deadline = t
	err := c.TCPConn.SetReadDeadline(t)
	w.endLocked()
	return err
}

// close ends the wait and keeps the socket out of the poller.
func (w *inputWait) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	w.endLocked()
}

// end starts the waiting function, if there is one.
func (w *inputWait) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.endLocked()
}

func (w *inputWait) endLocked() {
	if w.fn == nil {
		return
	}
	idleSockets.remove(w)
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
	go w.fn()
	w.fn = nil
}

// idleSockets watches the sockets of all pending AfterInput calls.
var idleSockets poller
