package inbox

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// compactInterval is the shortest pause between compactions. It doubles up to maxCompactPause
	// while nothing changes: records can be removed only once the store has flushed them.
	compactInterval = 2 * time.Second
	maxCompactPause = 5 * time.Minute
)

// compactor frees the space of the records that no list refers to, but that lie between records which are still needed.
// Trimming the start of the log cannot remove those.
type compactor struct {
	*inboxSet
	trims int64 // inboxSet.trims when live was computed
	end   int64 // the watermark then
	live  []kernel.OffsetRange
	pause time.Duration
	next  time.Time // when to compact again if nothing has changed
}

// run compacts the log until the inbox set ends. It also does the other slow work of the inbox set: it retries
// unreadable records, applies the limits of sessions, and rebuilds the superset.
func (c *compactor) run() {
	coverage := c.inboxes.coverageOf(c.tenant)
	limiter := &limiter{inboxSet: c.inboxSet}
	var next time.Time // of a compaction
	for wakeup.Sleep(c.ctx, compactInterval) {
		c.returnToPassed()
		err := limiter.run()
		if err == nil && !time.Now().Before(next) {
			var scanned time.Duration
			scanned, err = c.compact()
			next = time.Now().Add(min(scanRatio*scanned, maxCompactPause))
		}
		if err == nil {
			err = coverage.maintain(c.inboxSet)
		}
		if err != nil && c.ctx.Err() == nil && !kernel.UnavailableOrUnknown(err) {
			c.inboxes.leader.TenantTasks(c.tenant).Report(compactTask, err)
			c.inboxes.service.warnings.Warn().Err(err).Str("vhost", c.tenant).
				Msg("failed to free the space of MQTT session messages; will retry")
		}
	}
}

// compact asks the store to keep only the live records, if that is due. It returns how long it took to find them.
func (c *compactor) compact() (scanned time.Duration, err error) {
	start, _ := c.partition.Bounds()
	end, trims := c.watermark.Load(), c.inboxSet.trims.Load()
	switch {
	case c.storedBytes.Load() == 0: // the sweeper trims the log
		c.live = nil
		return 0, nil
	case end != c.end || trims != c.trims:
		began := time.Now()
		if c.live, err = c.liveRanges(end); err != nil {
			return 0, err
		}
		scanned = time.Since(began)
		c.end = end
		c.trims = trims
		c.pause = compactInterval
	case time.Now().Before(c.next):
		return 0, nil
	}

	c.next = time.Now().Add(c.pause)
	c.pause = min(2*c.pause, maxCompactPause)
	if len(c.live) == 0 || (len(c.live) == 1 && c.live[0].First <= start && c.live[0].Last == end-1) {
		return scanned, nil
	}
	return scanned, c.store.Retain(c.ctx, c.inboxes.leader.Term(), c.partition.ID(), end, c.live)
}

// liveRanges returns the offsets below end that are in a block, and those that the indexer has skipped as unreadable.
func (c *compactor) liveRanges(end int64) ([]kernel.OffsetRange, error) {
	live := make(offsetSet)
	err := c.eachBlock(func(_ []byte, _ *filter, entries []entry) {
		for _, e := range below(entries, end) {
			live.add(e.offset)
		}
	})
	return c.withPassed(live.ranges()), err
}

// offsetSet is a sparse bitmap.
type offsetSet map[int64]uint64

func (s offsetSet) add(offset int64) { s[offset/64] |= 1 << (offset % 64) }

// ranges returns the offsets in ascending ranges that do not touch.
func (s offsetSet) ranges() (ranges []kernel.OffsetRange) {
	for _, index := range slices.Sorted(maps.Keys(s)) {
		for word := s[index]; word != 0; word &= word - 1 {
			offset := index*64 + int64(bits.TrailingZeros64(word))
			if n := len(ranges); n > 0 && ranges[n-1].Last+1 == offset {
				ranges[n-1].Last = offset
			} else {
				ranges = append(ranges, kernel.OffsetRange{First: offset, Last: offset})
			}
		}
	}
	return ranges
}
