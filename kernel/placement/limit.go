package placement

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/sharegroup"
)

// SetLimits replaces the limits of a share group, unless a call of a higher
// revision was there before: CodeNotFound, CodeInvalid. What is beyond the new
// limits goes at once; a new message TTL applies only to records appended later.
func (g *Group) SetLimits(ctx context.Context, id GroupID, l kernel.Limits, revision uint64) error {
	if err := checkLimits(&l); err != nil {
		return err
	}
	_, err := g.do(ctx, setLimitsCommand(id, &l, revision))
	if err == nil {
		g.takenIn(id)
	}
	return err
}

// takenIn waits until the shard goes by what has been applied to a group.
func (g *Group) takenIn(id GroupID) {
	if sh := g.machine.share(id); sh != nil {
		sh.topic.shard.call(func() {})
	}
}

// Limits returns the limits of a group, false if it does not exist or none were
// ever given.
func (g *Group) Limits(id GroupID) (kernel.Limits, bool) {
	g.machine.table.mu.RLock()
	defer g.machine.table.mu.RUnlock()
	if sh := g.machine.groups[id]; sh != nil && sh.spec.Limits != nil {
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
	return entry.AppendBool(entry.AppendBool(b, l.AtLeastOnce), l.CountReturns)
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
	return l
}

// setLimits is the machine's part of SetLimits.
func (m *machine) setLimits(d *entry.Decoder) (res commandResult) {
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
func (m *machine) limit(g *share, l *kernel.Limits, revision uint64) {
	if ttl := messageTTL(g.spec.Limits); ttl != l.MessageTTL {
		g.ttlHistory = g.ttlHistory.closed(g.topic.parts, ttl)
	}
	m.table.mu.Lock()
	g.spec.Limits, g.limited = l, revision
	m.table.mu.Unlock()
	g.topic.measure(m.time)
	m.tell(g.topic.shard, event{kind: evLimits, share: g, limits: &limitsChange{l, g.ttlHistory}})
}

// measure decides what has to be known of the records of a topic: when they
// came, if a group has a time to live, and how large they are, if one refuses
// publishes by size.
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
	t.tally.measure(t.parts, sized)
}

// untimed is the time of an arrivals index that is not maintained. It lies in the
// far future, so a shard that has not yet seen the removal of a TTL expires nothing.
const untimed = never / 2

// hasTTL reports whether a group of the partition's topic has a message TTL.
func (p *partition) hasTTL() bool { return p.ttl.marks > 0 }

// setLimits applies limits to a share; nil means none.
func (sh *share) setLimits(l *kernel.Limits) {
	sh.limits = kernel.NoLimits()
	p := &sh.policy
	p.Limit = sharegroup.Limit{}
	if l != nil {
		sh.limits = *l
	}
	switch {
	case sh.spec.AcquiredLimit > 0:
		p.Limit = sharegroup.Limit{On: sharegroup.OnAcquired, Max: uint32(sh.spec.AcquiredLimit)}
	case sh.limits.DeliveryLimit >= 0:
		// The count saturates at MaxUint16, so a limit from there on is never exceeded.
		p.Limit = sharegroup.Limit{On: sharegroup.OnFailed, Max: uint32(min(sh.limits.DeliveryLimit, math.MaxUint16))}
	}
	p.DeadLetter, p.CountFailed = sh.limits.DeadLetter, sh.limits.CountReturns
}

// limited follows new limits.
func (s *shard) limited(sh *share, change *limitsChange) {
	if sh.gone {
		return
	}
	sh.setLimits(change.limits)
	sh.earlierTTLs = change.earlierTTLs
	if sh.group != nil {
		sh.group.SetPolicy(sh.policy)
	}
	for _, w := range sh.windows {
		w.sizes = nil // made anew if they are needed
	}
	sh.weighAll()
	s.mind(sh)
	s.guard(sh)
	s.queue(sh)
}

// bounded says whether somebody has to look after the share although nobody
// takes from it.
func (sh *share) bounded() bool {
	l := &sh.limits
	return l.MessageTTL >= 0 || l.MaxLength >= 0 || l.MaxBytes >= 0 || len(sh.orphans) > 0 ||
		slices.ContainsFunc(sh.windows, sh.mayExpire)
}

// mind looks after a share from now on, or no more, as is needed.
func (s *shard) mind(sh *share) {
	if s.term == 0 || sh.gone {
		return
	}
	need := sh.bounded()
	if need == sh.minded {
		return
	}
	if sh.minded = need; need {
		s.activate(sh)
		s.enroll(sh)
		s.queue(sh)
		return
	}
	s.dues.remove(sh)
	if len(sh.members) == 0 {
		s.deactivate(sh)
	}
}

// tend holds a share to its limits, after members have had their turn.
func (s *shard) tend(sh *share) {
	if sh.group == nil || s.finished {
		return
	}
	if sh.group.Demand() == 0 {
		for _, w := range sh.windows {
			w.promised = 0
		}
	}
	s.shorten(sh) // first, because it changes which record expires next
	now, due := s.clock.wall(), int64(never)
	for _, w := range sh.windows {
		due = min(due, s.expireHead(sh, w, now))
	}
	s.dues.set(sh, due)
}

// shorten drops the oldest records of a share that is too long. While members
// are there who will take them, it is not.
func (s *shard) shorten(sh *share) {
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
			if w == nil || s.drop(sh, w, w.over(bytes-l.MaxBytes)) == 0 {
				break
			}
		}
	}
}

