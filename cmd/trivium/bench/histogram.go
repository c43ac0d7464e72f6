package bench

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

const maxLatency = time.Hour

// histogram records latencies to three significant digits. The zero value is ready
// to use, and it is safe for concurrent use.
type histogram struct {
	mu  sync.Mutex
	hdr *hdrhistogram.Histogram
	top time.Duration
}

func (h *histogram) add(d time.Duration) { h.addN(d, 1) }

func (h *histogram) addN(d time.Duration, n uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hdr == nil {
		h.hdr = hdrhistogram.New(1, int64(maxLatency), 3)
	}
	h.top = max(h.top, d)
	_ = h.hdr.RecordValues(int64(min(max(d, 0), maxLatency)), int64(n)) // always in range
}

// quantile returns the q-quantile in milliseconds.
func (h *histogram) quantile(q float64) float64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hdr == nil {
		return 0
	}
	return float64(min(h.hdr.ValueAtPercentile(100*q), int64(h.top))) / 1e6
}

// max returns the largest latency in milliseconds.
func (h *histogram) max() float64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return float64(h.top) / 1e6
}
