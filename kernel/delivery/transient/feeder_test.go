package transient

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// inbox is a subscriber with a bounded buffer.
type inbox struct {
	mu        sync.Mutex
	held, max int
	room      chan struct{}
}

// fullInbox returns an inbox with capacity for max messages.
func fullInbox(max int) *inbox { return &inbox{max: max, room: make(chan struct{})} }

func (in *inbox) Offer(*kernel.TransientMessage, uint64) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.held >= in.max {
		return false
	}
	in.held++
	return true
}

func (in *inbox) Overflow() {}

func (in *inbox) Writable() <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.held < in.max {
		open := make(chan struct{})
		close(open)
		return open
	}
	return in.room
}

// drain empties an inbox and wakes waiting publishers.
func (in *inbox) drain() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.held = 0
	close(in.room)
	in.room = make(chan struct{})
}

// slowFeed returns a QoS 1 subscription of an inbox.
func slowFeed(in *inbox) *routing.Subscription {
	return &routing.Subscription{
		QoS: 1,
		Feed: &routing.Feed{
			To:       in,
			Out:      new(atomic.Uint64),
			OutBytes: new(atomic.Uint64),
			Discards: kernel.NewDiscards(zerolog.Nop()),
		},
	}
}

// feeder publishes to subscribers and measures the time taken.
func feeder(c *Feeder, to ...*routing.Subscription) func(headers ...kernel.Header) time.Duration {
	return func(headers ...kernel.Header) time.Duration {
		begin := time.Now()
		c.Feed("/", to, &kernel.TransientMessage{Record: &kernel.Record{Headers: headers}}, nil)
		return time.Since(begin)
	}
}

func TestSlowNonDurableSubscriber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(Feeder)
		in := fullInbox(1)
		s := slowFeed(in)
		offer := feeder(c, s)
		if d := offer(); d != 0 {
			t.Errorf("waited %v with room", d)
		}
		if d := offer(kernel.Header{Key: kernel.HeaderQoS, Value: []byte("0")}); d != 0 || s.Feed.Overflowed() {
			t.Errorf("waited %v for an at-most-once message", d)
		}

		go func() { // drain while the publisher waits
			time.Sleep(time.Second)
			in.drain()
		}()

		if d := offer(); d != time.Second || s.Feed.Overflowed() {
			t.Errorf("waited %v", d)
		}
		if d := offer(); d != stallBudget-time.Second || !s.Feed.Overflowed() {
			t.Errorf("waited %v, in all more or less than %v", d, stallBudget)
		}

		time.Sleep(stallRefill)
		in.drain() // a message after the gap must not be delivered, even with free capacity
		if d := offer(); d != 0 {
			t.Errorf("waited %v for a slow one", d)
		}
		if n := s.Feed.Discards.Count(kernel.DiscardSlowSubscriber); n != 3 {
			t.Errorf("dropped %d", n)
		}
	})
}

// TestPublisherWaitBudget checks that stalled subscribers delay a publisher by two seconds
// in total, and that a merely slow subscriber does not use up that budget.
func TestPublisherWaitBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(Feeder)
		var stalled []*routing.Subscription
		for range 20 {
			stalled = append(stalled, slowFeed(fullInbox(0)))
		}
		offer := feeder(c, stalled...)
		var waited time.Duration
		for range 100 {
			waited += offer()
		}

		if waited != stallBudget {
			t.Errorf("20 stalled subscribers held up the publisher for %v", waited)
		}

		time.Sleep(stallRefill / 2)
		offer = feeder(c, slowFeed(fullInbox(0)))
		if d := offer(); d != stallBudget/2 {
			t.Errorf("after %v idle the publisher waited %v", stallRefill/2, d)
		}

		other := new(Feeder)
		in := fullInbox(1)
		steady := slowFeed(in)
		offer = feeder(other, steady)
		stop := make(chan struct{})
		go func() {
			for tick := time.Tick(freeWait / 2); ; in.drain() {
				select {
				case <-tick:
				case <-stop:
					return
				}
			}
		}()

		for range 200 {
			offer()
		}
		close(stop)
		if n := steady.Feed.Discards.Count(kernel.DiscardSlowSubscriber); n != 0 || steady.Feed.Overflowed() {
			t.Errorf("dropped %d of what a steady subscriber would have taken, slow %v", n, steady.Feed.Overflowed())
		}
	})
}
