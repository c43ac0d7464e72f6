package inbox

import (
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	sweepInterval = time.Second
	// scanRatio is how much longer than a scan of all filters or blocks the pause after it is.
	scanRatio = 50
	// maxScanPause bounds how late a limit is applied.
	maxScanPause = 10 * time.Second
)

// sweeper stores the tails, removes the entries that are acknowledged or beyond a limit, and trims
// the log. It is the only writer of blocks.
type sweeper struct {
	*box
	previous int64 // box.indexed at the previous sweep
	changed  bool  // since the last scan
	nextDue  int64 // the lowest filter.due at the last scan
	nextScan time.Time
	writes   []kernel.KV
}

func (w *sweeper) run() {
	w.changed = true
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-w.sweepNow:
		case <-w.ctx.Done():
			return
		}
		if _, ok := w.cfg.View.State().TopicByID(w.topic); !ok {
			w.fail(errDropped)
		} else if err := w.sweep(); err != nil && err != error(errNoSpace) {
			w.fail(err)
		}
	}
}

func (w *sweeper) sweep() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Most records are acknowledged within one interval, and never reach a block.
	watermark := w.previous
	if w.lists.unstored >= maxUnstored/2 {
		watermark = w.indexed
	}
	w.previous = w.indexed
	now := w.cfg.Now().UnixMilli()
	busy := len(w.moved)+len(w.lists.raised) > 0 || watermark > w.watermark.Load()
	if !busy && !w.changed && now < w.nextDue {
		return nil
	}
	w.changed = w.changed || busy
	if err := w.writable(); err != nil {
		return err
	}
	if err := w.updateFloors(); err != nil {
		return err
	}
	if err := w.storeTails(watermark); err != nil {
		return err
	}
	if err := w.trimLists(now); err != nil || time.Now().Before(w.nextScan) {
		return err
	}
	began := time.Now()
	first, expiring := w.scan(now)
	for _, f := range expiring {
		if err := w.dropExpired(f, now); err != nil {
			return err
		}
	}
	w.nextScan = time.Now().Add(min(scanRatio*time.Since(began), maxScanPause))
	if err := w.trimLists(now); err != nil {
		return err
	}
	w.mu.Unlock()
	defer w.mu.Lock()
	if start, _ := w.partition.Bounds(); start < first {
		_, err := w.store.DeleteRecords(w.ctx, w.partition.ID(), first)
		w.changed = w.changed || err != nil
	}
	return nil
}

// updateFloors stores the cursors that have moved, and raises their floors.
func (w *sweeper) updateFloors() error {
	return w.saveSessions(slices.Collect(maps.Keys(w.moved)), func(s *session) (kernel.KV, bool) {
		if w.moved[s] || s.dirty {
			return w.checkpoint(s), true
		}
		w.raiseFloors(s)
		return kernel.KV{}, false
	})
}

// yield lets other goroutines take mu, in step i of a long loop.
func (w *sweeper) yield(i int) {
	if i%filterPage == filterPage-1 {
		w.mu.Unlock()
		w.mu.Lock() // a waiting goroutine gets the lock in between
	}
}

// storeTails moves the entries below watermark that are still needed to blocks, and then stores the
// watermark.
func (w *sweeper) storeTails(watermark int64) error {
	if watermark <= w.watermark.Load() {
		return nil
	}
	for filters := range slices.Chunk(slices.Collect(maps.Keys(w.lists.tails)), commitKeys) {
		stored := make([][]entry, len(filters))
		for i, f := range filters {
			stored[i] = w.needed(f, watermark)
			for block := range slices.Chunk(stored[i], blockEntries) {
				w.writes = append(w.writes, kernel.KV{Key: w.keys.block(f.key, block[len(block)-1].offset), Value: encodeBlock(block)})
			}
		}
		if err := w.flush(); err != nil {
			return err
		}
		for i, f := range filters {
			if len(stored[i]) > 0 {
				w.addBlock(f, stored[i])
				if f.floor > f.first { // it rose during the commit
					w.lists.raised[f] = struct{}{}
				}
			}
			w.lists.cutTail(f, watermark)
		}
	}
	w.writes = append(w.writes, kernel.KV{Key: w.keys.watermark(), Value: appendInts(nil, watermark)})
	if err := w.flush(); err != nil {
		return err
	}
	w.watermark.Store(watermark)
	return nil
}

