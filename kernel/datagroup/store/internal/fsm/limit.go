package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/record"
)

// SetLimitsCommand sets a share group's limits, unless a later revision has.
func SetLimitsCommand(id GroupID, l *kernel.Limits, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdSetLimits}, uint64(id))
	return appendLimits(binary.AppendUvarint(b, revision), l)
}

// CreateLimitedCommand is CreateGroupCommand with spec.Limits.
func CreateLimitedCommand(spec ShareGroupSpec, revision uint64) []byte {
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

// setLimits applies a cmdSetLimits.
func (m *Machine) setLimits(d *entry.Decoder) (res CommandResult) {
	id, revision := GroupID(d.Uvarint()), d.Uvarint()
	l := decodeLimits(d)
	if d.Err != nil {
		return res
	}
	g := m.groups[id]
	if g == nil {
		res.Err = GroupNotFound(id)
		return res
	}
	if revision < g.limited {
		return res // overtaken by a later command
	}
	m.limit(g, l, revision)
	return res
}

// LimitsChange carries a group's new limits to its shard.
type LimitsChange struct {
	Limits      *kernel.Limits
	EarlierTTLs TTLHistory
}

// limit gives a group its limits.
func (m *Machine) limit(g *ShareGroup, l *kernel.Limits, revision uint64) {
	if ttl := messageTTL(g.spec.Limits); ttl != l.MessageTTL {
		g.ttlHistory = g.ttlHistory.closed(g.topic.parts, ttl)
	}
	m.table.mu.Lock()
	g.spec.Limits, g.limited = l, revision
	m.table.mu.Unlock()
	g.topic.measure(m.time)
	m.emit(g.topic, Event{Kind: EventLimits, Group: g, Limits: &LimitsChange{l, g.ttlHistory}})
}

// measure enables append-time tracking if a group has a TTL, size tracking if one
// rejects publishes by size, and priority tracking if one delivers by priority.
func (t *Topic) measure(now int64) {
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
			include(s.TTL)
		}
		sized = sized || l.MaxBytes >= 0 && l.Overflow != kernel.DropHead
	}
	for _, p := range t.parts {
		switch {
		case ttl.marks == 0:
			p.Arrivals.reset(untimed)
		case p.Arrivals.last == untimed:
			p.Arrivals.reset(now)
		}
		p.ttl = ttl
	}
	t.Bytes.measure(t.parts, sized)
	t.trackPriorities()
}

// untimed is the time of an arrivals index that is not maintained. It lies in the
// far future, so a shard that has not yet seen the removal of a TTL expires nothing.
const untimed = math.MaxInt64 / 2

// hasTTL reports whether a group of the partition's topic has a message TTL.
func (p *Partition) hasTTL() bool { return p.ttl.marks > 0 }

// appendAllLimits encodes the limits of all groups that have any. appendTimes encodes
// the partitions' time indexes and their priority and expiry marks.
func appendAllLimits(b []byte, groups []*ShareGroup) []byte {
	slices.SortFunc(groups, func(a, b *ShareGroup) int { return cmp.Compare(a.ID, b.ID) })
	b = binary.AppendUvarint(b, uint64(len(groups)))
	for _, g := range groups {
		b = binary.AppendUvarint(b, uint64(g.ID))
		b = appendLimits(binary.AppendUvarint(b, g.limited), g.spec.Limits)
		b = g.ttlHistory.appendTo(b)
	}
	return b
}

func appendTimes(b []byte, parts []*Partition) []byte {
	slices.SortFunc(parts, func(a, b *Partition) int { return cmp.Compare(a.ID, b.ID) })
	b = binary.AppendUvarint(b, uint64(len(parts)))
	for _, p := range parts {
		b = binary.AppendUvarint(b, uint64(p.ID))
		b = binary.AppendUvarint(b, uint64(p.Prioritized.Load()))
		b = p.Arrivals.appendTo(binary.AppendUvarint(b, uint64(p.expiring)))
	}
	return b
}

// decodeLimits reads the limits and time indexes. The caller holds the table's lock.
func (m *Machine) decodeLimits(d *entry.Decoder) {
	for n := d.Count(12); n > 0 && d.Err == nil; n-- {
		g := m.groups[GroupID(d.Uvarint())]
		revision := d.Uvarint()
		l := decodeLimits(d)
		if g == nil || d.Err != nil {
			d.Fail("limits for an unknown group")
			return
		}
		g.spec.Limits = l
		g.limited = revision
		g.ttlHistory = decodeTTLHistory(d)
		m.emit(g.topic, Event{Kind: EventLimits, Group: g, Limits: &LimitsChange{l, g.ttlHistory}})
	}
	for n := d.Count(4); n > 0 && d.Err == nil; n-- {
		p := m.parts[PartitionID(d.Uvarint())]
		prioritized := d.Offset()
		expiring := d.Offset()
		if p == nil || d.Err != nil {
			d.Fail("time index for an unknown partition")
			return
		}
		p.expiring = expiring
		p.Prioritized.Store(prioritized)
		p.Arrivals.decode(d, ttlMarks)
		m.emit(p.topic, Event{Kind: EventExtended, Partition: p, Offset: expiring})
	}
	for _, t := range m.topics {
		t.prioritizing = t.hasPriorityGroup() // keeps the marks just read
		t.measure(m.time)
	}
}

