package mqtt

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

const (
	// takeoverTime and takeoverBytes limit how much of its remaining input a connection handles after its session is
	// taken over. takeoverBytes is more than a socket buffers.
	takeoverTime  = 2 * time.Second
	takeoverBytes = 8 << 20
	// partialInputWait is how long such a connection waits for the rest of a TLS record or WebSocket frame.
	partialInputWait = 20 * time.Millisecond

	// settleTime is how long a connection that has ended waits for its publishes before it
	// detaches its session. shortSettleTime applies at a takeover and at shutdown.
	settleTime      = 5 * time.Second
	shortSettleTime = time.Second
)

// errTakenOver ends a connection that has handled its input after a takeover.
var errTakenOver = newError(wire.SessionTakenOver, "session taken over")

// takeOver is the kernel's callback when another connection wants the session. The reader first
// handles the input that has arrived, which may end with a DISCONNECT that discards the will.
func (c *conn) takeOver() {
	c.taken.Store(true)
	c.wakeBlocked()
	_ = c.net.SetReadDeadline(past) // fails only if it is closed already
	time.AfterFunc(takeoverTime, func() { c.end(wire.SessionTakenOver, "session taken over", nil) })
}

// endFenced closes a connection whose session is no longer attached. That happens after a takeover, but also when the
// cluster has declared this node lost, and many clients do not reconnect after SessionTakenOver. The connection
// therefore waits briefly for takeOver or evict, which know the cause.
func (c *conn) endFenced(what string, reason error) {
	time.AfterFunc(takeoverTime, func() {
		if !c.taken.Load() {
			c.end(wire.ServerBusy, what+"; reconnect", reason)
		}
	})
}

// readRemaining reads input that has already arrived, and returns errTakenOver if there is none.
func (c *conn) readRemaining() error {
	for c.readAfterTakeover < takeoverBytes {
		// A read with an expired deadline still returns what TLS or WebSocket has buffered.
		deadline := past
		arrived := listener.HasInput(c.net)
		if arrived {
			deadline = time.Now().Add(partialInputWait)
		}
		if err := c.net.SetReadDeadline(deadline); err != nil {
			return err
		}
		if err := c.checkOpen(); err != nil {
			return err
		}

		n, err := c.reader.Fill()
		c.readAfterTakeover += n
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if !arrived {
			break
		}
	}
	return errTakenOver
}

// awaitPublishes waits until the connection's publishes are stored and have reached the
// subscribers on all nodes. The will and the publishes of the client's next connection may come
// from another node, and would otherwise overtake them.
func (c *conn) awaitPublishes() {
	if c.session.publisher.Trim() {
		return
	}
	wait := settleTime
	if c.taken.Load() || c.stopped.Load() {
		wait = shortSettleTime
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	_ = c.session.publisher.Drain(ctx) // a data group without a leader must not hold the session
}
