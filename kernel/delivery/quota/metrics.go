package quota

import (
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

var (
	descLimit = prometheus.NewDesc("trivium_quota_limit",
		"Quota of a tenant in the whole cluster.", []string{"vhost", "quota"}, nil)
	descUsage = prometheus.NewDesc("trivium_quota_usage",
		"This node's part of the usage of a tenant's quota.", []string{"vhost", "quota"}, nil)
	descMemory = prometheus.NewDesc("trivium_vhost_memory_bytes",
		"Estimated memory that a tenant holds on this node.", []string{"vhost", "kind"}, nil)
	descNoMemory = prometheus.NewDesc("trivium_vhost_memory_refused_total",
		"Requests that were refused because their tenant may hold no more memory.", []string{"vhost"}, nil)
	descDelayed = prometheus.NewDesc("trivium_quota_delayed_total",
		"Publishes that had to wait for the rate of their user or tenant.", []string{"vhost"}, nil)
	descRefused = prometheus.NewDesc("trivium_quota_refused_total",
		"Publishes that were refused because their tenant was full.", []string{"vhost"}, nil)

	descDelayedReads = prometheus.NewDesc("trivium_quota_delayed_reads_total",
		"Reads that made consumers wait for the rate of their user or tenant.", []string{"vhost"}, nil)
)

// counters holds the totals of one tenant on this node.
type counters struct{ delayed, delayedReads, refused atomic.Uint64 }

func (s *Service) countersOf(tenant string) *counters {
	c, ok := s.counters.Load(tenant)
	if !ok {
		c, _ = s.counters.LoadOrStore(tenant, new(counters))
	}
	return c.(*counters)
}

// Describe implements prometheus.Collector.
func (s *Service) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descLimit, descUsage, descMemory, descNoMemory, descDelayed, descDelayedReads, descRefused,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector. It leaves out users, of which there may be millions.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	s.cfg.View.State().Tenants(func(t *kernel.Tenant) {
		label := strings.ToValidUTF8(t.Name, "\uFFFD")
		memory := s.cfg.View.Accounts().Of(t.Name).Usage()
		for kind, bytes := range memory.ByKind {
			if bytes > 0 {
				ch <- prometheus.MustNewConstMetric(descMemory, prometheus.GaugeValue,
					float64(bytes), label, account.Kind(kind).String())
			}
		}

		if memory.Refused > 0 {
			ch <- prometheus.MustNewConstMetric(descNoMemory, prometheus.CounterValue, float64(memory.Refused), label)
		}
		if v, ok := s.counters.Load(t.Name); ok {
			c := v.(*counters)
			ch <- prometheus.MustNewConstMetric(descDelayed, prometheus.CounterValue, float64(c.delayed.Load()), label)
			ch <- prometheus.MustNewConstMetric(descDelayedReads, prometheus.CounterValue, float64(c.delayedReads.Load()), label)
			ch <- prometheus.MustNewConstMetric(descRefused, prometheus.CounterValue, float64(c.refused.Load()), label)
		}

		if len(t.Quotas) == 0 {
			return
		}
		usage := s.localUsage(Subject{Tenant: t.Name})
		for name, limit := range t.Quotas {
			if limit >= 0 {
				ch <- prometheus.MustNewConstMetric(descLimit, prometheus.GaugeValue, float64(limit), label, name)
				ch <- prometheus.MustNewConstMetric(descUsage, prometheus.GaugeValue, float64(usage[name]), label, name)
			}
		}
	})
}
