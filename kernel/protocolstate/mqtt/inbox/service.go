package inbox

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
)

var (
	descStored = prometheus.NewDesc("trivium_mqtt_session_stored_total",
		"Messages stored for persistent MQTT sessions, once for each data group.", nil, nil)
	descSkipped = prometheus.NewDesc("trivium_mqtt_session_skipped_total",
		"Messages that reached a data group in which no persistent MQTT session wanted them.", nil, nil)
	descDelivered = prometheus.NewDesc("trivium_mqtt_session_delivered_total",
		"Deliveries to the private subscriptions of persistent MQTT sessions.", nil, nil)
	descBacklog = prometheus.NewDesc("trivium_mqtt_session_backlog_bytes",
		"Size of the backlogs of persistent MQTT sessions, once for each filter.", nil, nil)
)

// Service runs the inboxes of the data groups that a node leads. It is safe for concurrent use, and
// is a prometheus.Collector.
type Service struct {
	cfg      Config
	warnings zerolog.Logger // rate-limited

	stored, skipped, delivered atomic.Uint64

	leading *leader.Terms[*Inboxes]
}

// New returns a service for the leaders of cfg.Host. Services that are created later may call At
// when a term begins.
func New(cfg Config) *Service {
	if cfg.Now == nil {
		cfg.Now = kernel.Now
	}
	s := &Service{cfg: cfg}
	s.warnings = cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 5, Period: time.Minute})
	cfg.Host.OnSplit(leavingKeys)
	s.leading = leader.NewTerms(cfg.Host, leader.TermConfig[*Inboxes]{Open: s.open, Run: (*Inboxes).start})
	return s
}

func (s *Service) open(_ context.Context, l *leader.Leader) *Inboxes {
	ib := newInboxes(s, l)
	l.SetInboxes(ib)
	return ib
}

// Close waits for the service's goroutines. The host must be closed first.
func (s *Service) Close() { s.leading.Close() }

// At returns the inboxes of a leader's term, or nil for an in-memory group.
func (s *Service) At(l *leader.Leader) *Inboxes {
	ib, _ := l.Inboxes().(*Inboxes)
	return ib
}

// Describe implements prometheus.Collector.
func (s *Service) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, ch) }

// Collect implements prometheus.Collector.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	var backlog int64
	for ib := range s.leading.All() {
		for _, set := range ib.allSets() {
			backlog += set.storedBytes.Load()
		}
	}
	ch <- prometheus.MustNewConstMetric(descStored, prometheus.CounterValue, float64(s.stored.Load()))
	ch <- prometheus.MustNewConstMetric(descSkipped, prometheus.CounterValue, float64(s.skipped.Load()))
	ch <- prometheus.MustNewConstMetric(descDelivered, prometheus.CounterValue, float64(s.delivered.Load()))
	ch <- prometheus.MustNewConstMetric(descBacklog, prometheus.GaugeValue, float64(backlog))
}
