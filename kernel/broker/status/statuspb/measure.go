// Package statuspb defines the messages and services of package status.
package statuspb

// Counter indexes the counts and rates of a Measure. Each kind of object uses only some.
type Counter int

// The counters. Ready, Unacked and Delayed are gauges, whose rates may be negative.
const (
	Ready Counter = iota
	Unacked
	Published
	Delivered
	Redelivered
	Settled
	Saturated // nanoseconds in which records were ready and no consumer had credit
	Confirmed
	Routed
	Returned
	Dropped
	BytesIn
	BytesOut
	Opened
	Closed
	Delayed  // records that wait for a retry
	Rejected // the part of Settled that consumers have not accepted
	NumCounters
)

// IsGauge reports whether c is a current level, which can fall.
func (c Counter) IsGauge() bool { return c == Ready || c == Unacked || c == Delayed }

// Count returns a count. m may be nil.
func (m *Measure) Count(c Counter) int64 { return at(m.GetCounts(), c) }

// Rate returns a count's change per second. m may be nil.
func (m *Measure) Rate(c Counter) float64 { return at(m.GetRates(), c) }

// LacksRate reports whether something has been counted, but its rate is not known yet. m may be nil.
func (m *Measure) LacksRate(c Counter) bool {
	return m.GetTooNew() && m.Count(c) != 0 && m.Rate(c) == 0
}

// Add adds the counts and rates of other, which may be nil.
func (m *Measure) Add(other *Measure) {
	m.Counts, m.Rates = add(m.Counts, other.GetCounts()), add(m.Rates, other.GetRates())
	m.TooNew = m.TooNew || other.GetTooNew()
}

func at[T int64 | float64](values []T, c Counter) T {
	if int(c) < len(values) {
		return values[c]
	}
	return 0
}

func add[T int64 | float64](sum, values []T) []T {
	for i, v := range values {
		if i == len(sum) {
			sum = append(sum, 0)
		}
		sum[i] += v
	}
	return sum
}
