package transaction

import (
	"github.com/prometheus/client_golang/prometheus"
)

// outcome is how a transaction ended.
type outcome int

const (
	committed       outcome = iota
	aborted                 // by its producer
	fenced                  // by InitProducerId
	timedOut                // by the coordinator, as are the rest
	byAdministrator         // on request, or because its user or tenant was deleted
	recovered               // after a restore or recovery
)

// outcomes holds the values of the metric label.
var outcomes = [...]string{
	committed:       "committed",
	aborted:         "aborted",
	fenced:          "fenced",
	timedOut:        "timed_out",
	byAdministrator: "administrator",
	recovered:       "recovered",
}

var (
	descEnded = prometheus.NewDesc("trivium_transactions_total",
		"Kafka transactions that this node ended, by outcome.", []string{"outcome"}, nil)
	descOpen = prometheus.NewDesc("trivium_transactions_open",
		"Kafka transactions that this node coordinates and that are not complete.", nil, nil)
	descIDs = prometheus.NewDesc("trivium_transactional_ids", "Transactional IDs that this node coordinates.", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Service) Describe(ch chan<- *prometheus.Desc) {
	ch <- descEnded
	ch <- descOpen
	ch <- descIDs
}

// Collect implements prometheus.Collector.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	for o, label := range outcomes {
		ch <- prometheus.MustNewConstMetric(descEnded, prometheus.CounterValue, float64(s.ended[o].Load()), label)
	}
	var open, ids int
	for c := range s.coordinators.All() {
		c.ids.eachActive(func(e *entry) {
			if unfinished(e.record) {
				open++
			}
		})
		ids += c.ids.len()
	}
	ch <- prometheus.MustNewConstMetric(descOpen, prometheus.GaugeValue, float64(open))
	ch <- prometheus.MustNewConstMetric(descIDs, prometheus.GaugeValue, float64(ids))
}