// PriorityLevels returns the number of share group levels that limits need.
func PriorityLevels(l *kernel.Limits) int {
	switch {
	case l == nil:
		return 0
	case l.Quorum:
		return 2
	case l.MaxPriority > 0:
		return int(l.MaxPriority) + 1
	}
	return 0
}

var priorityHeader = []byte(kernel.HeaderPriority)

// mayHavePriority reports, without decoding it, whether a batch can hold a record with a
// priority above 0.
func mayHavePriority(batch []byte) bool {
	if attributes := record.Attributes(batch); attributes&record.AttrBrokerEncoded != 0 {
		return attributes&record.AttrPrioritized != 0
	}
	return record.BatchCodec(batch) != record.None || bytes.Contains(batch, priorityHeader)
}

// hasPriorityGroup reports whether a group of the topic delivers by priority.
func (t *Topic) hasPriorityGroup() bool {
	return slices.ContainsFunc(t.groups, func(g *ShareGroup) bool { return PriorityLevels(g.spec.Limits) > 0 })
}

// trackPriorities starts or stops maintaining Partition.Prioritized. Records appended
// before it starts may have any priority.
func (t *Topic) trackPriorities() {
	was := t.prioritizing
	t.prioritizing = t.hasPriorityGroup()
	if t.prioritizing && !was {
		for _, p := range t.parts {
			p.Prioritized.Store(p.Log.End())
		}
	}
}

// A TTLHistory holds a group's earlier message TTLs. As in RabbitMQ, a record keeps
// the TTL that was in force when it was appended, so a new policy does not expire a
// backlog. The spans of each partition are in offset order. A history is immutable
// and shared between the state machine and the shard.
type TTLHistory []TTLSpan

// A TTLSpan covers a partition's records from the end of its previous span.
type TTLSpan struct {
	Partition PartitionID
	End       int64         // exclusive
	TTL       time.Duration // negative for none
}

// MaxTTLSpans bounds the spans per partition. Beyond it the two oldest are merged
// under the longer TTL, so that no record expires early.
const MaxTTLSpans = 32

// closed returns h with ttl recorded for all records that it does not cover yet,
// and without the spans whose records were deleted.
func (h TTLHistory) closed(parts []*Partition, ttl time.Duration) (next TTLHistory) {
	for _, p := range parts {
		var spans TTLHistory
		covered := p.Log.Start()
		for _, s := range h {
			if s.Partition == p.ID && s.End > covered {
				spans, covered = append(spans, s), s.End
			}
		}
		if end := p.Log.End(); end > covered {
			spans = append(spans, TTLSpan{p.ID, end, ttl})
		}
		if len(spans) > MaxTTLSpans {
			if a, b := spans[0].TTL, spans[1].TTL; a < 0 || b >= 0 && a > b {
				spans[1].TTL = a
			}
			spans = spans[1:]
		}
		next = append(next, spans...)
	}
	return next
}

func (h TTLHistory) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(h)))
	for _, s := range h {
		b = binary.AppendUvarint(b, uint64(s.Partition))
		b = binary.AppendUvarint(b, uint64(s.End))
		b = binary.AppendVarint(b, int64(s.TTL))
	}
	return b
}

func decodeTTLHistory(d *entry.Decoder) (h TTLHistory) {
	for n := d.Count(3); n > 0 && d.Err == nil; n-- {
		h = append(h, TTLSpan{PartitionID(d.Uvarint()), d.Offset(), time.Duration(d.Varint())})
	}
	return h
}

func messageTTL(l *kernel.Limits) time.Duration {
	if l == nil {
		return kernel.Unlimited
	}
	return l.MessageTTL
}

// ByteCounter counts the payload bytes appended to a topic while one of its groups
// rejects publishes by size.
type ByteCounter struct {
	on    atomic.Bool
	mu    sync.Mutex
	bytes int64
	scan  *scan // nil until it is on
}

// scan holds scratch state for decoding batches.
type scan struct {
	d  record.Decompressor
	it record.Iter
}

// measure begins or ends the count.
func (t *ByteCounter) measure(parts []*Partition, on bool) {
	if t.on.Load() == on {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes = 0
	if t.scan == nil {
		t.scan = new(scan)
	}
	for _, p := range parts {
		p.counted = p.Log.End()
	}
	t.on.Store(on)
}

// add counts a batch that ends at end.
func (t *ByteCounter) add(p *Partition, batch []byte, end int64) {
	n := PayloadBytes(batch, &t.scan.it, &t.scan.d)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes += n
	p.counted = end
}

// Counted returns the total, and sets each ends[i] to the offset up to which partition(i)
// is included in it.
func (t *ByteCounter) Counted(ends []int64, partition func(i int) *Partition) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range ends {
		ends[i] = partition(i).counted
	}
	return t.bytes
}

// Load returns the total.
func (t *ByteCounter) Load() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.bytes
}

// PayloadBytes returns the bytes of a batch's values, without keys and headers.
func PayloadBytes(batch []byte, it *record.Iter, d *record.Decompressor) (n int64) {
	if it.Reset(batch, d) != nil {
		return 0
	}
	for it.Next() {
		n += int64(len(it.View().Value))
	}
	return n
}
