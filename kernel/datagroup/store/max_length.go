package store

import (
	"errors"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// queueFull returns the outcome of a publish that a full queue refuses.
func queueFull(queue string) *kernel.Error {
	err := *kernel.ErrQueueFull
	err.Name = queue
	return &err
}

func isQueueFull(err error) bool { return err != nil && errors.Is(err, kernel.ErrQueueFull) }

// maxLengthGuard rejects publishes to a full queue. The proposer checks it without waiting for the shard, so it
// estimates the length. The shard reports in gone how many of the topic's records are no longer ready. All others,
// including uncommitted ones, count as ready. The estimate is high by at most the in-flight amount, and exact for a
// publisher that waits for confirms.
type maxLengthGuard struct {
	share       *shareGroup
	refusal     *kernel.Error // names the queue
	max         int64         // records, negative is no bound
	maxBytes    int64
	deadLetters bool // a record that is refused is dead-lettered
	gone        atomic.Int64
	goneBytes   atomic.Int64

	pending, pendingBytes int64 // accepted and not applied; under the proposer's mutex

	// While an entry is being applied, its records are no longer pending, and the topic has counted only some of them.
	// These are the topic's counts after that entry, and 0 at other times. They are under the proposer's mutex.
	nextEnds  int64
	nextBytes int64
}

// guarded is the number and size of a proposal's records that are pending at one guard.
type guarded struct {
	guard *maxLengthGuard
	n     int64
	bytes int64
}

// full reports whether n more records with a total size of bytes would exceed a limit. The proposer's mutex is held.
func (g *maxLengthGuard) full(n, bytes int64) bool {
	t := g.share.topic
	accepted := max(t.Ends.Load(), g.nextEnds) + g.pending
	if g.max >= 0 && accepted-g.gone.Load()+n > g.max {
		return true
	}

	acceptedBytes := max(t.Bytes.Load(), g.nextBytes) + g.pendingBytes
	return g.maxBytes >= 0 && acceptedBytes-g.goneBytes.Load()+bytes > g.maxBytes
}

// guard creates, updates or removes a group's length guard.
func (s *shard) guard(sg *shareGroup) {
	l := &sg.limits
	if s.term == 0 || sg.gone || sg.group == nil || l.Overflow == kernel.DropHead || (l.MaxLength < 0 && l.MaxBytes < 0) {
		s.unguard(sg)
		return
	}
	old := sg.guard
	sg.guard = &maxLengthGuard{
		share:       sg,
		refusal:     queueFull(sg.Address().Topic),
		max:         l.MaxLength,
		maxBytes:    l.MaxBytes,
		deadLetters: l.Overflow == kernel.RejectPublishDeadLetter && l.DeadLetter,
	}
	sg.extend()
	sg.updateGuard(sg.guard)
	sg.stat.obstacles.guard.Store(sg.guard)
	s.prop.guard(sg.topic.state.parts, old, sg.guard)
}

func (s *shard) unguard(sg *shareGroup) {
	if sg.guard != nil {
		s.prop.guard(sg.topic.state.parts, sg.guard, nil)
		sg.guard = nil
		sg.stat.obstacles.guard.Store(nil)
	}
}

// updateGuard reports the group's current counts to its guard.
func (sg *shareGroup) updateGuard(g *maxLengthGuard) {
	if sg.group == nil {
		return
	}

	var ends int64
	for _, w := range sg.windows {
		ends += w.accountedEnd() // open transactions count, so that they cannot exceed the limit
	}

	wanted := sg.group.Room(sharegroup.MaxOffset) // how many records consumers are about to take
	if sg.group.WaitingForKeys() > 0 {
		wanted = 0
	}

	wantsMore := wanted > sg.group.Ready()
	dead := sg.limitedDeadLetters()
	if sg.deadLetterCapacity() == 0 || (dead > 0 && g.max >= 0 && dead >= g.max) ||
		(g.maxBytes >= 0 && sg.deadLetterBytes > 0 && sg.deadLetterBytes >= g.maxBytes) {
		wanted, wantsMore = 0, false
	}

	g.gone.Store(ends - sg.length() + wanted)
	if g.maxBytes >= 0 {
		g.goneBytes.Store(sg.goneBytes(wantsMore && sg.group.Delayed() == 0))
	}
}

// goneBytes returns how many of the bytes that the topic has counted are not
// ready.
func (sg *shareGroup) goneBytes(wanted bool) int64 {
	at := make([]int64, len(sg.windows))
	gone := sg.topic.Bytes.Counted(at, func(i int) *fsm.Partition { return &sg.windows[i].part.Partition })
	for i, w := range sg.windows {
		gone -= w.bytesAhead(at[i])
	}
	if wanted {
		gone += sg.limits.MaxBytes
	}
	return gone - sg.lengthBytes()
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
		for _, pr := range p.proposals {
			replace(pr.guards)
		}
		for _, e := range append(p.full, p.open) {
			replace(e.proposal.guards)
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

// checkRoom returns the error of the first target of a set that is full, or nil. The mutex is held.
func (p *proposer) checkRoom(set *TargetSet, n, bytes int64) error {
	for _, t := range set.tails {
		for _, g := range t.guards {
			if g.full(n, bytes) {
				return g.refusal
			}
		}
	}
	return nil
}

// countAgainstLimits counts an accepted publish against its guards. The mutex must be held.
func (p *proposer) countAgainstLimits(set *TargetSet, pr *proposal, n, bytes int64) {
	for _, t := range set.tails {
		for _, g := range t.guards {
			g.pending += n
			g.pendingBytes += bytes
			i := slices.IndexFunc(pr.guards, func(x guarded) bool { return x.guard == g })
			if i < 0 {
				i = len(pr.guards)
				pr.guards = append(pr.guards, guarded{guard: g})
			}
			pr.guards[i].n += n
			pr.guards[i].bytes += bytes
		}
	}
}

// release subtracts a resolved proposal from its guards. The mutex must be held.
func (p *proposer) release(pr *proposal) {
	for _, x := range pr.guards {
		x.guard.pending -= x.n
		x.guard.pendingBytes -= x.bytes
	}
	clear(pr.guards)
	pr.guards = pr.guards[:0]
}

// beginApply keeps the records of a proposal counted at its guards until Applied. The mutex must be held.
func (p *proposer) beginApply(pr *proposal) {
	for _, x := range pr.guards {
		t := x.guard.share.topic
		x.guard.nextEnds = t.Ends.Load() + x.n
		x.guard.nextBytes = t.Bytes.Load() + x.bytes
		p.applying = append(p.applying, x.guard)
	}
	p.release(pr)
}

// Applied implements fsm.Proposer. The topics have now counted what the entry stored, which excludes duplicates.
func (p *proposer) Applied() {
	if len(p.applying) == 0 {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, g := range p.applying {
		g.nextEnds = 0
		g.nextBytes = 0
	}
	clear(p.applying)
	p.applying = p.applying[:0]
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

// appendPartly appends to the targets that are not full. The outcome is the error of
// the first one that is.
func (rep *Replica) appendPartly(p *publication) error {
	for {
		open, full := rep.prop.split(p.set, int64(len(p.r.Value)))
		if len(full) > 0 && p.done != nil {
			p.done = &Amended{To: p.done, Err: full[0].refusal}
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

		if err := rep.prop.append(p, rep.limits.RecordBytes); !isQueueFull(err) {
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
	return full[0].refusal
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

// over returns how many of the oldest available records must be dropped to free at least the given number of bytes.
func (w *window) over(bytes int64) (n int64) {
	s := w.measured(w.known)
	for sp := range w.droppable() {
		for off := sp.First; off <= sp.Last; off++ {
			n++
			bytes -= s.size(off, off)
			if bytes <= 0 {
				return n
			}
		}
	}
	return n
}
