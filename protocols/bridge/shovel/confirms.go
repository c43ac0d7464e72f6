package shovel

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Confirms collects the outcomes of the publishes of a target within the cluster.
type Confirms struct {
	classify func(error) error
	flushed  chan struct{} // capacity 1

	mu       sync.Mutex
	results  []kernel.Result // by token
	inFlight int
}

// NewConfirms returns the kernel.Completion for a target's publisher. classify converts each failure,
// and wraps those that are the fault of one message with Refusal.
func NewConfirms(classify func(error) error) *Confirms {
	return &Confirms{classify: classify, flushed: make(chan struct{}, 1)}
}

// Send implements Target.Send. It calls publish for each message, which must start one publish with the given token.
// Unless publish returns an error, a call of Completed must follow. After Send has returned an error, c must not be
// used again.
func (c *Confirms) Send(ctx context.Context, batch []*Message, publish func(m *Message, token uint64) error) error {
	c.mu.Lock()
	c.results = make([]kernel.Result, len(batch))
	c.mu.Unlock()

	started := 0
	var accepted []int
	for i, m := range batch {
		err := publish(m, uint64(i))
		if err == nil {
			accepted = append(accepted, i)
			started++
			continue
		}
		m.Err = c.classify(err)
		// A refusal concerns one message. Any other failure ends the batch, so that later messages do not
		// overtake this one.
		if !isRefusal(m.Err) {
			break
		}
	}

	// The publishes are counted only now, and once. Outcomes that came earlier have made the count negative.
	for c.add(started) > 0 {
		started = 0
		select {
		case <-c.flushed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	for _, i := range accepted {
		switch res := c.results[i]; {
		case res.Err != nil:
			batch[i].Err = c.classify(res.Err)
		case res.Unmatched:
			batch[i].Err = c.classify(ErrUnmatched)
		default:
			batch[i].Err = nil
		}
	}
	return nil
}

// ErrUnmatched is passed to the classify function of a Confirms for an outcome with kernel.Result.Unmatched. classify
// may return nil to count the message as stored.
var ErrUnmatched = &kernel.Error{Code: kernel.CodeNotFound, Detail: "no subscription matches the topic"}

// add adds to the publishes in flight and returns their number.
func (c *Confirms) add(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inFlight += n
	return c.inFlight
}

// Completed implements kernel.Completion.
func (c *Confirms) Completed(token uint64, res kernel.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.results[token] = res
	c.inFlight--
}

// Flush implements kernel.Completion.
func (c *Confirms) Flush() { wakeup.Signal(c.flushed) }