// needed returns the entries of a tail before end that a subscription may still receive.
func (w *sweeper) needed(f *filter, end int64) []entry {
	w.lists.refreshFloor(f)
	entries := w.lists.tails[f].between(f.floor, end)
	if w.cfg.QueueQoS0 || w.anyOnline() || !slices.ContainsFunc(entries, func(e entry) bool { return e.qos0 }) {
		return entries
	}
	floor := w.lists.onlineFloor(f)
	return slices.DeleteFunc(entries, func(e entry) bool { return e.qos0 && e.offset < floor })
}

// flush commits writes. It releases mu meanwhile.
func (w *sweeper) flush() error {
	writes := w.writes
	w.writes = nil
	return w.commit(writes, nil)
}

// trimLists trims the lists whose floor has risen or that are beyond a limit.
func (w *sweeper) trimLists(now int64) error {
	filters := w.lists.raised
	if len(filters) == 0 {
		return nil
	}
	w.lists.raised = make(map[*filter]struct{})
	w.changed = true
	i := 0
	for f := range filters {
		i++
		w.yield(i)
		if err := w.trimList(f, now); err != nil {
			return err
		}
		w.lists.releaseIfUnused(f)
	}
	return w.flush()
}

// oversized reports whether a list alone exceeds the limits of a session. While it may have expired
// entries that is not known, and the next scan removes them.
func (w *sweeper) oversized(f *filter, now int64) bool {
	return f.expires > now && w.cfg.exceeds(f.usage())
}

// dropExpired removes the expired entries from all blocks of a list.
func (w *sweeper) dropExpired(f *filter, now int64) error {
	var writes []kernel.KV
	expires := int64(never)
	size := 0
	for offset := f.first; offset < f.storedEnd; {
		w.mu.Unlock()
		entries, err := w.readBlock(f.key, offset)
		w.mu.Lock()
		if err != nil {
			return err
		}
		if len(entries) == 0 {
			break
		}
		last := entries[len(entries)-1].offset
		offset = last + 1
		var expired []int64
		entries = slices.DeleteFunc(entries, func(e entry) bool {
			if e.expired(now) {
				expired = append(expired, e.offset)
				w.account(f, -1, -int64(e.size))
			}
			return e.expired(now)
		})
		expires = min(expires, firstExpiry(entries))
		if len(expired) == 0 {
			continue
		}
		w.countDiscards(f, expired, nil)
		w.trims.Add(1)
		if expired[len(expired)-1] == last { // the key of a block has its last offset
			writes = append(writes, kernel.KV{Key: w.keys.block(f.key, last)})
		}
		if len(entries) > 0 {
			value := encodeBlock(entries)
			writes = append(writes, kernel.KV{Key: w.keys.block(f.key, entries[len(entries)-1].offset), Value: value})
			size += len(value)
		}
		if len(writes) >= commitKeys || size >= commitBytes {
			if err := w.commit(nil, writes); err != nil { // undivided, so that a block is replaced at once
				return err
			}
			writes = nil
			size = 0
		}
	}
	f.expires = expires
	f.due = 0 // the head may have changed
	w.lists.raised[f] = struct{}{}
	return w.commit(nil, writes)
}

