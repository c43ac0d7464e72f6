package placement

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/sharegroup"
)

// Limits returns the limits of a group, false if it does not exist or none were
// ever given.
func (g *Group) Limits(id GroupID) (kernel.Limits, bool) {
	g.fsm.table.mu.RLock()
	defer g.fsm.table.mu.RUnlock()
	if sh := g.fsm.groups[id]; sh != nil && sh.spec.Limits != nil {
		return *sh.spec.Limits, true
	}
	return kernel.NoLimits(), false
}

func checkLimits(l *kernel.Limits) error {
	if len(l.DeadLetterExchange) > maxName || l.DeadLetterKey != nil && len(*l.DeadLetterKey) > maxName {
		return kernel.Errorf(kernel.CodeInvalidName, "exchange", "", "the name or key of the dead letter exchange is too long")
	}
	if l.Overflow > kernel.RejectPublishDeadLetter {
		return kernel.Errorf(kernel.CodeInvalid, "group", "", "overflow mode %d", l.Overflow)
	}
	return nil
}

func setLimitsCommand(id GroupID, l *kernel.Limits, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdSetLimits}, uint64(id))
	return appendLimits(binary.AppendUvarint(b, revision), l)
}

func createLimitedCommand(spec GroupSpec, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdCreateLimited}, revision)
	return appendLimits(appendGroupSpec(b, spec), spec.Limits)
}

func appendLimits(b []byte, l *kernel.Limits) []byte {
	for _, v := range []int64{int64(l.MessageTTL), int64(l.Expires), l.MaxLength, l.MaxBytes, int64(l.DeliveryLimit)} {
		b = binary.AppendVarint(b, max(v, kernel.Unlimited))
	}
	b = append(b, byte(l.Overflow))
	b = entry.AppendBool(b, l.DeadLetter)
	b = entry.AppendString(b, l.DeadLetterExchange)
	b = entry.AppendBool(b, l.DeadLetterKey != nil)
	if l.DeadLetterKey != nil {
		b = entry.AppendString(b, *l.DeadLetterKey)
	}
	b = entry.AppendBool(entry.AppendBool(b, l.AtLeastOnce), l.CountReturns)
	kind := kernel.Classic
	if l.Quorum {
		kind = kernel.Quorum
	} else if l.Stream {
		kind = kernel.Stream
	}
	b = entry.AppendBool(append(b, l.MaxPriority, byte(kind)), l.SingleActive)
	return binary.AppendVarint(b, int64(l.ConsumerTimeout))
}

func decodeLimits(d *entry.Decoder) *kernel.Limits {
	l := &kernel.Limits{
		MessageTTL: time.Duration(d.Varint()), Expires: time.Duration(d.Varint()),
		MaxLength: d.Varint(), MaxBytes: d.Varint(), DeliveryLimit: int(d.Varint()),
		Overflow: kernel.Overflow(d.Byte()), DeadLetter: d.Bool(), DeadLetterExchange: d.String(),
	}
	if d.Bool() {
		key := d.String()
		l.DeadLetterKey = &key
	}
	l.AtLeastOnce, l.CountReturns = d.Bool(), d.Bool()
	l.MaxPriority = d.Byte()
	kind := kernel.QueueType(d.Byte())
	l.Quorum, l.Stream = kind == kernel.Quorum, kind == kernel.Stream
	l.SingleActive, l.ConsumerTimeout = d.Bool(), time.Duration(d.Varint())
	return l
}

// setLimits is the machine's part of SetLimits.
func (m *fsm) setLimits(d *entry.Decoder) (res commandResult) {
	id, revision := GroupID(d.Uvarint()), d.Uvarint()
	l := decodeLimits(d)
	if d.Err != nil {
		return res
	}
	g := m.groups[id]
	if g == nil {
		res.err = noGroup(id)
		return res
	}
	if revision < g.limited {
		return res // overtaken by a later command
	}
	m.limit(g, l, revision)
	return res
}

// A limitsChange carries a group's new limits to its shard.
type limitsChange struct {
	limits      *kernel.Limits
	earlierTTLs ttlHistory
}

// limit gives a group its limits.
func (m *fsm) limit(g *shareGroup, l *kernel.Limits, revision uint64) {
	if ttl := messageTTL(g.spec.Limits); ttl != l.MessageTTL {
		g.ttlHistory = g.ttlHistory.closed(g.topic.parts, ttl)
	}
	m.table.mu.Lock()
	g.spec.Limits, g.limited = l, revision
	m.table.mu.Unlock()
	g.topic.measure(m.time)
	m.emit(g.topic.shard, event{kind: evLimits, share: g, limits: &limitsChange{l, g.ttlHistory}})
}

