package inbox

import (
	"bytes"
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// roundRecords and roundBytes limit one round of the indexer, and one Deliver call.
	roundRecords = 512
	roundBytes   = 1 << 20
	// maxUnstored is the number of entries in tails at which the indexer waits for the sweeper.
	// From half of it on, the sweeper does not wait for acks.
	maxUnstored = 1 << 20
)

// indexer reads the committed records in order and adds them to the lists of the filters that they
// match. It delivers them to the consumers that have no backlog.
type indexer struct {
	*inboxSet
	round   uint64
	views   []kernel.View
	names   []kernel.InboxName
	matcher matcher
	direct  []*consumer
	courier courier

	earlier      []kernel.OffsetRange // the ranges that earlier indexers have skipped and this one has not reached
	failingSince time.Time            // zero while the log can be read
}

func (ix *indexer) run(offset int64) {
	ix.mu.Lock()
	ix.earlier = slices.Clone(ix.passed)
	ix.mu.Unlock()

	cursor := ix.partition.Cursor(offset)
	appended := make(chan struct{}, 1)
	for ix.ctx.Err() == nil {
		err := ix.read(cursor)
		idle := len(ix.views) == 0
		ix.index(cursor.Offset())
		for _, c := range ix.direct {
			ix.courier.deliver(c, ix.views)
			c.finishRun()
		}

		clear(ix.direct)
		ix.direct = ix.direct[:0]
		clear(ix.views)
		ix.awaitSweeper()

		switch {
		case err != nil:
			wakeup.Sleep(ix.ctx, retryPause)
		case idle:
			unwatch := ix.partition.Watch(cursor.Offset(), appended)
			_ = ix.await(ix.ctx, appended) // the loop checks ctx
			unwatch()
		}
	}
}

// read fills views with the next records.
func (ix *indexer) read(cursor store.Cursor) error {
	ix.views = ix.views[:0]
	for size := 0; len(ix.views) < roundRecords && size < roundBytes; {
		v, err := cursor.Next()
		if len(ix.earlier) > 0 && ix.skipPassed(cursor, v) {
			continue
		}

		if err != nil && len(ix.views) == 0 {
			if err = ix.passUnreadable(cursor, err); err == nil {
				continue
			}
		}
		ix.blocked.Store(err != nil)
		if v == nil {
			return err
		}

		ix.failingSince = time.Time{}
		ix.views = append(ix.views, *v)
		size += v.Size
	}
	return nil
}

// index adds views to the lists. next is the offset that follows them.
func (ix *indexer) index(next int64) {
	now := ix.cfg.Now().UnixMilli()
	ix.round++
	ix.mu.Lock()
	defer ix.mu.Unlock()

	assumeOnline := ix.assumeOnline()
	var previous, previousKey []byte
	var matches []match
	for i := range ix.views {
		key := ix.views[i].Key
		e, names := describe(&ix.views[i], now)
		if !bytes.Equal(names, previous) || (len(names) == 0 && !bytes.Equal(key, previousKey)) {
			previous, previousKey = names, key
			ix.names = decodeNames(ix.names[:0], names, key)
			matches = ix.matcher.match(ix.lists.index, ix.names)
		}

		for _, m := range matches {
			// After a leader change, a list may have records beyond the watermark.
			if e.offset < max(m.end, m.floor) || (e.qos0 && !ix.lists.wants(m.filter, true, assumeOnline)) {
				continue
			}
			e.plain = m.plain
			if ix.lists.extend(m.filter, e, ix.round) {
				ix.notify(m.filter, e.offset)
			}
		}
	}

	clear(ix.names)
	recovered := ix.indexed < ix.termStart && next >= ix.termStart
	ix.indexed = next
	if recovered {
		for _, s := range ix.sessions {
			s.consumer.wake()
		}
	}
	ix.progress.Broadcast()
}

// notify tells the online subscriptions to a filter about a new entry. The caller holds mu.
func (ix *indexer) notify(f *filter, offset int64) {
	for sub := ix.lists.online[f]; sub != nil; sub = sub.nextOnline {
		s := sub.session
		s.markReady(sub, offset)
		c := s.consumer
		if !c.runnable() || c.running {
			continue
		}

		if s.counts[released] == 0 && s.ready[0].from >= ix.views[0].Offset {
			c.running = true
			ix.direct = append(ix.direct, c)
		} else {
			c.wake()
		}
	}
}

// awaitSweeper bounds the memory of the tails. It wakes the sweeper once they hold half of maxUnstored entries, and
// waits while they hold maxUnstored.
func (ix *indexer) awaitSweeper() {
	for ix.unstored() >= maxUnstored/2 {
		wakeup.Signal(ix.sweepNow)
		if ix.unstored() < maxUnstored || !wakeup.Sleep(ix.ctx, 10*time.Millisecond) {
			return
		}
	}
}

func (set *inboxSet) unstored() int {
	set.mu.Lock()
	defer set.mu.Unlock()
	return set.lists.unstored
}

// describe returns the entry of a record and its encoded names.
func describe(v *kernel.View, now int64) (e entry, names []byte) {
	e = entry{offset: v.Offset, time: now, size: int32(max(v.Size, 1))}
	it := v.Headers()
	_, names, _ = it.Next() // kernel.InboxHeader is the first

	for name, value, ok := it.Next(); ok; name, value, ok = it.Next() {
		switch string(name) {
		case kernel.HeaderQoS:
			e.qos0 = string(value) == "0"
		case kernel.HeaderExpiresAt:
			if ms, err := strconv.ParseInt(string(value), 10, 64); err == nil && ms > 0 && e.expires == 0 {
				e.expires = ms
			}
		}
	}
	return e, names
}