// dropOldest drops up to n records where most are.
func (s *shard) dropOldest(sh *share, n int64) int64 {
	w := sh.longest()
	if w == nil {
		return 0
	}
	return s.drop(sh, w, min(n, w.Ready()))
}

func (s *shard) drop(sh *share, w *window, n int64) int64 {
	n = w.Bury(sharegroup.MaxOffset, min(n, sh.room()), sharegroup.MaxLen)
	s.countDead(sh, kernel.DiscardMaxLength, n)
	return n
}

// longest returns the window that has most ready, nil if none has anything.
func (sh *share) longest() (longest *window) {
	most := int64(0)
	for _, w := range sh.windows {
		if n := w.Ready(); n > most {
			most, longest = n, w
		}
	}
	return longest
}

// appendAllLimits and appendTimes encode what limits add to the machine's tables: of
// the groups that have some, and of the partitions of which it is known when records
// came, or that have records with an expiry.
func appendAllLimits(b []byte, groups []*share) []byte {
	slices.SortFunc(groups, func(a, b *share) int { return cmp.Compare(a.id, b.id) })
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
		b = p.arrivals.appendTo(binary.AppendUvarint(b, uint64(p.expiring)))
	}
	return b
}

// decodeLimits reads what they wrote. The caller holds the table's lock.
func (m *machine) decodeLimits(d *entry.Decoder) {
	for n := d.Count(12); n > 0 && d.Err == nil; n-- {
		g, revision, l := m.groups[GroupID(d.Uvarint())], d.Uvarint(), decodeLimits(d)
		if g == nil || d.Err != nil {
			d.Fail("limits of a group that is not there")
			return
		}
		g.spec.Limits, g.limited, g.ttlHistory = l, revision, decodeTTLHistory(d)
		m.tell(g.topic.shard, event{kind: evLimits, share: g, limits: &limitsChange{l, g.ttlHistory}})
	}
	for n := d.Count(4); n > 0 && d.Err == nil; n-- {
		p, expiring := m.parts[PartitionID(d.Uvarint())], d.Offset()
		if p == nil || d.Err != nil {
			d.Fail("ages of a partition that is not there")
			return
		}
		p.expiring = expiring
		p.arrivals.decode(d, ttlMarks)
		m.tell(p.topic.shard, event{kind: evExtended, part: p, n: expiring})
	}
	for _, t := range m.topics {
		t.measure(m.time)
	}
}
