package pubsub

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// The windows of the protocols count messages, and a hundred large ones would take gigabytes. This file also bounds
// them by bytes.

const (
	// windowBytes limits the payloads that a command has read and not yet passed on.
	windowBytes = 32 << 20
	// largeMessage is the size in bytes up to which a whole window of messages stays below windowBytes.
	largeMessage = windowBytes / window
	// largePoll is how often a large message checks whether the messages before it have been taken.
	largePoll = 2 * time.Millisecond
)

// NewQueue returns a channel for the messages of Publish. Send to it with Enqueue.
func NewQueue() chan Outgoing { return make(chan Outgoing, window) }

// Enqueue sends m to a channel from NewQueue, and returns the error of ctx if that ends first. A large message waits
// until the channel is empty.
func Enqueue(ctx context.Context, queue chan<- Outgoing, m Outgoing) error {
	for len(m.Payload) > largeMessage && len(queue) > 0 {
		if !wakeup.Sleep(ctx, largePoll) {
			return ctx.Err()
		}
	}

	select {
	case queue <- m:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

const (
	// A full readWindow still lets trickleBytes pass in each trickleInterval, so that neither the client library nor
	// the broker takes the connection for dead.
	trickleBytes    = 4 << 10
	trickleInterval = 100 * time.Millisecond
	// framingBytes is more than a protocol adds to the payload of a usual message.
	framingBytes = 64 << 10
)

// readWindow slows the reads of a subscriber's connection while its output is slow. The client libraries would
// otherwise read every message that the broker may send.
type readWindow struct {
	unhandled  atomic.Int64 // about the bytes that were read for messages that are not handled yet
	isHandling atomic.Bool
	handled    chan struct{} // capacity 1; signalled after each message
	// onTrickle, if not nil, is called on the reading goroutine before each slowed read. Set it before the first read.
	onTrickle func()
}

func newReadWindow() *readWindow { return &readWindow{handled: make(chan struct{}, 1)} }

// counting returns a handler that calls handle, and then frees the message's part of the window.
func (w *readWindow) counting(handle func(*Message) error) func(*Message) error {
	return func(m *Message) error {
		w.isHandling.Store(true)
		err := handle(m)

		// Freeing too much keeps heartbeats and headers from adding up, but must not earn a credit.
		freed := min(int64(len(m.Payload)+framingBytes), w.unhandled.Load())
		w.unhandled.Add(-freed)
		w.isHandling.Store(false)
		wakeup.Signal(w.handled)
		return err
	}
}

// isFull reports whether reading should wait. It never waits without a message in the handler, which alone frees bytes.
func (w *readWindow) isFull() bool { return w.unhandled.Load() > windowBytes && w.isHandling.Load() }

// windowedConn is a connection whose reads count in a readWindow.
type windowedConn struct {
	net.Conn
	window *readWindow
}

func (c windowedConn) Read(p []byte) (int, error) {
	w := c.window
	if w.isFull() {
		select {
		case <-w.handled:
		case <-time.After(trickleInterval):
		}

		p = p[:min(len(p), trickleBytes)]
		if w.onTrickle != nil {
			w.onTrickle()
		}
	}

	n, err := c.Conn.Read(p)
	w.unhandled.Add(int64(n))
	return n, err
}
