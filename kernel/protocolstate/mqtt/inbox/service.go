package inbox

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
)

var (
	descStored    = prometheus.NewDesc("trivium_inbox_stored_total", "Messages stored for persistent MQTT sessions, once for each data group.", nil, nil)
	descSkipped   = prometheus.NewDesc("trivium_inbox_skipped_total", "Messages that reached a data group in which no persistent MQTT session wanted them.", nil, nil)
	descDelivered = prometheus.NewDesc("trivium_inbox_delivered_total", "Deliveries to the private subscriptions of persistent MQTT sessions.", nil, nil)
	descBacklog   = prometheus.NewDesc("trivium_inbox_backlog_bytes", "Size of the backlogs of persistent MQTT sessions, once for each filter.", nil, nil)
)

// Service runs the inboxes of the data groups that a node leads. It is safe for concurrent use, and
// is a prometheus.Collector.
type Service struct {
	cfg      Config
	warnings zerolog.Logger // rate-limited

	stored, skipped, delivered atomic.Uint64

	mu      sync.Mutex
	leading map[*Inboxes]struct{}
	closed  bool
	workers sync.WaitGroup
}

// New returns a service and adds its hooks to cfg.Host. Hooks that are added later may call At.
func New(cfg Config) *Service {
	if cfg.Now == nil {
		cfg.Now = kernel.Now
	}
	s := &Service{cfg: cfg, leading: make(map[*Inboxes]struct{})}
	s.warnings = cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 5, Period: time.Minute})
	cfg.Host.OnLead(s.lead)
	return s
}

func (s *Service) lead(l *leader.Leader) {
	if l.Location().Process != 0 {
		return
	}
	x := newInboxes(s, l)
	l.SetInboxes(x)
	s.mu.Lock()
	s.leading[x] = struct{}{}
	s.mu.Unlock()
	context.AfterFunc(l.Context(), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.leading, x)
	})
	s.spawn(x.start)
}

// spawn runs fn in a goroutine for which Close waits, and reports false after Close.
func (s *Service) spawn(fn func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.workers.Go(fn)
	return true
}

// Close waits for the service's goroutines. The host must be closed first.
func (s *Service) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.workers.Wait()
}

// At returns the inboxes of a leader's term, or nil for an in-memory group.
func (s *Service) At(l *leader.Leader) *Inboxes {
	x, _ := l.Inboxes().(*Inboxes)
	return x
}

// Describe implements prometheus.Collector.
func (s *Service) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, ch) }

// Collect implements prometheus.Collector.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	s.mu.Lock()
	leading := slices.Collect(maps.Keys(s.leading))
	s.mu.Unlock()
	var backlog int64
	for _, x := range leading {
		for _, b := range x.allBoxes() {
			backlog += b.storedBytes.Load()
		}
	}
	ch <- prometheus.MustNewConstMetric(descStored, prometheus.CounterValue, float64(s.stored.Load()))
	ch <- prometheus.MustNewConstMetric(descSkipped, prometheus.CounterValue, float64(s.skipped.Load()))
	ch <- prometheus.MustNewConstMetric(descDelivered, prometheus.CounterValue, float64(s.delivered.Load()))
	ch <- prometheus.MustNewConstMetric(descBacklog, prometheus.GaugeValue, float64(backlog))
}
