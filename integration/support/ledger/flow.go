package ledger

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// errNack is the one error after which a flow goes on.
var errNack = errors.New("got a nack")

// flow is a series of numbered messages from a client of one node to a client of another.
type flow struct {
	t        testing.TB
	ctx      context.Context // ends with the test
	name     string          // of its queue or topic
	from, to harness.Addresses
	victim   *harness.Addresses
	timeout  time.Duration
	syncTime time.Duration

	// A kind may change these while it connects.
	pace      time.Duration
	unordered bool

	mu       sync.Mutex
	result   Result
	sent     int
	pending  map[int]bool // sent without an error, and not yet received
	received map[int]bool
	highest  int       // of received
	progress time.Time // of the last new message
	stopped  bool      // the sender has returned
	over     bool      // the result is final
}

// update calls change with mu held, unless the flow is over.
func (f *flow) update(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.over {
		change()
	}
}

// record adds an error to the result. The caller holds mu.
func (f *flow) record(err error) {
	f.result.Errors = append(f.result.Errors, fmt.Errorf("from %s to %s: %w", f.from.AMQP, f.to.AMQP, err))
}

// timeOut marks the result as timed out. The caller holds mu.
func (f *flow) timeOut() { f.result.TimedOut = true }

// fail records an error and ends the flow, unless err is nil.
func (f *flow) fail(err error, what string) {
	if err == nil {
		return
	}
	f.update(func() {
		f.record(fmt.Errorf("%s: %w", what, err))
		f.over = !errors.Is(err, errNack)
	})
}

// run sends messages until ctx ends.
func (f *flow) run(ctx context.Context, send sender) {
	defer f.update(func() { f.stopped = true })
	for n := 0; ctx.Err() == nil; n++ {
		err := send(strconv.AppendInt(nil, int64(n), 10))
		f.fail(err, "send")
		if err != nil && !errors.Is(err, errNack) {
			return
		}
		f.update(func() {
			f.sent++
			if err == nil && !f.received[n] {
				f.pending[n] = true
			}
		})
		<-time.After(f.pace)
	}
}

// receive records the arrival of a message.
func (f *flow) receive(body []byte) {
	n, err := strconv.Atoi(string(body))
	f.fail(err, "parse a message")
	f.update(func() {
		if f.received[n] {
			f.result.Repeats++
			return
		}
		if n < f.highest && !f.unordered {
			f.record(fmt.Errorf("got message %d after %d", n, f.highest))
		}
		f.received[n] = true
		delete(f.pending, n)
		f.highest = max(f.highest, n)
		f.result.Longest = max(f.result.Longest, time.Since(f.progress))
		f.progress = time.Now()
	})
}

// await waits until the flow is over or meets a condition. If no new message arrives for the timeout,
// it calls giveUp and ends the flow. Both functions run with mu held.
func (f *flow) await(met func() bool, giveUp func()) {
	for {
		waiting := false
		f.update(func() {
			waiting = !met()
			if waiting && time.Since(f.progress) > f.timeout {
				giveUp()
				f.over = true
			}
		})
		if !waiting {
			return
		}
		<-time.After(pollInterval)
	}
}
