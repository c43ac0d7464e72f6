package mqtt

import (
	"context"
	"errors"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

const (
	// idleAfter is how long a busy connection keeps its buffers and goroutines without traffic. It
	// must be shorter than the shortest keep alive timeout, 1.5 s.
	idleAfter = 400 * time.Millisecond
	// quietIdleAfter replaces idleAfter for a connection that is not busy but is likely to send more: it has just
	// logged in, or has sent part of a packet. All other connections become idle at once, so that many devices that
	// publish at the same moment do not all hold buffers and goroutines.
	quietIdleAfter = 25 * time.Millisecond
	// busyAfter is the number of reads or writes, less than idleAfter apart, that make a
	// connection busy.
	busyAfter = 6
	// keepPublisherFor is how long an idle connection keeps its publisher and routes after a publish.
	keepPublisherFor = time.Minute
)

// activity counts the recent reads or writes of a connection, to tell whether that direction is busy (see busyAfter) or
// quiet.
type activity struct {
	last  int64 // Unix nanoseconds
	count int   // at most busyAfter
}

// record counts a read or write.
func (a *activity) record(now time.Time) {
	if time.Duration(now.UnixNano()-a.last) > idleAfter {
		a.count = 0
	}
	a.last = now.UnixNano()
	a.count = min(a.count+1, busyAfter)
}

func (a *activity) busy() bool { return a.count == busyAfter }

// lazyTimer is a reusable timer that is allocated on first use.
type lazyTimer struct{ timer *time.Timer }

// after restarts the timer and returns its channel.
func (t *lazyTimer) after(d time.Duration) <-chan time.Time {
	if t.timer == nil {
		t.timer = time.NewTimer(d)
	} else {
		t.timer.Reset(d)
	}
	return t.timer.C
}

// errIdle makes the reader goroutine return until input arrives.
var errIdle = errors.New("connection is idle")

// arm records that input has arrived and makes the next read time out when the
// connection is idle. It moves the deadline only a few times per interval, to keep timers off the
// hot path.
func (c *conn) arm() error {
	if c.alive {
		c.alive = false
		c.inputBytes = listener.Received(c.net)
		c.lastInput = time.Now()
		wasBusy := c.reads.busy()
		c.reads.record(c.lastInput)

		if !wasBusy || c.lastInput.Sub(c.renewed) >= idleAfter/4 {
			c.renewed = c.lastInput
			if err := c.net.SetReadDeadline(c.idleDeadline()); err != nil {
				return err
			}
		}
	}
	return c.checkOpen()
}

// idleDeadline returns when the connection becomes idle without further input. A read with a deadline
// in the past makes no system call, and still returns what TLS has buffered.
func (c *conn) idleDeadline() time.Time {
	switch {
	case !listener.CanAwaitInput(c.net):
		return c.keepAliveDeadline(idleAfter / 4)
	case c.reads.busy():
		return c.lastInput.Add(idleAfter)
	case !c.wasIdle || c.reader.Buffered() > 0:
		return c.lastInput.Add(quietIdleAfter)
	}
	return past
}

// checkOpen returns errEnded if the connection has ended or the server is stopping. It must follow each change of the
// read deadline, which could overwrite the deadline that interrupts the reader. end sets its flag and then a deadline
// in the past, so the reader sees at least one of the two. The same holds for takeOver.
func (c *conn) checkOpen() error {
	if c.ended.Load() || c.stopped.Load() {
		return errEnded
	}
	return nil
}

// keepAliveDeadline returns 1.5 times the keep alive after the last input (3.1.2.10) plus
// slack, or the zero time if there is no keep alive.
func (c *conn) keepAliveDeadline(slack time.Duration) time.Time {
	if c.keepAlive == 0 {
		return time.Time{}
	}
	return c.lastInput.Add(c.keepAlive + c.keepAlive/2 + slack)
}

// readTimedOut handles a read that has reached its deadline. It fails if the keep alive has expired, and otherwise
// moves the read deadline to the end of the keep alive. It then frees the reader's state and returns errIdle, or
// returns nil if the reader must keep running.
func (c *conn) readTimedOut() error {
	if c.taken.Load() {
		return nil
	}

	// A part of a TLS record counts as input, but a WebSocket ping does not.
	mayBePing := listener.IsWebSocket(c.net) && c.reader.Buffered() == 0
	if received := listener.Received(c.net); received != c.inputBytes && !mayBePing {
		c.inputBytes = received
		c.lastInput = time.Now()
	}

	deadline := c.keepAliveDeadline(0)
	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return newError(wire.KeepAliveTimeout, "keep alive timeout")
	}

	canAwait := listener.CanAwaitInput(c.net)
	if canAwait {
		if again := c.trimPublisher(); !again.IsZero() && (deadline.IsZero() || again.Before(deadline)) {
			deadline = again
		}
	}

	c.renewed = time.Time{}
	if err := c.net.SetReadDeadline(deadline); err != nil {
		return err
	}

	c.setUnfinished(c.reader.Buffered() > 0)
	if err := c.checkOpen(); err != nil || c.taken.Load() || c.statusIsDue() || c.reader.Buffered() > 0 || !canAwait {
		return err
	}

	c.reader.Release()
	c.readerState = nil
	c.cancelReader.Store(nil)
	c.acks.shrink()
	c.out.shrink()
	c.wasIdle = true
	return errIdle
}

