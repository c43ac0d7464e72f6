package transient

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// maxBurstDeliveries is the number of deliveries after which a burst ends early. One read can hold hundreds of messages
// for thousands of subscribers each. This many deliveries take about a millisecond, so no subscriber waits for longer.
const maxBurstDeliveries = 16 << 10

// deliveryCounts holds the deliveries of a burst that are not yet in the counters of their subscribers. It implements
// kernel.Deferrer.
type deliveryCounts struct {
	total           int           // of the burst; above 0 if the burst will call BurstEnded
	feed            *routing.Feed // whose counters get the following; most subscribers share them
	messages, bytes int
}

// count counts a message that a subscriber has taken.
func (f *Feeder) count(feed *routing.Feed, m *kernel.TransientMessage) {
	if m.Burst == nil {
		feed.Count(1, len(m.Record.Value))
		return
	}

	c := &f.counts
	if c.total == 0 {
		m.Burst.Defer(c)
	}
	if c.feed == nil || c.feed.Out != feed.Out {
		c.flush()
		c.feed = feed
	}
	c.total++
	c.messages++
	c.bytes += len(m.Record.Value)

	if c.total == maxBurstDeliveries {
		m.Burst.End()
	}
}

func (c *deliveryCounts) flush() {
	if c.messages > 0 {
		c.feed.Count(c.messages, c.bytes)
		c.messages, c.bytes = 0, 0
	}
}

// BurstEnded implements kernel.Deferrer.
func (c *deliveryCounts) BurstEnded(*kernel.Burst) {
	c.flush()
	*c = deliveryCounts{}
}