// measure enables append-time tracking if a group has a TTL, size tracking if one
// rejects publishes by size, and priority tracking if one delivers by priority.
func (t *topic) measure(now int64) {
	var ttl timeScale
	include := func(d time.Duration) {
		if d < 0 {
			return
		}
		ms := d.Milliseconds()
		if ttl.marks == 0 {
			ttl = timeScale{ms, ms, ttlMarks}
		}
		ttl.shortest, ttl.longest = min(ttl.shortest, ms), max(ttl.longest, ms)
	}
	sized := false
	for _, g := range t.groups {
		l := g.spec.Limits
		if l == nil {
			continue
		}
		include(l.MessageTTL)
		for _, s := range g.ttlHistory {
			include(s.ttl)
		}
		sized = sized || l.MaxBytes >= 0 && l.Overflow != kernel.DropHead
	}
	for _, p := range t.parts {
		switch {
		case ttl.marks == 0:
			p.arrivals.reset(untimed)
		case p.arrivals.last == untimed:
			p.arrivals.reset(now)
		}
		p.ttl = ttl
	}
	t.byteCounter.measure(t.parts, sized)
	t.trackPriorities()
}

// untimed is the time of an arrivals index that is not maintained. It lies in the
// far future, so a shard that has not yet seen the removal of a TTL expires nothing.
const untimed = never / 2

// hasTTL reports whether a group of the partition's topic has a message TTL.
func (p *partition) hasTTL() bool { return p.ttl.marks > 0 }

// setLimits applies limits to a share; nil means none.
func (sh *shareGroup) setLimits(l *kernel.Limits) {
	sh.limits = kernel.NoLimits()
	p := &sh.policy
	p.Limit = sharegroup.Limit{}
	if l != nil {
		sh.limits = *l
	}
	if sh.limits.DeliveryLimit >= 0 {
		// The count saturates at MaxUint16, so a limit from there on is never exceeded.
		p.Limit = sharegroup.Limit{Enabled: true, Max: uint32(min(sh.limits.DeliveryLimit, math.MaxUint16))}
	}
	p.DeadLetter, p.CountFailed = sh.limits.DeadLetter, sh.limits.CountReturns
	p.Levels, p.Weighted = priorityLevels(l), sh.limits.Quorum
	p.SingleActive, p.Preempt = sh.limits.SingleActive, sh.limits.Quorum
	p.ConsumerTimeout = int64(sh.limits.ConsumerTimeout)
	sh.stat.consumerTimeout.Store(p.ConsumerTimeout)
}

// applyLimits updates a group after a limit change.
func (s *shard) applyLimits(sh *shareGroup, change *limitsChange) {
	if sh.gone {
		return
	}
	sh.setLimits(change.limits)
	sh.earlierTTLs = change.earlierTTLs
	if sh.group != nil {
		sh.group.SetPolicy(sh.policy)
		sh.extend()
		if sh.limits.ConsumerTimeout > 0 {
			s.watchTimeouts(sh)
		}
	}
	for _, w := range sh.windows {
		w.sizes = nil // rebuilt if they are needed
	}
	sh.recountBytes()
	s.updateEnforcement(sh)
	s.guard(sh)
	s.queue(sh)
}

// bounded reports whether the group's limits need enforcing, or its priorities indexing,
// even without consumers.
func (sh *shareGroup) bounded() bool {
	l := &sh.limits
	return l.MessageTTL >= 0 || l.MaxLength >= 0 || l.MaxBytes >= 0 || len(sh.abandoned) > 0 ||
		slices.ContainsFunc(sh.windows, sh.mayExpire) || slices.ContainsFunc(sh.windows, sh.mayPrioritize)
}

// updateEnforcement starts or stops enforcing a group's limits.
func (s *shard) updateEnforcement(sh *shareGroup) {
	if s.term == 0 || sh.gone {
		return
	}
	need := sh.bounded()
	if need == sh.enforced {
		return
	}
	if sh.enforced = need; need {
		s.activate(sh)
		s.subscribe(sh)
		s.queue(sh)
		return
	}
	s.dues.remove(sh)
	if len(sh.consumers) == 0 {
		s.deactivate(sh)
	}
}

// enforceLimits applies length limits and TTLs after delivery.
func (s *shard) enforceLimits(sh *shareGroup) {
	if sh.group == nil || s.finished {
		return
	}
	if sh.group.Demand() == 0 {
		for _, w := range sh.windows {
			w.reservedTo = 0
		}
	}
	s.enforceLength(sh) // first, because it changes which record expires next
	now, due := s.clock.wall(), int64(never)
	for _, w := range sh.windows {
		due = min(due, s.expireHead(sh, w, now))
	}
	s.dues.set(sh, due)
}

