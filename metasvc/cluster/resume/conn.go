// Package resume implements a byte stream that can move to another network path without losing,
// repeating or reordering a byte.
//
// Both ends keep what they have written until it is acknowledged, and send it again after a move.
// Only the dialer moves a stream. An error of the current path ends the stream, so the end of a
// process is noticed as quickly as on a plain connection. docs/internals/formats/hello.md has the
// wire format.
package resume

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

const (
	preambleSize = 16
	headerSize   = 21
	// maxPayload is the most bytes that a frame is sent with.
	maxPayload = 128 << 10
	// ackBytes is how much is read before an acknowledgement gets a frame of its own.
	ackBytes = 256 << 10
	// On a narrow path slowAckBytes are enough after slowAckDelay. The sender's pings wait behind its data
	// there, so these acknowledgements are its only sign of progress.
	slowAckBytes = 8 << 10
	slowAckDelay = 100 * time.Millisecond
	// maxUnacked exceeds the socket buffers of any path, so only a faulty peer reaches it.
	maxUnacked = 128 << 20
	// The buffer of unacknowledged bytes shrinks after this many received frames during which it was too large.
	shrinkFrames = 256

	flagPing = 1

	// Check sends a ping after busyChecks calls without input if there are unacknowledged bytes, and otherwise after
	// idleChecks calls. The answer is due within answerChecks more calls.
	busyChecks   = 2
	idleChecks   = 5
	answerChecks = 2
)

var (
	errFrame   = errors.New("resume: frame is outside the stream")
	errUnacked = errors.New("resume: peer does not acknowledge")
)

// Conn is one end of a stream. It is safe for concurrent use, with one Read at a time. Read also
// processes acknowledgements, so the owner must keep reading. A deadline applies to the current
// path only, and ends the stream when it expires.
type Conn struct {
	id   uint64
	done chan struct{}

	writeMu sync.Mutex // held while a frame is written; acquired before mu
	frame   []byte

	mu      sync.Mutex
	path    *path
	retired []net.Conn // earlier paths that the listener may still use
	err     error

	unacked  bytes.Buffer // the written bytes from offset acked on
	oversize int          // consecutive frames during which unacked was too large
	acked    uint64
	received uint64    // bytes returned by Read
	reported uint64    // received, as last acknowledged
	lastAck  time.Time // when that was
	ackDue   bool
	pingDue  bool
	flushing bool // a goroutine is about to flush

	silent int // calls of Check since the last input
	pinged int // value of silent at the unanswered ping, or 0
}

// path is a connection that carries a stream.
type path struct {
	conn   net.Conn
	number uint64 // counts the paths of a stream from 0

	// Conn.mu guards these.
	preamble []byte // precedes the first frame
	sent     uint64 // offset of the next byte to send

	// Only Read uses these.
	in     *bufio.Reader
	offset uint64 // of the next payload byte
	left   int    // payload bytes of the current frame
}

func newPath(conn net.Conn, number uint64) *path {
	return &path{conn: conn, number: number, in: bufio.NewReaderSize(conn, 32<<10)}
}

// Dial starts a stream on conn, which it takes over. The other end must pass conn to Table.Accept.
func Dial(conn net.Conn) *Conn {
	c := &Conn{id: rand.Uint64(), done: make(chan struct{})}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.startPath(conn, 0)
	return c
}

// Move continues a dialed stream on conn, which it takes over. It does not block.
func (c *Conn) Move(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		abort(conn)
		return
	}
	// Closing the old path now could end the stream before the listener knows the new one.
	_ = c.path.conn.SetDeadline(time.Unix(1, 0))
	c.retired = append(c.retired, c.path.conn)
	c.startPath(conn, c.path.number+1)
}

// startPath makes conn the dialer's current path. The caller holds mu.
func (c *Conn) startPath(conn net.Conn, number uint64) {
	c.path = newPath(conn, number)
	c.path.preamble = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, c.id), number)
	c.silent, c.pinged = 0, 0
	c.pingDue = true
	c.flushSoon()
}

// Check pings a silent peer and returns the result of Stalled. The dialer calls Check at a regular interval.
func (c *Conn) Check() (stalled bool) {
	c.mu.Lock()
	c.silent++
	if c.pinged == 0 && (c.silent >= idleChecks || (c.silent >= busyChecks && c.unacked.Len() > 0)) {
		c.pinged = c.silent
		c.pingDue = true
		c.flushSoon()
	}
	c.mu.Unlock()
	return c.Stalled()
}

// Stalled reports whether the answer to a ping of Check is overdue.
func (c *Conn) Stalled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pinged != 0 && c.silent >= c.pinged+answerChecks
}

// Delivered returns the number of written bytes that the peer has acknowledged.
func (c *Conn) Delivered() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.acked
}

// Done returns a channel that is closed when the stream has ended.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()

	c.mu.Lock()
	if c.unacked.Len() > maxUnacked {
		c.end(errUnacked)
	}
	if c.err == nil {
		c.unacked.Write(b)
	}
	c.mu.Unlock()

	if err := c.flush(); err != nil {
		return 0, err
	}
	return len(b), nil
}

// flushSoon flushes in the background. If Read waited for a write, the two ends could deadlock.
// The caller holds mu.
func (c *Conn) flushSoon() {
	if c.flushing {
		return
	}
	c.flushing = true
	go func() {
		c.writeMu.Lock()
		defer c.writeMu.Unlock()
		c.mu.Lock()
		c.flushing = false
		c.mu.Unlock()
		_ = c.flush() // Read and Write return the error
	}()
}

