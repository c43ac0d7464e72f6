package objects

import (
	"math"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// minRateWindow is the shortest time over which a rate is averaged. Stored times are whole seconds.
const minRateWindow = 4 * time.Second

func getQueueHistory(c *request.Caller, req *api.ObjectPath) ([]api.QueuePoint, error) {
	q, err := queue(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	stats := MeasureQueues(c, []status.ShareGroup{q}, &statuspb.Detail{History: true})[0].Stats
	if stats == nil {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "queue", q.Name, "the leader of queue '%s' is not available", q.Name)
	}

	list := make([]api.QueuePoint, len(stats.History))
	for i, p := range stats.History {
		from := max(i-1, 0)
		for from > 0 && p.Time-stats.History[from].Time < minRateWindow.Milliseconds() {
			from--
		}
		before := stats.History[from]
		seconds := max(float64(p.Time-before.Time)/1000, 1)
		rate := func(n int64) float64 { return math.Round(float64(max(n, 0))/seconds*100) / 100 }
		rejected := p.Rejected - before.Rejected
		list[i] = api.QueuePoint{
			Time:        p.Time,
			Ready:       p.Ready,
			Unacked:     p.Unacked,
			PublishRate: rate(p.Published - before.Published),
			DeliverRate: rate(p.Delivered - before.Delivered),
			AckRate:     rate(p.Settled - before.Settled - rejected),
			RejectRate:  rate(rejected),
		}
	}
	return list, nil
}