// enforceLength drops the head of an overlong queue. Records that waiting
// consumers will take do not count.
func (s *shard) enforceLength(sh *shareGroup) {
	l := &sh.limits
	if l.Overflow != kernel.DropHead || l.MaxLength < 0 && l.MaxBytes < 0 || sh.group.Demand() > 0 && !sh.stalled {
		return
	}
	if l.MaxLength >= 0 {
		for excess := sh.group.Ready() - l.MaxLength; excess > 0; {
			n := s.dropOldest(sh, excess)
			if n == 0 {
				break
			}
			excess -= n
		}
	}
	if l.MaxBytes >= 0 {
		for bytes := sh.readyBytes(); bytes > l.MaxBytes; bytes = sh.readyBytes() {
			w := sh.longest()
			if w == nil || s.dropBytes(sh, w, bytes-l.MaxBytes) == 0 {
				break
			}
		}
	}
}

// dropOldest drops up to n records from the longest partition.
func (s *shard) dropOldest(sh *shareGroup, n int64) int64 {
	w := sh.longest()
	if w == nil {
		return 0
	}
	return s.drop(sh, w, min(n, w.Ready()))
}

// dropBytes drops records with at least that many bytes from the head of a window.
func (s *shard) dropBytes(sh *shareGroup, w *window, bytes int64) (n int64) {
	if !sh.mayPrioritize(w) {
		return s.drop(sh, w, w.over(bytes))
	}
	for z := w.measured(w.known); bytes > 0; n++ {
		head, ok := w.Head()
		if !ok || s.drop(sh, w, 1) == 0 {
			break
		}
		bytes -= z.size(head, head)
	}
	return n
}

func (s *shard) drop(sh *shareGroup, w *window, n int64) int64 {
	n = w.EvictHead(min(n, sh.deadLetterCapacity()), sharegroup.MaxLen)
	s.countDead(sh, kernel.DiscardMaxLength, n)
	return n
}

// longest returns the window that has most ready, nil if none has anything.
func (sh *shareGroup) longest() (longest *window) {
	most := int64(0)
	for _, w := range sh.windows {
		if n := w.Ready(); n > most {
			most, longest = n, w
		}
	}
	return longest
}

// appendAllLimits encodes the limits of all groups that have any. appendTimes encodes
// the partitions' time indexes and their priority and expiry marks.
func appendAllLimits(b []byte, groups []*shareGroup) []byte {
	slices.SortFunc(groups, func(a, b *shareGroup) int { return cmp.Compare(a.id, b.id) })
	b = binary.AppendUvarint(b, uint64(len(groups)))
	for _, g := range groups {
		b = binary.AppendUvarint(b, uint64(g.id))
		b = appendLimits(binary.AppendUvarint(b, g.limited), g.spec.Limits)
		b = g.ttlHistory.appendTo(b)
	}
	return b
}

func appendTimes(b []byte, parts []*partition) []byte {
	slices.SortFunc(parts, func(a, b *partition) int { return cmp.Compare(a.id, b.id) })
	b = binary.AppendUvarint(b, uint64(len(parts)))
	for _, p := range parts {
		b = binary.AppendUvarint(b, uint64(p.id))
		b = binary.AppendUvarint(b, uint64(p.prioritized.Load()))
		b = p.arrivals.appendTo(binary.AppendUvarint(b, uint64(p.expiring)))
	}
	return b
}

// decodeLimits reads the limits and time indexes. The caller holds the table's lock.
func (m *fsm) decodeLimits(d *entry.Decoder) {
	for n := d.Count(12); n > 0 && d.Err == nil; n-- {
		g, revision, l := m.groups[GroupID(d.Uvarint())], d.Uvarint(), decodeLimits(d)
		if g == nil || d.Err != nil {
			d.Fail("limits for an unknown group")
			return
		}
		g.spec.Limits, g.limited, g.ttlHistory = l, revision, decodeTTLHistory(d)
		m.emit(g.topic.shard, event{kind: evLimits, share: g, limits: &limitsChange{l, g.ttlHistory}})
	}
	for n := d.Count(4); n > 0 && d.Err == nil; n-- {
		p, prioritized, expiring := m.parts[PartitionID(d.Uvarint())], d.Offset(), d.Offset()
		if p == nil || d.Err != nil {
			d.Fail("time index for an unknown partition")
			return
		}
		p.expiring = expiring
		p.prioritized.Store(prioritized)
		p.arrivals.decode(d, ttlMarks)
		m.emit(p.topic.shard, event{kind: evExtended, part: p, n: expiring})
	}
	for _, t := range m.topics {
		t.prioritizing = t.hasPriorityGroup() // keeps the marks just read
		t.measure(m.time)
	}
}
