package amqp10

import (
	"sync/atomic"

	"github.com/trivium-mq/trivium/protocols/flow"
)

// This file slows down publishers. If the server stopped reading from a connection, the client could not settle
// deliveries either, so publishers must be stopped by the protocol and not by TCP. Link credit cannot do that, because
// it counts messages of any size. The session window (section 2.5.6) counts frames, and the average size of recent
// frames converts it to a number of bytes.
//
// The window reserves no memory. It is renewed as frames arrive, except while the gate (flow.Gate) holds a publish of
// the session, as it does during an alarm. The client then sends the rest of its window, which the gate holds too, and
// stops.
//
// The invariants are:
//
//   - A session without held publishes has an open window, so a message of any size can be completed.
//   - The window is taken back only if the session's frames have grown so much that the held ones exceed
//     its estimate. Many clients mistake a limit that they have passed already for a huge window.
//   - A frame within the furthest limit that was ever offered counts as allowed. A frame beyond it is no
//     error, but is held only within the connection's amqp.blocked_buffer.

const (
	// minWindow is the smallest window in frames.
	minWindow = 2
	// ratePeriod is the period, in milliseconds, over which a session's rate is measured. The window of a fast session
	// has the bytes of one period, so it does not slow a client whose round trip is shorter than that. This growth is
	// limited to maxWindowFactor times amqp.blocked_buffer and to a quarter of the tenant's budget. The node's
	// throughput bounds the growth of all sessions together.
	ratePeriod      = 250
	maxWindowFactor = 8
)

// incomingWindow is the window of a session for the client's transfer frames. Frames have serial numbers
// (RFC 1982). Only the reader changes it; state may be called from any goroutine.
type incomingWindow struct {
	next  atomic.Uint32 // number of the client's next frame
	limit atomic.Uint32 // the client may send frames with numbers below limit

	furthest   uint32 // the furthest limit so far
	buffer     int    // amqp.blocked_buffer
	most       int    // bytes of the largest window
	frameBytes int    // moving average of the memory that a held frame would take

	period                 int64 // the current ratePeriod since 1970
	periodBytes, lastBytes int   // bytes received in the current and in the previous period
}

// open sets the first window, which assumes frames of the largest size. budget is the tenant's memory
// for held publishes. All sizes are in bytes.
func (w *incomingWindow) open(first uint32, buffer, budget, maxFrame int) {
	w.most = max(buffer, min(maxWindowFactor*buffer, budget/4))
	w.buffer, w.frameBytes, w.furthest = buffer, maxFrame, first
	w.next.Store(first)
	w.limit.Store(first)
	w.renew()
}

// state returns the fields next-incoming-id and incoming-window of a flow frame.
func (w *incomingWindow) state() (next, window uint32) {
	next = w.next.Load()
	return next, uint32(max(int32(w.limit.Load()-next), 0))
}

// received counts a frame of size bytes that arrived at now, in Unix milliseconds.
func (w *incomingWindow) received(size int, now int64) {
	w.next.Add(1)
	w.frameBytes += (size + flow.HeldOverhead - w.frameBytes) / 4

	if period := now / ratePeriod; period != w.period {
		w.lastBytes = 0
		if period == w.period+1 {
			w.lastBytes = w.periodBytes
		}
		w.period, w.periodBytes = period, 0
	}
	w.periodBytes += size
}

// allowed reports whether the last frame was within the furthest limit that the client has been offered.
func (w *incomingWindow) allowed() bool { return int32(w.furthest-w.next.Load()) >= 0 }

// bytes returns the size of a whole window.
func (w *incomingWindow) bytes() int {
	return min(max(w.buffer, w.lastBytes, w.periodBytes), w.most)
}

// renew opens a whole window once an eighth of it is used, and reports whether the client must be told.
func (w *incomingWindow) renew() bool {
	next, left := w.state()
	size := uint32(max(w.bytes()/w.frameBytes, minWindow))
	if left > size-max(size/8, 1) {
		return false
	}

	w.limit.Store(next + size)
	if int32(next+size-w.furthest) > 0 {
		w.furthest = next + size
	}
	return true
}

// closeIfOverrun closes the window if held, the bytes of the session's held publishes, exceeds amqp.blocked_buffer and
// the rest of the window would add more than maxWindowFactor times that buffer. It reports whether the client must be
// told.
func (w *incomingWindow) closeIfOverrun(held int) bool {
	next, left := w.state()
	if held <= w.buffer || int(left)*w.frameBytes <= maxWindowFactor*w.buffer {
		return false
	}
	w.limit.Store(next)
	return true
}