// trimList removes entries from the head of a list's blocks.
func (w *sweeper) trimList(f *filter, now int64) error {
	if f.bytes > 0 {
		w.lists.refreshFloor(f)
	}
	for f.bytes > 0 && (f.first < f.floor || f.due <= now || w.oversized(f, now)) {
		w.mu.Unlock()
		entries, err := w.readBlock(f.key, f.first)
		w.mu.Lock()
		if err != nil {
			return err
		}
		if len(entries) == 0 {
			return errMalformed
		}
		last := entries[len(entries)-1].offset
		write := kernel.KV{Key: w.keys.block(f.key, last)}
		rest := w.dropHead(f, entries, now)
		if len(rest) > 0 {
			write.Value = encodeBlock(rest)
			w.setHead(f, &rest[0])
		} else {
			f.first = last + 1
			f.due = 0 // unknown until the next block is read
		}
		if len(rest) < len(entries) {
			w.writes = append(w.writes, write)
			w.trims.Add(1)
		}
		if len(w.writes) >= commitKeys {
			if err := w.flush(); err != nil {
				return err
			}
		}
		if len(rest) > 0 {
			break
		}
	}
	return nil
}

// dropHead removes the first entries of a block that are acknowledged or beyond a limit, counts the
// latter as discarded, and returns the others.
func (w *sweeper) dropHead(f *filter, entries []entry, now int64) []entry {
	var expired, excess []int64
	for ; len(entries) > 0; entries = entries[1:] {
		switch e := &entries[0]; {
		case e.offset < f.floor:
		case e.qos0 && !w.lists.wants(f, true, w.anyOnline()):
		case e.expired(now):
			expired = append(expired, e.offset)
		case w.oversized(f, now) || w.tooOldAt(e) <= now:
			excess = append(excess, e.offset)
		default:
			w.countDiscards(f, expired, excess)
			return entries
		}
		w.account(f, -1, -int64(entries[0].size))
	}
	w.countDiscards(f, expired, excess)
	return nil
}

// countDiscards counts each offset once for every subscription that needed it.
func (w *sweeper) countDiscards(f *filter, expired, excess []int64) {
	for reason, offsets := range map[kernel.DiscardReason][]int64{kernel.DiscardExpired: expired, kernel.DiscardSessionBacklog: excess} {
		if len(offsets) == 0 {
			continue
		}
		var n int64
		for floor, subscriptions := range w.lists.floorCounts(f) {
			i, _ := slices.BinarySearch(offsets, floor)
			n += int64(len(offsets)-i) * int64(subscriptions)
		}
		w.discard(reason, n, "")
	}
}

// scan visits all filters. It marks those that are due, updates the totals, and returns the first
// offset of the log that is needed, and the lists that exceed a limit and may have expired entries.
func (w *sweeper) scan(now int64) (first int64, expiring []*filter) {
	var total, longest usage
	w.changed = false
	w.nextDue = never
	first = w.watermark.Load()
	var pending, unacked int64
	for slot := uint32(0); slot < w.lists.index.used; slot++ {
		w.yield(int(slot))
		f := w.lists.index.at(slot)
		if f.bytes == 0 {
			continue
		}
		first = min(first, f.first)
		w.nextDue = min(w.nextDue, f.due)
		if f.due <= now {
			w.lists.raised[f] = struct{}{}
		}
		if f.expires <= now && w.cfg.exceeds(f.usage()) {
			expiring = append(expiring, f)
		}
		total = total.plus(f.usage())
		longest = longest.atLeast(f.usage())
		pending += w.lists.estimateBacklog(f)
	}
	i := 0
	for _, s := range w.sessions {
		unacked += int64(s.counts[held] + s.counts[bound])
		i++
		w.yield(i)
	}
	w.totals.Store(&Totals{Ready: max(pending-unacked, 0), Unacked: unacked})
	w.grown = w.grown || w.added
	w.added = false
	widest := int64(w.widest)
	w.largest = usage{min(total.entries, widest*longest.entries), min(total.bytes, widest*longest.bytes)}
	return first, expiring
}
