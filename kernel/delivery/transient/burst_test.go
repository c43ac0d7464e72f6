package transient

import (
	"testing"
	"testing/synctest"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// drainAtEnd empties an inbox when a burst ends, as a subscriber's writer does.
type drainAtEnd struct{ *inbox }

func (d drainAtEnd) BurstEnded(*kernel.Burst) { d.drain() }

func TestBurstEndsBeforeTheWaitForAFullSubscriber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := fullInbox(2)
		s := slowFeed(in)
		var f Feeder
		var burst kernel.Burst
		burst.Defer(drainAtEnd{in})

		for range 3 {
			m := kernel.TransientMessage{Record: &kernel.Record{Value: []byte("12345")}, Burst: &burst}
			f.Feed("/", []*routing.Subscription{s}, &m, nil)
		}
		burst.End()

		if messages, bytes := s.Feed.Out.Load(), s.Feed.OutBytes.Load(); messages != 3 || bytes != 15 || s.Feed.Overflowed() {
			t.Errorf("got %d messages with %d bytes, and overflowed %v; want 3 with 15, and false", messages, bytes, s.Feed.Overflowed())
		}
	})
}

func TestLargeFanOutEndsItsBurstEarly(t *testing.T) {
	in := fullInbox(2 * maxBurstDeliveries)
	list := []*routing.Subscription{slowFeed(in), slowFeed(in)}
	var f Feeder
	var burst kernel.Burst
	burst.Defer(drainAtEnd{in})

	const messages = maxBurstDeliveries/2 + 1
	for range messages {
		f.Feed("/", list, &kernel.TransientMessage{Record: &kernel.Record{}, Burst: &burst}, nil)
	}
	waiting := in.held
	burst.End()

	if waiting != len(list) {
		t.Errorf("got %d deliveries that wait for the end of the burst, want only those of the last message", waiting)
	}
	for _, s := range list {
		if got := s.Feed.Out.Load(); got != messages {
			t.Errorf("got a count of %d messages, want %d", got, messages)
		}
	}
}
