package transport

import (
	"bufio"
	"encoding/binary"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"time"
)

// The library gives each call a fixed time, which a large append on a narrow link or a slow disk exceeds
// at every attempt. The connections here ignore that deadline, and fail a call only when it stops making
// progress.
//
// The caller cannot see progress by itself, because buffers on the path take megabytes at once. The callee therefore
// reports its progress. It sends its responses in frames, each a big-endian uint16 length followed by that many bytes.
// While the callee receives a request or works on a request, it periodically sends an empty frame.

const (
	frameHeader = 2

	// reportsPerTimeout is how often per timeout the callee reports progress.
	reportsPerTimeout = 5

	// workFactor is for how many timeouts the callee reports progress on a request that it has received.
	workFactor = 6
)

// callerConn is the dialing end of a Raft connection. A Read or Write fails once it has waited for the timeout without
// a frame from the callee. One Read and one Write may run at the same time.
type callerConn struct {
	net.Conn
	timeout   time.Duration
	responses *io.PipeReader
	done      chan struct{} // closed when receive returns

	mu       sync.Mutex
	waiting  int         // calls of Read and Write in progress
	watchdog *time.Timer // runs while waiting is not 0
}

func newCallerConn(conn net.Conn, timeout time.Duration) *callerConn {
	c := &callerConn{Conn: conn, timeout: timeout, done: make(chan struct{})}
	c.watchdog = time.AfterFunc(math.MaxInt64, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })

	var responses *io.PipeWriter
	c.responses, responses = io.Pipe()
	go func() {
		defer close(c.done)
		_ = responses.CloseWithError(c.receive(responses)) // never fails
	}()
	return c
}

// receive copies the content of frames to responses. It has its own goroutine, because the library reads
// nothing while it writes a request.
func (c *callerConn) receive(responses io.Writer) error {
	in := bufio.NewReader(c.Conn)
	var header [frameHeader]byte
	var body []byte
	for {
		if _, err := io.ReadFull(in, header[:]); err != nil {
			return err
		}
		c.noteProgress()

		size := int(binary.BigEndian.Uint16(header[:]))
		if size == 0 {
			continue
		}
		body = slices.Grow(body[:0], size)[:size]
		if _, err := io.ReadFull(in, body); err != nil {
			return err
		}
		if _, err := responses.Write(body); err != nil {
			return err
		}
	}
}

func (c *callerConn) noteProgress() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting > 0 {
		c.watchdog.Reset(c.timeout)
	}
}

func (c *callerConn) beginWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting++
	if c.waiting == 1 {
		c.watchdog.Reset(c.timeout)
	}
}

func (c *callerConn) endWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting--
	if c.waiting == 0 {
		c.watchdog.Stop()
	}
}

// Read implements net.Conn.
func (c *callerConn) Read(b []byte) (int, error) {
	c.beginWait()
	defer c.endWait()
	return c.responses.Read(b)
}

// Write implements net.Conn.
func (c *callerConn) Write(b []byte) (int, error) {
	c.beginWait()
	defer c.endWait()
	return c.Conn.Write(b)
}

// SetDeadline implements net.Conn, and has no effect.
func (*callerConn) SetDeadline(time.Time) error { return nil }

// SetReadDeadline implements net.Conn, and has no effect.
func (*callerConn) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline implements net.Conn, and has no effect.
func (*callerConn) SetWriteDeadline(time.Time) error { return nil }

// Close implements net.Conn.
func (c *callerConn) Close() error {
	err := c.Conn.Close()
	_ = c.responses.Close() // never fails
	<-c.done
	c.watchdog.Stop()
	return err
}

// calleeConn is the accepting end of a Raft connection. It reports progress to the caller. A Read in the middle of a
// request fails if no bytes arrive within the timeout. The library reads a checkpoint on its main goroutine, so a
// caller that hangs would otherwise stop the replica.
//
// layer.serve alternates between reading a request and writing the response, and never does both at once.
type calleeConn struct {
	net.Conn
	timeout time.Duration
	frame   []byte

	mu       sync.Mutex
	pending  bool        // a request has begun since the last response
	reading  bool        // a Read is in progress
	input    time.Time   // when bytes last arrived
	reporter *time.Timer // stopped while the connection waits for a request
	closed   bool
}

func newCalleeConn(conn net.Conn, timeout time.Duration) *calleeConn {
	c := &calleeConn{Conn: conn, timeout: timeout}
	c.reporter = time.AfterFunc(math.MaxInt64, c.report)
	return c
}

// Read implements net.Conn.
func (c *calleeConn) Read(b []byte) (int, error) {
	_ = c.Conn.SetReadDeadline(c.beginRead())
	n, err := c.Conn.Read(b)
	if err != nil {
		_ = c.Close() // the library would read again, to discard the rest of a checkpoint
		return n, err
	}
	c.endRead()
	return n, nil
}

// beginRead returns the deadline of a Read, which is zero between two requests.
func (c *calleeConn) beginRead() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.reading = true
	if c.pending {
		return time.Now().Add(c.timeout)
	}
	c.reporter.Stop()
	return time.Time{}
}

func (c *calleeConn) endRead() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.pending {
		c.reporter.Reset(c.timeout / reportsPerTimeout)
	}
	c.pending = true
	c.reading = false
	c.input = time.Now()
}

// report sends an empty frame if the request has made progress since the last call.
func (c *calleeConn) report() {
	interval := c.timeout / reportsPerTimeout

	c.mu.Lock()
	silence := time.Since(c.input)
	receiving := silence <= interval
	working := !c.reading && silence < workFactor*c.timeout
	idle := c.closed || (c.reading && !c.pending)
	if !idle {
		c.reporter.Reset(interval)
	}
	c.mu.Unlock()

	if !idle && (receiving || working) {
		_, _ = c.Conn.Write(make([]byte, frameHeader)) // the next Read or Write reports a broken connection
	}
}

// Write implements net.Conn. Each frame takes one write, so that a report cannot land inside it.
func (c *calleeConn) Write(b []byte) (n int, err error) {
	c.mu.Lock()
	c.pending = false
	c.mu.Unlock()

	for body := range slices.Chunk(b, math.MaxUint16) {
		c.frame = binary.BigEndian.AppendUint16(c.frame[:0], uint16(len(body)))
		c.frame = append(c.frame, body...)
		if _, err := c.Conn.Write(c.frame); err != nil {
			return n, err
		}
		n += len(body)
	}
	return n, nil
}

// Close implements net.Conn.
func (c *calleeConn) Close() error {
	c.mu.Lock()
	c.closed = true
	c.reporter.Stop()
	c.mu.Unlock()
	return c.Conn.Close()
}
