package leader

import (
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

const (
	// maxCorruptRanges is the number of corrupt ranges remembered for reads and metrics. The
	// oldest is evicted first; recover --check finds all.
	maxCorruptRanges = 256

	// An unreadable range is skipped after this many attempts at this interval, because
	// I/O errors can be transient. A checksum failure is skipped on its second read.
	corruptReadTries = 3
	corruptReadPause = time.Second
)

var (
	descCorrupt = prometheus.NewDesc("trivium_log_corrupt_records", "Records in an offset range that a read or the integrity check found corrupt.",
		[]string{"topic_id", "partition", "first", "last"}, nil)
	descSkips = prometheus.NewDesc("trivium_log_corruption_skips_total", "Fetches that skipped corrupt records.", nil, nil)
)

// corruptRange is a range of a partition's offsets that could not be read because of
// disk corruption.
type corruptRange struct {
	topic       kernel.TopicID
	name        string // of the topic
	partition   int32
	first, last int64
	permanent   bool // see store.CorruptRange
	tries       int
	at          time.Time // of the last try
	lost        bool      // consumers skip the range
}

// corruptRanges remembers the corrupt ranges found so far. Safe for concurrent use.
type corruptRanges struct {
	now     func() time.Time // nil = time.Now
	skipped atomic.Uint64    // reads that skipped a range

	mu       sync.Mutex
	list     []*corruptRange // oldest first
	loggedAt time.Time       // last log line about a growing range
}

// record logs a corrupt range and reports whether consumers should skip it. sure means
// that it was already retried.
func (c *corruptRanges) record(log *zerolog.Logger, t *kernel.Topic, partition int32, bad store.CorruptRange, sure bool) (lost bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	if c.now != nil {
		now = c.now()
	}
	r, fresh := c.find(t, partition, bad, now)
	grown := r.lost && (bad.First < r.first || bad.Last > r.last)
	r.first, r.last = min(r.first, bad.First), max(r.last, bad.Last)
	if now.Sub(r.at) >= corruptReadPause {
		r.tries, r.at = r.tries+1, now
	}

	lose := sure || (!fresh && r.permanent && bad.Permanent) || r.tries >= corruptReadTries
	var text string
	switch {
	case lose && bad.Alone && !r.lost:
		r.lost, text = true, "records lost to disk corruption; consumers will skip them"
	case fresh:
		text = "failed to read records because of disk corruption; will retry"
	case grown && now.Sub(c.loggedAt) >= corruptReadPause:
		c.loggedAt, text = now, "more records lost to disk corruption"
	}
	if text != "" {
		log.Error().Str("topic", r.name).Stringer("topic_id", r.topic).Int32("partition", r.partition).Int64("first", r.first).Int64("last", r.last).Msg(text)
	}
	return r.lost
}

// find returns the range that contains bad, a skipped range directly before it, or a new
// one.
func (c *corruptRanges) find(t *kernel.Topic, partition int32, bad store.CorruptRange, now time.Time) (r *corruptRange, fresh bool) {
	i := slices.IndexFunc(c.list, func(r *corruptRange) bool {
		if r.topic != t.ID || r.partition != partition {
			return false
		}
		return r.last == bad.Last || (r.lost && r.first <= bad.First && bad.Last <= r.last) ||
			(r.lost && r.permanent && bad.Permanent && r.last+1 == bad.First)
	})
	if i >= 0 {
		return c.list[i], false
	}

	if len(c.list) == maxCorruptRanges {
		c.list = slices.Delete(c.list, 0, 1)
	}
	r = &corruptRange{topic: t.ID, name: t.Name, partition: partition, first: bad.First, last: bad.Last, permanent: bad.Permanent, tries: 1, at: now}
	c.list = append(c.list, r)
	return r, true
}

// collect labels ranges by topic ID, not name, because /metrics is unauthenticated.
func (c *corruptRanges) collect(ch chan<- prometheus.Metric) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.list {
		ch <- prometheus.MustNewConstMetric(descCorrupt, prometheus.GaugeValue, float64(r.last-r.first+1),
			r.topic.String(), strconv.Itoa(int(r.partition)), strconv.FormatInt(r.first, 10), strconv.FormatInt(r.last, 10))
	}
	ch <- prometheus.MustNewConstMetric(descSkips, prometheus.CounterValue, float64(c.skipped.Load()))
}
