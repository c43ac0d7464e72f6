package mqtt

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// writeChunk is the number of bytes that must be written within the write timeout.
const writeChunk = 128 << 10

// write is the writer goroutine: it swaps the outgoing buffer for an empty one
// and writes it, until the connection is idle or ends.
func (c *conn) write() {
	var buf []byte
	var settles []settlement
	var timer lazyTimer
	for {
		var ok bool
		if buf, settles, ok = c.takeOut(buf, settles, &timer); !ok {
			return
		}

		if c.tap.On() {
			c.traceOutput(buf)
		}
		begin := time.Now()
		c.out.writes.record(begin)
		err := c.writeAll(buf)
		c.afterWrite(settles, len(buf), time.Since(begin), err)
		if errors.Is(err, os.ErrDeadlineExceeded) && !c.ended.Load() {
			c.warnLimit(fmt.Sprintf("client read less than %d bytes in %v (mqtt.write_timeout)", writeChunk, c.server.limits.WriteTimeout), "the connection is closed")
		}

		if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
			c.dropOutput(err)
		} else if err != nil {
			c.end(wire.Success, "", err)
		}
		if cap(buf) > maxReusedBuffer || (cap(buf) > smallBuffer && len(buf) < cap(buf)/4) {
			buf = nil // it was sized for a large message or a past burst
		}
	}
}

// dropOutput stops the writer after the client has reset the connection, as it does by
// closing with unread input. The reader continues to the end of the stream, which may still
// hold acks, publishes and DISCONNECT.
func (c *conn) dropOutput(err error) {
	s := &c.out
	s.mu.Lock()
	s.closed, s.dead = true, true
	s.wakePublishersLocked()
	s.mu.Unlock()
	time.AfterFunc(lastWrite, func() { c.end(wire.Success, "", err) })
}

// takeOut waits for something to write and exchanges it for the empty buffers
// given. ok is false if the writer must return.
func (c *conn) takeOut(buf []byte, settles []settlement, timer *lazyTimer) (_ []byte, _ []settlement, ok bool) {
	s := &c.out
	for {
		s.mu.Lock()
		switch {
		case s.dead, s.closed && len(s.buf) == 0 && len(s.settles) == 0:
			s.mu.Unlock()
			c.writer.Done()
			return nil, nil, false
		case len(s.buf) > 0 || len(s.settles) > 0:
			s.buf, buf = buf[:0], s.buf
			s.settles, settles = settles[:0], s.settles
			s.writing, s.control = len(buf), 0
			s.mu.Unlock()
			return buf, settles, true
		}

		s.idle = true
		s.mu.Unlock()
		if !c.awaitOutput(timer) {
			return nil, nil, false
		}
	}
}

func (c *conn) writeAll(b []byte) error {
	for len(b) > 0 {
		n := min(len(b), writeChunk)
		timeout := c.server.limits.WriteTimeout
		if c.ended.Load() {
			timeout = min(timeout, c.closeTimeout())
		}
		if err := c.net.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
			return err
		}
		if _, err := c.net.Write(b[:n]); err != nil {
			return err
		}

		b = b[n:]
		if len(b) > 0 {
			c.out.progress(n)
		}
	}
	return nil
}

// closeTimeout is the write timeout of a connection that has ended. A slow
// subscriber keeps the full timeout, or it would rarely learn the reason.
func (c *conn) closeTimeout() time.Duration {
	if c.out.overflowed.Load() && !c.stopped.Load() {
		return c.server.limits.WriteTimeout
	}
	return lastWrite
}

// progress frees n bytes of the subscriber buffer during a long write.
func (s *sender) progress(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flushed += n
	s.wakePublishersLocked()
}

// afterWrite settles deliveries that need no ack, grants credit and wakes blocked
// publishers.
func (c *conn) afterWrite(settles []settlement, n int, took time.Duration, err error) {
	s := &c.out
	s.mu.Lock()
	s.writing, s.flushed = 0, 0
	s.recordWrite(n, took)
	s.account()
	s.wakePublishersLocked()
	s.mu.Unlock()

	if err != nil {
		return
	}

	for i := range settles {
		st := &settles[i]
		st.subscriber.consumer.Settle(kernel.Accept, st.partition, st.first, st.last)
	}
	c.replenish()
}

// grantBatch is the number of grants computed per lock acquisition.
const grantBatch = 16

// replenish sends queued deliveries and grants credit as far as the window and the backlog
// allow. The reader calls it after acks and the writer after each write.
func (c *conn) replenish() {
	s := &c.out
	s.mu.Lock()
	resume := len(s.win.due) > 0
	s.unthrottle()
	s.unlock()
	if resume {
		c.resend()
	}

	for {
		var grants [grantBatch]grant
		n := 0
		s.mu.Lock()
		if s.win.queueLen() > 0 {
			n = s.grant(&grants, n) // before the queue takes all free slots
			s.dequeueLocked(kernel.Millis())
			s.wakePublishersLocked()
		}

		n = s.grant(&grants, n)
		s.inbox.adjustCredit()
		s.unlock()
		for _, g := range grants[:n] {
			g.to.Credit(g.n)
		}

		if n < grantBatch && !c.sendRetained() {
			return
		}
	}
}

// grant adds credit for shared subscriptions to the first n grants, and returns their new number.
func (s *sender) grant(grants *[grantBatch]grant, n int) int {
	for ; n < grantBatch && !s.closed && s.backlog() < s.capped(lowMark); n++ {
		sub, credit := s.win.grant()
		if sub == nil {
			break
		}
		grants[n] = grant{sub.consumer, credit}
	}
	return n
}
