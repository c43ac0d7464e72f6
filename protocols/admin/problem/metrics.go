package problem

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// scrapeAge is how old the list of a scrape may be. Scrapes need no login, so they must not cause
	// a survey each.
	scrapeAge = 5 * time.Second
	// scrapeWait is how long a scrape waits for a survey before it takes the previous list.
	scrapeWait = 500 * time.Millisecond
)

var descProblems = prometheus.NewDesc("trivium_problems",
	"Problems of the cluster, as trivium status lists them.", []string{"kind", "severity"}, nil)

// Describe implements prometheus.Collector.
func (s *Service) Describe(ch chan<- *prometheus.Desc) { ch <- descProblems }

// Collect implements prometheus.Collector.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(s.ctx, scrapeWait)
	defer cancel()

	list, err := s.listSince(ctx, time.Now().Add(-scrapeAge), true)
	if err != nil {
		list = s.previousList()
	}

	type series struct {
		kind     Kind
		severity Severity
	}
	counts := map[series]int{}
	for _, p := range list {
		// Port scanners send plain text to every public port, which must not raise an alert.
		if p.Kind == Refusals && p.Name == refusalName(kernel.RefusedConnection, RefusalNoTLS) {
			continue
		}
		counts[series{p.Kind, p.Severity}]++
	}
	for _, kind := range kinds {
		for _, severity := range []Severity{Error, Warning} {
			ch <- prometheus.MustNewConstMetric(descProblems, prometheus.GaugeValue,
				float64(counts[series{kind, severity}]), string(kind), string(severity))
		}
	}
}

// previousList returns the result of the latest finished survey, if there is one.
func (s *Service) previousList() []Problem {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.last == nil {
		return nil
	}
	return s.last.list
}