// flush writes frames until the current path has had everything. The caller holds writeMu.
func (c *Conn) flush() error {
	for {
		p, err := c.nextFrame()
		if p == nil {
			return err
		}
		if _, err := p.conn.Write(c.frame); err != nil {
			c.failPath(p, err)
		}
	}
}

// nextFrame fills c.frame and returns its path, or nil if there is nothing to send.
func (c *Conn) nextFrame() (*path, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	p := c.path
	p.sent = max(p.sent, c.acked)
	payload := c.unacked.Bytes()[p.sent-c.acked:]
	payload = payload[:min(len(payload), maxPayload)]
	if c.err != nil || (len(payload) == 0 && !c.ackDue && !c.pingDue) {
		return nil, c.err
	}

	var flags byte
	if c.pingDue {
		flags = flagPing
	}
	f := append(c.frame[:0], p.preamble...)
	f = append(f, flags)
	f = binary.BigEndian.AppendUint64(f, c.received)
	f = binary.BigEndian.AppendUint64(f, p.sent)
	f = binary.BigEndian.AppendUint32(f, uint32(len(payload)))
	f = append(f, payload...)
	c.frame = f
	p.preamble = nil
	p.sent += uint64(len(payload))
	c.reported = c.received
	c.lastAck = time.Now()
	c.ackDue, c.pingDue = false, false
	return p, nil
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (n int, err error) {
	for n == 0 && len(b) > 0 {
		c.mu.Lock()
		p, received, ended := c.path, c.received, c.err
		c.mu.Unlock()

		switch {
		case ended != nil:
			return 0, ended
		case p.left == 0:
			err = c.readHeader(p)
		case p.offset < received: // an earlier path has delivered these bytes
			var skipped int
			skipped, err = p.in.Discard(int(min(received-p.offset, uint64(p.left))))
			p.advance(skipped)
		default:
			n, err = p.in.Read(b[:min(len(b), p.left)])
			p.advance(n)
			c.countReceived(n)
		}

		if err != nil {
			c.failPath(p, err)
		}
	}
	return n, nil
}

func (p *path) advance(n int) {
	p.offset += uint64(n)
	p.left -= n
}

func (c *Conn) countReceived(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.received += uint64(n)
	c.silent, c.pinged = 0, 0

	unreported := c.received - c.reported
	if unreported >= ackBytes || (unreported >= slowAckBytes && time.Since(c.lastAck) >= slowAckDelay) {
		c.ackDue = true
		c.flushSoon()
	}
}

// readHeader starts the next frame of p.
func (c *Conn) readHeader(p *path) error {
	h, err := p.in.Peek(headerSize)
	if err != nil {
		return err
	}
	flags, ack := h[0], binary.BigEndian.Uint64(h[1:])
	p.offset = binary.BigEndian.Uint64(h[9:])
	p.left = int(binary.BigEndian.Uint32(h[17:]))
	_, _ = p.in.Discard(headerSize) // it is buffered

	c.mu.Lock()
	defer c.mu.Unlock()
	if p.offset > c.received || p.left < 0 || ack > c.acked+uint64(c.unacked.Len()) {
		return errFrame
	}
	c.shrinkUnacked()
	if ack > c.acked {
		c.unacked.Next(int(ack - c.acked))
		c.acked = ack
	}
	if p == c.path {
		c.silent, c.pinged = 0, 0
		c.closeRetired()
	}
	if flags&flagPing != 0 {
		c.ackDue = true
		c.flushSoon()
	}
	return nil
}

// shrinkUnacked frees the memory that an earlier burst needed. It waits for shrinkFrames calls, so that
// a busy stream does not allocate its buffer again and again. The caller holds mu.
func (c *Conn) shrinkUnacked() {
	isTooLarge := c.unacked.Cap() > 4*max(c.unacked.Len(), ackBytes)
	if !isTooLarge {
		c.oversize = 0
		return
	}

	c.oversize++
	if c.oversize == shrinkFrames {
		c.unacked = *bytes.NewBuffer(bytes.Clone(c.unacked.Bytes()))
		c.oversize = 0
	}
}

// closeRetired closes the earlier paths. The caller holds mu.
func (c *Conn) closeRetired() {
	for _, conn := range c.retired {
		abort(conn)
	}
	c.retired = nil
}

// failPath ends the stream if p is still its current path.
func (c *Conn) failPath(p *path, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p == c.path {
		c.end(err)
	}
}

// end ends the stream, once. The caller holds mu.
func (c *Conn) end(err error) {
	if c.err != nil {
		return
	}
	c.err = err
	abort(c.path.conn)
	c.closeRetired()
	close(c.done)
}

// abort closes the socket beneath any layers of TLS, whose closing alert could block.
func abort(conn net.Conn) {
	for {
		outer, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			_ = conn.Close()
			return
		}
		conn = outer.NetConn()
	}
}

// Close implements net.Conn. It does not block.
func (c *Conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.end(net.ErrClosed)
	return nil
}

func (c *Conn) current() net.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.path.conn
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.current().LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.current().RemoteAddr() }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error { return c.setDeadline(net.Conn.SetDeadline, t) }

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.setDeadline(net.Conn.SetReadDeadline, t) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	return c.setDeadline(net.Conn.SetWriteDeadline, t)
}

// setDeadline holds mu, so that it cannot undo the deadline with which Move interrupts a path.
func (c *Conn) setDeadline(set func(net.Conn, time.Time) error, t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return set(c.path.conn, t)
}

// readPreamble reads the stream ID and the path number.
func readPreamble(conn net.Conn) (id, number uint64, err error) {
	var b [preambleSize]byte
	_, err = io.ReadFull(conn, b[:])
	return binary.BigEndian.Uint64(b[:]), binary.BigEndian.Uint64(b[8:]), err
}
