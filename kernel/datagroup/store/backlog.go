package store

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

// Backlog describes the unsettled records of a share group or of a range of a partition.
type Backlog struct {
	// Bytes is their stored size, including keys, headers and batch framing. It is an
	// estimate if records were settled out of order.
	Bytes int64
	// Oldest is the timestamp of the first of them in Unix milliseconds. It is 0 if there
	// is none or it cannot be read. For a share group, the publisher's timestamp property takes
	// precedence, as in RabbitMQ's head_message_timestamp.
	Oldest int64
}

// Backlog measures a share group's backlog. It does not wait for the shard, but may read
// one record per partition from disk.
func (rep *Replica) Backlog(id ShareGroupID) (b Backlog) {
	sg := rep.shareGroup(id)
	stats := rep.Stats(id)
	if sg == nil || stats.Ready+stats.Held == 0 {
		return b
	}

	windows := sg.stat.windows.Load()
	if windows == nil {
		return b
	}

	var span int64 // records from the ack floors on, settled or not
	for _, w := range *windows {
		floor := max(w.stat.floor.Load(), w.part.Log.Start())
		end, _ := w.part.Stable()
		if floor >= end {
			continue
		}
		span += end - floor - w.part.Gaps().Count(floor, end)
		b.Bytes += w.part.Log.BytesFrom(floor) - w.part.Log.BytesFrom(end)
		if at := w.timestampAt(floor); at > 0 && (b.Oldest == 0 || at < b.Oldest) {
			b.Oldest = at
		}
	}
	if unsettled := stats.Ready + stats.Held; unsettled < span {
		b.Bytes = int64(float64(b.Bytes) * float64(unsettled) / float64(span))
	}
	return b
}

// Backlog measures the records from offset on.
func (p *Partition) Backlog(offset int64) Backlog {
	return Backlog{Bytes: p.p.Log.BytesFrom(offset), Oldest: p.p.timestampAt(offset, recordTime)}
}

// timestampAt applies timeOf to the first record at or after offset, and returns 0 if it can read none. For a record in
// the object store it estimates the append time, so that statistics download nothing.
func (p *partition) timestampAt(offset int64, timeOf func(*record.View) int64) int64 {
	if at, ok := p.Log.EvictedTime(offset); ok {
		return at
	}
	c := p.Log.Cursor()
	defer c.Release()
	c.SeekTo(offset)
	v, err := c.Next()
	if err != nil || v == nil {
		return 0
	}
	return timeOf(v)
}

func recordTime(v *record.View) int64 { return max(v.Timestamp, 0) }

// maxPublisherTime is the last second of the year 9999. A higher timestamp property cannot be in seconds, and is
// ignored.
const maxPublisherTime = 253402300799

// publisherTime returns a record's timestamp property in Unix milliseconds, or else its timestamp.
func publisherTime(v *record.View) int64 {
	text, _ := v.Header(kernel.HeaderTimestamp)
	seconds, err := strconv.ParseUint(string(text), 10, 64)
	if err != nil || seconds > maxPublisherTime {
		return recordTime(v)
	}
	return int64(seconds) * 1000
}

// windowStat holds a window's statistics for other goroutines.
type windowStat struct {
	floor  atomic.Int64
	oldest atomic.Pointer[stampedOffset] // so that a stalled queue is read only once
}

type stampedOffset struct{ offset, timestamp int64 }

func (w *window) timestampAt(offset int64) int64 {
	if known := w.stat.oldest.Load(); known != nil && known.offset == offset {
		return known.timestamp
	}
	at := w.part.timestampAt(offset, publisherTime)
	if at > 0 {
		w.stat.oldest.Store(&stampedOffset{offset, at})
	}
	return at
}

// Activity holds cumulative delivery statistics of a share group.
type Activity struct {
	Redelivered uint64
	Rejected    uint64 // the settled records that their consumer did not accept
	// Saturated is the time during which records were ready and no consumer had credit.
	Saturated time.Duration
}

// Activity returns a share group's statistics since the process started. It is cheap.
func (rep *Replica) Activity(id ShareGroupID) Activity {
	sg := rep.shareGroup(id)
	if sg == nil {
		return Activity{}
	}
	return Activity{Redelivered: sg.stat.redelivered.Load(), Rejected: sg.stat.rejected.Load(), Saturated: sg.stat.saturated.elapsed()}
}

// countSettled counts records that a consumer has settled with a final outcome.
func (s *shard) countSettled(sg *shareGroup, records int, isAccepted bool) {
	sg.stat.settled.Add(uint64(records))
	s.metrics.Settled.Add(uint64(records))
	if !isAccepted {
		sg.stat.rejected.Add(uint64(records))
	}
}

// stopwatch sums the time during which a condition holds. One goroutine calls set, and
// any may call elapsed.
type stopwatch struct {
	total atomic.Int64 // nanoseconds of the finished periods
	since atomic.Int64 // start of the current period in Unix nanoseconds; 0 if stopped
}

func (s *stopwatch) set(running bool) {
	switch since := s.since.Load(); {
	case running && since == 0:
		s.since.Store(time.Now().UnixNano())
	case !running && since != 0:
		s.since.Store(0)
		s.total.Add(max(time.Now().UnixNano()-since, 0))
	}
}

func (s *stopwatch) elapsed() time.Duration {
	total := s.total.Load()
	if since := s.since.Load(); since != 0 {
		total += max(time.Now().UnixNano()-since, 0)
	}
	return time.Duration(total)
}
