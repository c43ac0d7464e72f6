package mqtt

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// The kernel lets a sporadic publish wait a few milliseconds for others, to share their sync. That costs a device with
// its own schedule nothing, but would slow a sequential client, which sends its next message when the last is
// acknowledged. The two differ in the pause before a publish. The pause counts from the last packet in either direction
// and excludes the round trip, so that neither a slow disk, a long link nor the wait itself makes a sequential client
// look like a device.
const (
	// promptWithin is the longest pause before a prompt publish.
	promptWithin = 20 * time.Millisecond
	// A prompt publish adds 1 to a client's score, and any other subtracts pausePenalty. A few readings in quick succession
	// thus do not make a device sequential, and one late publish does not slow a sequential client.
	sequentialScore = 4
	pausePenalty    = 2
	maxScore        = sequentialScore + pausePenalty
)

// pace tells whether a client is sequential. The reader owns it, except for lastOutput.
type pace struct {
	lastOutput atomic.Int64  // when the last write began, in Unix nanoseconds
	roundTrip  time.Duration // valid if measured
	measured   bool
	score      int8
}

// record counts a publish from nc, whose previous input was at lastInput.
func (p *pace) record(nc net.Conn, lastInput time.Time) {
	pause := time.Duration(time.Now().UnixNano() - max(lastInput.UnixNano(), p.lastOutput.Load()))
	if pause > promptWithin && !p.measured {
		p.roundTrip = listener.RoundTrip(nc)
		p.measured = true
	}

	if pause-p.roundTrip <= promptWithin {
		p.score = min(p.score+1, maxScore)
	} else {
		p.score = max(p.score-pausePenalty, 0)
	}
}

// isSporadic counts the current PUBLISH, and reports whether it comes alone, from a client that is not sequential.
func (c *conn) isSporadic() bool {
	if c.reader.Buffered() > 0 {
		return false
	}

	c.pace.record(c.net, c.lastInput)
	if c.pace.score >= sequentialScore {
		return false
	}
	oldest, next := c.acks.span()
	return next-oldest <= 1
}
