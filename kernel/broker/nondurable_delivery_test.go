//go:build unported

package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
)

// TestRefusedIsCounted checks that a front-end can count a refused connection without a
// Conn.
func TestRefusedIsCounted(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	b.Counters(c.about.Protocol).Refused.Add(1)
	if n := b.Overview().Protocols[c.about.Protocol]; n != c.Counters() || n.Refused.Load() != 1 {
		t.Errorf("%+v", n)
	}
}

// slowFeed is the subscriber interface that the tests feed.
func slowFeed(in *inbox) *route.Subscription {
	n := &Counters{}
	return &route.Subscription{QoS: 1, Feed: &route.Feed{To: in, Out: &n.Out, OutBytes: &n.OutBytes, Discards: kernel.NewDiscards(zerolog.Nop())}}
}

// fullInbox returns an inbox with capacity for max messages.
func fullInbox(max int) *inbox {
	in := newInbox()
	in.max, in.room = max, make(chan struct{})
	return in
}

// drain empties an inbox and wakes waiting publishers.
func (in *inbox) drain() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.values = nil
	close(in.room)
	in.room = make(chan struct{})
}

// feeder publishes to subscribers and measures the time taken.
func feeder(c *Conn, to ...*route.Subscription) func(headers ...kernel.Header) time.Duration {
	return func(headers ...kernel.Header) time.Duration {
		begin := time.Now()
		c.feed(to, &kernel.TransientMessage{Record: &kernel.Record{Headers: headers}})
		return time.Since(begin)
	}
}

func TestSlowNonDurableSubscriber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Conn{stop: make(chan struct{})}
		in := fullInbox(1)
		l := slowFeed(in)
		offer := feeder(c, l)
		if d := offer(); d != 0 {
			t.Errorf("waited %v with room", d)
		}
		if d := offer(kernel.Header{Key: kernel.HeaderQoS, Value: []byte("0")}); d != 0 || l.Feed.Overflowed() {
			t.Errorf("waited %v for an at-most-once message", d)
		}
		go func() { // drain while the publisher waits
			time.Sleep(time.Second)
			in.drain()
		}()
		if d := offer(); d != time.Second || l.Feed.Overflowed() {
			t.Errorf("waited %v", d)
		}
		if d := offer(); d != stallBudget-time.Second || !l.Feed.Overflowed() {
			t.Errorf("waited %v, in all more or less than %v", d, stallBudget)
		}
		time.Sleep(stallRefill)
		in.drain() // a message after the gap must not be delivered, even with free capacity
		if d := offer(); d != 0 {
			t.Errorf("waited %v for a slow one", d)
		}
		if n := l.Feed.Discards.Count(kernel.DiscardSlowSubscriber); n != 3 {
			t.Errorf("dropped %d", n)
		}
	})
}

// TestPublisherWaitBudget checks that stalled subscribers delay a publisher by two seconds
// in total, and that a merely slow subscriber does not use up that budget.
func TestPublisherWaitBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Conn{stop: make(chan struct{})}
		var stalled []*route.Subscription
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

		other := &Conn{stop: make(chan struct{})}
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
