package brokertest

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
)

// Clock is a clock that a test steps by days or years, which would take too long in the fake time of
// testing/synctest. Other tests use the function Pass.
type Clock struct{ Ahead atomic.Int64 }

// Now returns the time of the clock.
func (c *Clock) Now() time.Time { return time.Now().Add(time.Duration(c.Ahead.Load())) }

// Pass advances the clock and runs the expiries that are due.
func (c *Clock) Pass(t *testing.T, b *broker.Broker, d time.Duration) {
	t.Helper()
	state := b.View.State()
	state.Topics(func(topic *kernel.Topic) { StoreOf(t, b, topic) }) // a new leader starts the countdowns
	c.Ahead.Add(int64(d))
	state.Topics(func(topic *kernel.Topic) {
		_, err := b.Groups.Ops(topic.Location).DeleteIdle(Soon(t), &datagrouppb.ShareGroup{
			Topic: topic.ID[:],
			Group: []byte(topic.Name),
		})
		Must(t, err)
	})
}
