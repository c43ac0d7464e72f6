package listener

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// encryptChunk is the number of bytes encrypted per socket write, so that several TLS
	// records share a system call.
	encryptChunk = 48 << 10
	// closeTimeout bounds the write of the close_notify alert, which blocks only if the
	// client does not read.
	closeTimeout = 100 * time.Millisecond
)

// tlsConn is a TLS connection that, unlike tls.Conn, stays usable after a write timeout.
// Encrypted bytes that were not sent are kept and go out first on the next Write, which
// may be empty.
type tlsConn struct {
	*tls.Conn
	wire *tlsSocket
	mu   sync.Mutex // serializes Write
}

func (c *tlsConn) socket() *conn { return c.wire.conn }

// Write returns the number of bytes of b that the caller need not write again. After an
// error, some of them may still be buffered.
func (c *tlsConn) Write(b []byte) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for {
		if err := c.wire.flush(); err != nil {
			return n, err
		}
		if n == len(b) {
			return n, nil
		}
		if n > 0 {
			Yield()
		}

		c.wire.cork(true)
		m, err := c.Conn.Write(b[n:min(len(b), n+encryptChunk)])
		c.wire.cork(false)
		n += m
		if err != nil {
			return n, err
		}
	}
}

// tryWrite implements TryWrite for TLS. It takes all of b or nothing.
func (c *tlsConn) tryWrite(b []byte) int {
	c.mu.Lock()
	defer c.mu.Unlock()

	// The reader holds the lock of tls.Conn while it flushes a response. Once the socket is corked, the reader cannot
	// begin such a flush, so the Write below does not wait for the client.
	if !c.wire.corkIfIdle() {
		return 0
	}
	n, _ := c.Conn.Write(b) // tls.Conn repeats the error
	c.wire.uncorkWithoutWait()
	return n
}

// writeRecords sends each buffer in its own TLS records, with as few system calls as Write needs.
func (c *tlsConn) writeRecords(bufs net.Buffers) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	for first := true; ; first = false {
		if err := c.wire.flush(); err != nil || len(bufs) == 0 {
			return err
		}
		if !first {
			Yield()
		}

		var err error
		c.wire.cork(true)
		for room := encryptChunk; room > 0 && len(bufs) > 0 && err == nil; {
			var n int
			n, err = c.Conn.Write(bufs[0][:min(len(bufs[0]), encryptChunk)])
			room -= n
			bufs[0] = bufs[0][n:]
			if len(bufs[0]) == 0 {
				bufs = bufs[1:]
			}
		}
		c.wire.cork(false)

		if err != nil {
			return err
		}
	}
}

// Close sends close_notify, waiting at most closeTimeout, and closes the socket.
func (c *tlsConn) Close() error {
	c.wire.beginClose()
	err := c.Conn.Close()
	_ = c.wire.conn.Close() // releases the connection limits even if tls.Conn was already closed
	return err
}

// tlsSocket is the socket beneath a tls.Conn. It buffers encrypted bytes after a write
// timeout, because tls.Conn cannot retry a Write.
type tlsSocket struct {
	*conn
	pool     *Handshakes
	held     atomic.Bool // the handshake holds a slot in pool
	deadline time.Time   // of the handshake

	mu       sync.Mutex
	pending  *chunk
	corked   bool      // more writes follow; do not flush yet
	flushing bool      // a goroutine is flushing and will send all pending bytes
	flushed  sync.Cond // signaled when flushing ends
	closing  bool
}

// chunk is a pooled buffer for pending bytes.
type chunk struct{ b []byte }

var chunks = sync.Pool{New: func() any { return &chunk{b: make([]byte, 0, encryptChunk+2<<10)} }}

func newTLSSocket(c *conn, pool *Handshakes) *tlsSocket {
	s := &tlsSocket{conn: c, pool: pool}
	s.flushed.L = &s.mu
	return s
}

// Write buffers p and flushes unless the socket is corked or another goroutine is
// flushing. A reader that must send a TLS response therefore never waits for the writer.
func (s *tlsSocket) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending == nil {
		s.pending = chunks.Get().(*chunk)
	}
	s.pending.b = append(s.pending.b, p...)
	if s.corked || s.flushing {
		return len(p), nil
	}
	if err := s.flushLocked(); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, err
	}
	return len(p), nil
}

// flush sends the pending bytes.
func (s *tlsSocket) flush() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.flushing {
		s.flushed.Wait()
	}
	return s.flushLocked()
}

func (s *tlsSocket) flushLocked() (err error) {
	s.flushing = true
	for s.pending != nil && err == nil {
		out := s.pending
		s.pending = nil
		s.mu.Unlock()

		var n int
		n, err = s.conn.Write(out.b)
		s.mu.Lock()
		if n < len(out.b) {
			out.b = append(out.b[:0], out.b[n:]...)
			if s.pending != nil {
				out.b = append(out.b, s.pending.b...)
			}
			s.pending = out
		} else if cap(out.b) <= 2*encryptChunk {
			out.b = out.b[:0]
			chunks.Put(out)
		}
	}

	s.flushing = false
	s.flushed.Broadcast()
	return err
}

func (s *tlsSocket) cork(on bool) {
	s.mu.Lock()
	s.corked = on
	s.mu.Unlock()
}

// corkIfIdle corks the socket and reports true, unless it has bytes to send.
func (s *tlsSocket) corkIfIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.corked = !s.flushing && s.pending == nil && !s.closing
	return s.corked
}

// uncorkWithoutWait undoes corkIfIdle. It sends the pending bytes that the socket takes at once, and starts a goroutine
// to send the rest.
func (s *tlsSocket) uncorkWithoutWait() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.corked = false
	out := s.pending
	if out == nil {
		return
	}

	out.b = append(out.b[:0], out.b[s.tryWrite(out.b):]...)
	if len(out.b) > 0 {
		go func() { _ = s.flush() }() // the bytes stay pending, so the next Write fails too
		return
	}
	s.pending = nil
	chunks.Put(out)
}

// beginClose shortens the write deadline for the close_notify alert.
func (s *tlsSocket) beginClose() {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	_ = s.conn.SetWriteDeadline(time.Now().Add(closeTimeout)) // also interrupts a blocked Write
}

// SetWriteDeadline sets the socket's deadline, capping the long deadline that tls.Conn sets for close_notify.
func (s *tlsSocket) SetWriteDeadline(t time.Time) error {
	s.mu.Lock()
	closing := s.closing
	s.mu.Unlock()
	if soon := time.Now().Add(closeTimeout); closing && t.After(soon) {
		t = soon
	}
	return s.conn.SetWriteDeadline(t)
}

// begin acquires a handshake slot, which is held until the handshake next reads from the
// client. The wait postpones the deadline. A client that has given up meanwhile costs no CPU time.
func (s *tlsSocket) begin() error {
	if s.pool == nil {
		return nil
	}

	asked := time.Now()
	select {
	case s.pool.slots <- struct{}{}:
	case <-s.listener.closed:
		return net.ErrClosed
	}
	s.held.Store(true)

	if Abandoned(s.conn, 0) {
		return io.EOF
	}
	return s.conn.SetDeadline(s.deadline.Add(time.Since(asked)))
}

// finish releases the handshake slot.
func (s *tlsSocket) finish() {
	if s.held.CompareAndSwap(true, false) {
		<-s.pool.slots
	}
}

// Read releases the handshake slot first, because waiting for the client uses no CPU.
func (s *tlsSocket) Read(b []byte) (int, error) {
	s.finish()
	return s.conn.Read(b)
}
