package store

import (
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

const (
	corruptionRetries = 3  // how often corrupt records are read, a tick apart, before they are skipped
	badRanges         = 16 // ranges remembered per window
)

// CorruptRange is a range of a partition's offsets that cannot be read.
type CorruptRange struct {
	First, Last int64
	// Permanent means that the data was read and failed verification. Otherwise the read
	// failed, which may be transient.
	Permanent bool
	Alone     bool // no other node has them
}

// badRange is an unreadable range, identified by its last offset because its start
// depends on the reader.
type badRange struct {
	last  int64
	tries int
	tick  uint64 // shard tick of the last attempt
	from  int64  // lowest skipped offset; above last until skipped
}

// unreadable handles a read error and returns the offset at which to continue. Permanent
// corruption is skipped and logged. After other errors the records are requeued until
// the next tick, and skipped on the third attempt, so a transient error loses nothing.
// Records in the object store are never skipped.
func (s *shard) unreadable(sg *shareGroup, c *Consumer, w *window, next, last int64, cause error, now int64) int64 {
	if sg.stallForRemote(w, cause) {
		s.cancelDelivery(sg, c, []sharegroup.Run{{Partition: w.part.Index, First: next, Last: last}}, now)
		return last + 1
	}

	end, corrupt := badEnd(cause, next)
	if corrupt && s.fetcher.Repair(cause) {
		corrupt = false // it comes from another replica
	}
	if errors.Is(cause, log.ErrMissing) {
		s.fetcher.Prioritize()
	}

	b := w.failing(end)
	if b.tries == 0 || b.tick != s.ticks {
		b.tries, b.tick = b.tries+1, s.ticks
	}
	if corrupt && (b.from <= b.last || b.tries >= corruptionRetries || (isPermanent(cause) && w.part.Log.SoleReplica())) {
		s.skip(sg, w, b, next, cause)
		return end + 1
	}

	w.Settle(sharegroup.Ack{Consumer: c.id, First: next, Last: last, Outcome: sharegroup.Release}, now) //nolint:errcheck
	if !c.pull {
		sg.group.Grant(c.id, int(last-next+1)) //nolint:errcheck
	}
	if b.tries == 1 && !errors.Is(cause, log.ErrDropped) {
		s.log.Warn().Err(cause).Uint64("partition", uint64(w.part.ID)).Int64("offset", next).Msg("failed to read records; delivery is paused and will be retried")
	}
	sg.holdsOrder = b.tries <= corruptionRetries
	s.stall(sg)
	return last + 1
}

// stall pauses a group's deliveries until the next tick.
func (s *shard) stall(sg *shareGroup) {
	if !sg.readFailed {
		sg.readFailed = true
		s.failedReads = append(s.failedReads, sg)
	}
}

// skip archives a lost range from next on. Parts held by other consumers are skipped
// when they are read.
func (s *shard) skip(sg *shareGroup, w *window, b *badRange, next int64, cause error) {
	if b.from > b.last {
		s.log.Error().Err(cause).Uint64("partition", uint64(w.part.ID)).
			Int64("first", next).Int64("last", b.last).Msg("skipping records lost to disk corruption")
	}
	if next < b.from {
		s.countDiscarded(sg, kernel.DiscardCorrupt, w.Unsettled(b.from)-w.Unsettled(next))
		b.from = next
	}
	w.Hole(next, b.last)
}

// badEnd returns the last offset affected by a read error, and whether the data is
// corrupt rather than missing.
func badEnd(cause error, next int64) (end int64, corrupt bool) {
	if e, ok := errors.AsType[*log.CorruptionError](cause); ok {
		return max(e.Last, next), true
	}
	if e, ok := errors.AsType[*log.MissingError](cause); ok {
		return max(e.Last, next), false
	}
	return next, false
}

// isPermanent reports whether a reread would fail the same way.
func isPermanent(cause error) bool {
	e, ok := errors.AsType[*log.CorruptionError](cause)
	return ok && e.Permanent
}

// failing returns the range that ends at last. It is valid until the next call.
func (w *window) failing(last int64) *badRange {
	w.bad = slices.DeleteFunc(w.bad, func(b badRange) bool { return b.last < w.AckFloor() })
	i := slices.IndexFunc(w.bad, func(b badRange) bool { return b.last == last })
	if i < 0 {
		if len(w.bad) == badRanges {
			w.bad = slices.Delete(w.bad, 0, 1)
		}
		i = len(w.bad)
		w.bad = append(w.bad, badRange{last: last, from: last + 1})
	}
	return &w.bad[i]
}
