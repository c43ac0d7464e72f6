package admin

import (
	"math"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// minRateWindow is the shortest time over which a rate is averaged. Stored times are whole seconds.
const minRateWindow = 4 * time.Second

// queuePointInfo is an element of GET /api/queues/{vhost}/{name}/history. Rates are messages per
// second since the previous point.
type queuePointInfo struct {
	Time        int64   `json:"timestamp"` // Unix milliseconds
	Ready       int64   `json:"messages_ready"`
	Unacked     int64   `json:"messages_unacknowledged"`
	PublishRate float64 `json:"publish_rate"`
	DeliverRate float64 `json:"deliver_rate"`
	AckRate     float64 `json:"ack_rate"`
}

// getQueueHistory is GET /api/queues/{vhost}/{name}/history.
func getQueueHistory(c *call) error {
	q, err := c.queue()
	if err != nil {
		return err
	}

	stats := c.measure([]status.ShareGroup{q}, &statuspb.Detail{History: true})[0].Stats
	if stats == nil {
		return kernel.Errorf(kernel.CodeUnavailable, "queue", q.Name, "the leader of queue '%s' is not available", q.Name)
	}

	list := make([]queuePointInfo, len(stats.History))
	for i, p := range stats.History {
		from := max(i-1, 0)
		for from > 0 && p.Time-stats.History[from].Time < minRateWindow.Milliseconds() {
			from--
		}
		before := stats.History[from]
		seconds := max(float64(p.Time-before.Time)/1000, 1)
		rate := func(n int64) float64 { return math.Round(float64(max(n, 0))/seconds*100) / 100 }
		list[i] = queuePointInfo{p.Time, p.Ready, p.Unacked, rate(p.Published - before.Published), rate(p.Delivered - before.Delivered), rate(p.Settled - before.Settled)}
	}
	return c.writeJSON(list)
}