// keptPublisher is the state of a publisher that an idle connection keeps for its next message.
type keptPublisher struct {
	used    bool      // there was a publish since the connection was last idle
	until   time.Time // when the publisher is to be freed; zero if it is not kept
	charged int       // bytes in Server.keptPublishers
}

// trimPublisher frees the publisher, unless it was used recently and the tenant's budget has room for it. It returns
// the time at which it must be called again, or the zero time if the publisher was freed. The caller uses that time as
// the read deadline, so no separate timer is needed.
func (c *conn) trimPublisher() time.Time {
	now, kept := time.Now(), &c.kept
	if kept.used {
		kept.used = false
		kept.until = now.Add(c.server.keepPublisherFor)
		if !c.chargePublisher(c.session.publisher.Shrink()) {
			kept.until = time.Time{}
		}
	}
	if now.Before(kept.until) {
		return kept.until
	}

	kept.until = time.Time{}
	if !c.session.publisher.Trim() {
		return now.Add(idleAfter) // its publishes have not completed
	}
	c.chargePublisher(0)
	return time.Time{}
}

// chargePublisher sets the charge for the kept publisher to n bytes, and reports whether there was room.
func (c *conn) chargePublisher(n int) bool {
	more := n - c.kept.charged
	if more == 0 {
		return true
	}

	buffer := c.server.keptPublishers.Of(c.client.Account())
	if more < 0 {
		buffer.Add(more)
	} else if !buffer.TryAdd(more) {
		return false
	}
	c.kept.charged = n
	return true
}

// growStack grows the stack of a new goroutine to the size that a publish needs, while the stack is still cheap to
// copy. Without it, the runtime doubles the stack three times from deep calls, which took a seventh of the CPU time for
// devices that publish now and then.
//
//go:noinline
func growStack(i int) byte {
	var frame [10 << 10]byte
	return frame[i]
}

// activate gives the connection a readerState.
func (c *conn) activate() {
	ctx, cancel := context.WithCancel(context.Background())
	c.readerState = &readerState{ctx: ctx}
	if c.client != nil {
		c.throttle = c.client.Throttle()
	}
	c.cancelReader.Store(&cancel)
	if c.checkOpen() != nil {
		cancel()
	}
}

// cancel ends the reader's waits. The caller has set ended or stopped.
func (c *conn) cancel() {
	if cancel := c.cancelReader.Load(); cancel != nil {
		(*cancel)()
	}
}

// shrink frees the ring if it is empty.
func (a *ackQueue) shrink() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.head == a.next {
		a.ring = nil
		a.digests = nil
	}
	a.qos2.shrink()
}

// stopWriter releases the output buffers and reports true if the writer may return. It reports false if the writer was
// given work meanwhile, or will be when a burst ends. sender.unlock starts the next writer.
func (s *sender) stopWriter() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.idle || s.memory.poll || s.hasOutput() {
		return false
	}
	s.wake = nil
	s.watch = nil
	s.shrinkLocked()
	return true
}

// shrink releases the output buffers unless the writer is running. The acks that empty the
// window usually arrive after the writer has stopped.
func (s *sender) shrink() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wake == nil && !s.hasOutput() {
		s.shrinkLocked()
	}
}

func (s *sender) shrinkLocked() {
	s.buf = nil
	s.payloads = nil
	s.settles = nil
	s.msg = nil
	if w := &s.win; w.inFlight == 0 && w.queueLen() == 0 {
		w.slots = nil
		w.queued = queue{}
		w.queuedQoS0 = queue{}
		w.recalls = nil
	}
}
