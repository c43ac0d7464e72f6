package admin

import (
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

const historyLength = time.Hour

// history holds the last hour of broker-wide measurements in the leader's memory. It is
// safe for concurrent use.
type history struct {
	mu     sync.Mutex
	points []historyPoint // oldest first
	lastAt time.Time
	last   map[kernel.Protocol]protocolTotals
}

// protocolTotals holds the counters of one protocol, summed over all nodes.
type protocolTotals struct{ published, delivered, opened, closed uint64 }

// historyPoint is an element of GET /api/history.
type historyPoint struct {
	Time      int64                             `json:"timestamp"` // Unix milliseconds
	Ready     int64                             `json:"messages_ready"`
	Unacked   int64                             `json:"messages_unacknowledged"`
	Protocols map[kernel.Protocol]protocolPoint `json:"protocols"`
}

// protocolPoint holds one protocol's traffic. Rates are messages per second since the
// previous point.
type protocolPoint struct {
	PublishRate float64 `json:"publish_rate"`
	DeliverRate float64 `json:"deliver_rate"`
	Connections int64   `json:"connections"`
}

// add appends a point. The first call only sets the baseline for rates.
func (h *history) add(now time.Time, o *broker.Overview) {
	totals := map[kernel.Protocol]protocolTotals{}
	for _, counters := range []map[kernel.Protocol]*broker.Counters{o.Protocols, o.Remote} {
		for p, c := range counters {
			t := totals[p]
			totals[p] = protocolTotals{t.published + c.In.Load(), t.delivered + c.Out.Load(), t.opened + c.Opened.Load(), t.closed + c.Closed.Load()}
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if seconds := now.Sub(h.lastAt).Seconds(); h.last != nil && seconds > 0 {
		perSecond := func(from, to uint64) float64 { return math.Round(float64(max(to, from)-from)/seconds*10) / 10 }
		point := historyPoint{Time: now.UnixMilli(), Ready: o.Ready, Unacked: o.Held, Protocols: map[kernel.Protocol]protocolPoint{}}
		for p, t := range totals {
			was := h.last[p]
			point.Protocols[p] = protocolPoint{perSecond(was.published, t.published), perSecond(was.delivered, t.delivered), max(int64(t.opened-t.closed), 0)}
		}
		h.points = append(h.points, point)
		for h.points[0].Time <= now.Add(-historyLength).UnixMilli() {
			h.points = h.points[1:]
		}
	}
	h.lastAt, h.last = now, totals
}

// since returns the points after a time in Unix milliseconds.
func (h *history) since(ms int64) []historyPoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(append([]historyPoint{}, h.points...), func(p historyPoint) bool { return p.Time <= ms })
}

// getHistory is GET /api/history. The since parameter lets a client poll for new points.
func getHistory(c *call) error {
	var since int64
	if text := c.r.URL.Query().Get("since"); text != "" {
		var err error
		if since, err = strconv.ParseInt(text, 10, 64); err != nil {
			return badRequest("since must be a time in Unix milliseconds")
		}
	}
	return c.writeJSON(c.s.history.since(since))
}
