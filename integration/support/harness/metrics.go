package harness

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
)

// Metrics returns the page /metrics.
func (a Addresses) Metrics(t testing.TB) string {
	t.Helper()
	return a.API().Anonymous().Must(t, http.MethodGet, "/metrics", nil)
}

// Metric returns the result of SumSeries for /metrics, and fails the test if no series matches.
func (a Addresses) Metric(t testing.TB, name string) float64 {
	t.Helper()
	sum, found := SumSeries(a.Metrics(t), name)
	if !found {
		t.Fatalf("the node at %s has no metric %s", a.HTTP, name)
	}
	return sum
}

// MetricOrZero is like Metric, for a series that appears only once it is used.
func (a Addresses) MetricOrZero(t testing.TB, name string) float64 {
	t.Helper()
	sum, _ := SumSeries(a.Metrics(t), name)
	return sum
}

// SumSeries adds the series of a metric in a page of metrics. A name with labels selects one series.
func SumSeries(page, name string) (sum float64, found bool) {
	for line := range strings.Lines(page) {
		if !strings.HasPrefix(line, name+" ") && !strings.HasPrefix(line, name+"{") {
			continue
		}
		words := strings.Fields(line)
		if value, err := strconv.ParseFloat(words[len(words)-1], 64); err == nil {
			sum += value
			found = true
		}
	}
	return sum, found
}

// Discards returns the non-zero values of trivium_messages_discarded_total by reason.
func (a Addresses) Discards(t testing.TB) map[string]int {
	t.Helper()
	counts := map[string]int{}
	page := a.Metrics(t)
	for _, peer := range a.peers() {
		page += peer.Metrics(t)
	}

	for line := range strings.Lines(page) {
		if rest, ok := strings.CutPrefix(line, `trivium_messages_discarded_total{reason="`); ok {
			reason, value, _ := strings.Cut(rest, `"}`)
			n, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			Must(t, err)
			if n > 0 {
				counts[reason] += int(n)
			}
		}
	}
	return counts
}
