package store

import (
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/record"
)

// errQueueFull is the outcome of a publish that a full queue refuses.
var errQueueFull = kernel.ErrQueueFull

// maxLengthGuard rejects publishes to a full queue. The shard reports how many records
// are no longer ready; all others, including uncommitted ones, count as ready. The
// estimate is high by at most the in-flight amount, and exact for a publisher that waits
// for confirms.
type maxLengthGuard struct {
	share       *shareGroup
	max         int64 // records, negative is no bound
	maxBytes    int64
	deadLetters bool // a record that is refused is dead-lettered
	gone        atomic.Int64
	goneBytes   atomic.Int64

	pending, pendingBytes int64 // accepted and not applied; under the proposer's mutex
}

// guarded is the amount that a proposal holds against a guard.
type guarded struct {
	guard *maxLengthGuard
	n     int64
	bytes int64
}

// full reports whether n records of so many bytes are too much. The proposer's mutex
// is held.
func (g *maxLengthGuard) full(n, bytes int64) bool {
	t := g.share.topic
	if g.max >= 0 && t.Ends.Load()-g.gone.Load()+g.pending+n > g.max {
		return true
	}
	return g.maxBytes >= 0 && t.Bytes.Load()-g.goneBytes.Load()+g.pendingBytes+bytes > g.maxBytes
}

// guard creates, updates or removes a group's length guard.
func (s *shard) guard(sh *shareGroup) {
	l := &sh.limits
	if s.term == 0 || sh.gone || sh.group == nil || l.Overflow == kernel.DropHead || l.MaxLength < 0 && l.MaxBytes < 0 {
		s.unguard(sh)
		return
	}
	old := sh.guard
	sh.guard = &maxLengthGuard{
		share: sh, max: l.MaxLength, maxBytes: l.MaxBytes,
		deadLetters: l.Overflow == kernel.RejectPublishDeadLetter && l.DeadLetter,
	}
	sh.extend()
	sh.updateGuard(sh.guard)
	s.prop.guard(sh.topic.state.parts, old, sh.guard)
}

func (s *shard) unguard(sh *shareGroup) {
	if sh.guard != nil {
		s.prop.guard(sh.topic.state.parts, sh.guard, nil)
		sh.guard = nil
	}
}

// updateGuard reports the group's current counts to its guard.
func (sh *shareGroup) updateGuard(g *maxLengthGuard) {
	if sh.group == nil {
		return
	}
	var ends int64
	for _, w := range sh.windows {
		ends += w.known + w.part.excludedAhead() // open transactions count, so that they cannot exceed the limit
	}
	ready := sh.group.Ready()
	wanted := max(0, sh.group.Demand()-ready) // consumers will take so many more at once
	if sh.group.WaitingForKeys() > 0 {
		wanted = 0
	}
	ready += sh.group.Delayed()
	dead := int64(0)
	if sh.limits.AtLeastOnce { // pending dead letters count until stored
		dead = sh.waitingDead()
	}
	if sh.deadLetterCapacity() == 0 || dead > 0 && g.max >= 0 && dead >= g.max || g.maxBytes >= 0 && sh.deadLetterBytes > 0 && sh.deadLetterBytes >= g.maxBytes {
		wanted = 0
	}
	g.gone.Store(ends - ready - dead + wanted)
	if g.maxBytes >= 0 {
		g.goneBytes.Store(sh.goneBytes(wanted > 0 && sh.group.Delayed() == 0))
	}
}

// goneBytes returns how many of the bytes that the topic has counted are not
// ready.
func (sh *shareGroup) goneBytes(wanted bool) int64 {
	at := make([]int64, len(sh.windows))
	gone := sh.topic.Bytes.Counted(at, func(i int) *fsm.Partition { return &sh.windows[i].part.Partition })
	for i, w := range sh.windows {
		z := w.measured(max(at[i], w.known))
		gone -= w.readyBytes() + z.to(at[i]) - z.to(w.known)
	}
	if wanted {
		gone += sh.limits.MaxBytes
	}
	return gone - sh.deadLetterBytes
}

