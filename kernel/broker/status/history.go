package status

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

const (
	historyLength = time.Hour
	// pastEvery is how many polls pass between those that ask for the counters of stopped nodes.
	pastEvery = 12
)

// HistoryPoint holds the cluster's totals at one time.
type HistoryPoint struct {
	Time      int64 // Unix milliseconds
	Ready     int64
	Unacked   int64
	Protocols map[kernel.Protocol]ProtocolPoint
}

// ProtocolPoint holds one protocol's traffic. Rates are messages per second.
type ProtocolPoint struct {
	PublishRate float64
	DeliverRate float64
	Connections int64
}

// history holds the points of the last hour. It is safe for concurrent use.
type history struct {
	polls int // only recordHistory uses it

	mu     sync.Mutex
	points []HistoryPoint // oldest first
}

// recordHistory polls all nodes. Each answers from its last sample, so the cost does not grow with
// the number of queues or clients.
func (s *Service) recordHistory(ctx context.Context, now time.Time) (pause time.Duration) {
	req := &statuspb.TotalsRequest{Past: s.history.polls%pastEvery == 1}
	t := s.collectTotals(waitFor(ctx, queryTimeout), req)
	s.history.polls++
	if s.history.polls > 1 { // the first poll only sets the baseline for rates
		s.history.add(now, &t)
	}
	return sampleEvery - time.Since(now)
}

func (h *history) add(now time.Time, t *Totals) {
	point := HistoryPoint{
		Time:      now.UnixMilli(),
		Ready:     t.Measure.Count(statuspb.Ready),
		Unacked:   t.Measure.Count(statuspb.Unacked),
		Protocols: map[kernel.Protocol]ProtocolPoint{},
	}
	for p, m := range t.Protocols {
		rate := func(c statuspb.Counter) float64 { return math.Round(m.Rate(c)*10) / 10 }
		point.Protocols[p] = ProtocolPoint{
			rate(statuspb.Published),
			rate(statuspb.Delivered),
			max(m.Count(statuspb.Opened)-m.Count(statuspb.Closed), 0),
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	h.points = append(h.points, point)
	for h.points[0].Time <= now.Add(-historyLength).UnixMilli() {
		h.points = h.points[1:]
	}
}

// History returns the points after a time in Unix milliseconds, since this node started.
func (s *Service) History(after int64) []HistoryPoint {
	s.history.mu.Lock()
	defer s.history.mu.Unlock()
	return slices.DeleteFunc(append([]HistoryPoint{}, s.history.points...), func(p HistoryPoint) bool { return p.Time <= after })
}