// guard replaces a guard on its partitions. In-flight amounts stay with the old one
// until they resolve.
func (p *proposer) guard(parts []*partition, old, new *maxLengthGuard) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old != nil && new != nil {
		new.pending, new.pendingBytes = old.pending, old.pendingBytes
	}
	replace := func(list []guarded) {
		for i := range list {
			if list[i].guard == old && new != nil {
				list[i].guard = new
			}
		}
	}
	if old != nil {
		for _, f := range p.proposals {
			replace(f.guards)
		}
		for _, d := range append(p.full, p.open) {
			replace(d.proposal.guards)
		}
	}
	for _, part := range parts {
		t := p.tailOf(part.ID)
		t.guards = slices.DeleteFunc(slices.Clone(t.guards), func(g *maxLengthGuard) bool { return g == old || g == new })
		if new != nil {
			t.guards = append(t.guards, new)
		}
	}
}

// refuses reports whether a target of a set is full. The mutex is held.
func (p *proposer) refuses(set *TargetSet, n, bytes int64) bool {
	for _, t := range set.tails {
		for _, g := range t.guards {
			if g.full(n, bytes) {
				return true
			}
		}
	}
	return false
}

// enter counts an accepted publish against its guards. The mutex must be held.
func (p *proposer) enter(set *TargetSet, f *proposal, n, bytes int64) {
	for _, t := range set.tails {
		for _, g := range t.guards {
			g.pending += n
			g.pendingBytes += bytes
			i := slices.IndexFunc(f.guards, func(x guarded) bool { return x.guard == g })
			if i < 0 {
				i = len(f.guards)
				f.guards = append(f.guards, guarded{guard: g})
			}
			f.guards[i].n += n
			f.guards[i].bytes += bytes
		}
	}
}

// release subtracts a resolved proposal from its guards. The mutex must be held.
func (p *proposer) release(f *proposal) {
	for _, x := range f.guards {
		x.guard.pending -= x.n
		x.guard.pendingBytes -= x.bytes
	}
	clear(f.guards)
	f.guards = f.guards[:0]
}

// sizeOf returns the amount that an encoded batch counts against guards.
func (p *proposer) sizeOf(set *TargetSet, raw []byte) (n, bytes int64) {
	p.mu.Lock()
	sized := slices.ContainsFunc(set.tails, func(t *tail) bool {
		return slices.ContainsFunc(t.guards, func(g *maxLengthGuard) bool { return g.maxBytes >= 0 })
	})
	p.mu.Unlock()
	if sized {
		var it record.Iter
		bytes = fsm.PayloadBytes(raw, &it, &record.Decompressor{})
	}
	return int64(record.Count(raw)), bytes
}

// appendPartly appends to the targets that are not full. The outcome is always
// errQueueFull.
func (rep *Replica) appendPartly(p *publication) error {
	for {
		open, full := rep.prop.split(p.set, int64(len(p.r.Value)))
		if len(full) > 0 && p.done != nil {
			p.done = &Amended{To: p.done, Err: errQueueFull}
		}
		rep.refused(full, p.r)
		switch {
		case len(open) > 0:
			p.set = rep.Forwarding(rep.Targets(open...), p.set.forward)
		case p.command != nil:
			p.set = nil // only the KV writes remain
		default:
			if p.done != nil {
				p.done.Completed(p.token, kernel.Result{Offset: -1})
				p.done.Flush()
			}
			return nil
		}
		if err := rep.prop.append(p, rep.limits.RecordBytes); err != error(errQueueFull) {
			return err
		}
	}
}

// Full returns kernel.ErrQueueFull if a target would reject the record now, and then dead-letters
// it unless it is retried. An atomic publish calls it on later data groups before its first append.
func (rep *Replica) Full(set *TargetSet, r *kernel.Record, retried bool) error {
	_, full := rep.prop.split(set, int64(len(r.Value)))
	if len(full) == 0 {
		return nil
	}
	if !retried {
		rep.refused(full, r)
	}
	return errQueueFull
}

// refused makes the dead letters of a record that full queues have refused.
func (rep *Replica) refused(full []*maxLengthGuard, r *kernel.Record) {
	for _, x := range full {
		if x.deadLetters {
			rep.deadLetterRejected(x.share, r)
		}
	}
}

// split returns the targets with capacity and the guards of the full ones.
func (p *proposer) split(set *TargetSet, bytes int64) (open []PartitionID, full []*maxLengthGuard) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, t := range set.tails {
		at := slices.IndexFunc(t.guards, func(g *maxLengthGuard) bool { return g.full(1, bytes) })
		if at < 0 {
			open = append(open, set.parts[i])
		} else {
			full = append(full, t.guards[at])
		}
	}
	return open, full
}

// sizes holds cumulative payload sizes for a byte-limited window, 8 bytes per record
// from the ack floor. It is filled on first use and as records arrive.
type sizes struct {
	base int64   // offset of the first
	sums []int64 // sums[i] is the bytes of the records base..base+i
	// partial means that further records are loading from the object store. They count as empty.
	partial bool
}

// to returns the bytes of the records below offset, from base on.
func (z *sizes) to(offset int64) int64 {
	i := min(offset-z.base, int64(len(z.sums)))
	if i <= 0 {
		return 0
	}
	return z.sums[i-1]
}

// size returns the bytes of first..last.
func (z *sizes) size(first, last int64) int64 { return z.to(last+1) - z.to(first) }

// measured returns the sizes of the records below end.
func (w *window) measured(end int64) *sizes {
	if w.sizes == nil {
		w.sizes = &sizes{base: w.AckFloor()}
	}
	z := w.sizes
	if gone := w.AckFloor() - z.base; gone > 1024 && gone > int64(len(z.sums))/2 {
		z.forget(min(gone, int64(len(z.sums))))
	}
	next := z.base + int64(len(z.sums))
	if z.partial && next < w.AckFloor() { // they were settled meanwhile
		*z = sizes{base: w.AckFloor()}
		next = z.base
	}
	if next >= end {
		return z
	}
	if w.peekCursor == nil {
		w.peekCursor = w.part.Log.Cursor()
	}
	sum := z.to(next)
	z.partial = false
	for next < end {
		w.peekCursor.SeekTo(next)
		v, err := w.peekCursor.Next()
		if w.part.awaitRemote(err) {
			z.partial = true
			break
		}
		reach, size := end, int64(0) // unreadable records count as empty
		switch {
		case err != nil:
			last, _ := badEnd(err, next)
			reach = min(end, last+1)
		case v != nil:
			reach = min(end, v.Offset)
			size = int64(len(v.Value))
		}
		for ; next < reach; next++ {
			z.sums = append(z.sums, sum)
		}
		if err == nil && v != nil && next < end {
			sum += size
			z.sums = append(z.sums, sum)
			next++
		}
	}
	w.releasePeek()
	return z
}

// measuring reports whether the sizes of some records are not known yet.
func (sh *shareGroup) measuring() bool {
	return slices.ContainsFunc(sh.windows, func(w *window) bool { return w.sizes != nil && w.sizes.partial })
}

// forget drops the first n.
func (z *sizes) forget(n int64) {
	gone := z.sums[n-1]
	sums := make([]int64, len(z.sums)-int(n))
	for i := range sums {
		sums[i] = z.sums[int(n)+i] - gone
	}
	z.base, z.sums = z.base+n, sums
}

// readyBytes returns the payload size of a window's available and waiting records.
func (w *window) readyBytes() (n int64) {
	if !w.Leading() {
		return 0
	}
	if w.Waiting() > 0 {
		n = w.WaitingBytes(func(offset int64) int64 { return w.measured(w.known).size(offset, offset) })
	}
	z := w.measured(w.known)
	for sp := range w.Available() {
		n += z.size(sp.First, sp.Last)
	}
	return n
}

func (sh *shareGroup) readyBytes() (n int64) {
	for _, w := range sh.windows {
		n += w.readyBytes()
	}
	return n
}

// over returns how many of the oldest available records have at least that many
// bytes together.
func (w *window) over(bytes int64) (n int64) {
	z := w.measured(w.known)
	for sp := range w.Available() {
		for off := sp.First; off <= sp.Last; off++ {
			n++
			bytes -= z.size(off, off)
			if bytes <= 0 {
				return n
			}
		}
	}
	return n
}
