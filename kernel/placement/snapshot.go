package placement

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/snapshot"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// beginFlush snapshots the state at this log index. Each shard and the completer add
// their part on reaching the same index.
func (m *fsm) beginFlush() {
	bytes := m.sinceFlush.Swap(0)
	m.nextFlush = m.flushBytes
	if m.snapshots == nil {
		return
	}
	job := m.snapshots.NewFlush(m.entry.Index, bytes, m.log.BeginFlush(m.entry.Index), m.snapshot(), len(m.shards))
	for _, s := range m.shards {
		m.emit(s, event{kind: evSnapshot, job: job})
	}
	m.landed = append(m.landed, task{call: job.Reached})
}

// durable copies the durable windows.
func (s *shard) durable() []snapshot.Window {
	var list snapshot.WindowList
	for _, t := range s.topics {
		for _, sh := range t.state.shares {
			for _, w := range sh.windows {
				list.Add(sh.id, w.part.id, w.Window)
			}
		}
	}
	return list.Windows
}

// appendTo encodes the machine's tables; equal machines give equal bytes.
func (m *fsm) appendTo(b []byte) []byte { return m.snapshot().AppendTo(b) }

// Optional sections that follow the producer state, each a kind byte and its content.
const (
	partLimits  = 10
	partLedgers = 20
	partPins    = 21
	partIDs     = 40
)

// decodeParts reads the optional sections.
func (m *fsm) decodeParts(d *entry.Decoder) {
	for len(d.B) > 0 && d.Err == nil {
		kind := d.Byte()
		part := &entry.Decoder{B: d.Bytes()}
		switch kind {
		case partLimits:
			m.decodeLimits(part)
		case partLedgers:
			m.packetIDs.decode(part)
		case partPins:
			m.decodeQoS2(part)
		case partIDs:
			m.ids.Decode(part, func(id PartitionID) bool { return m.parts[id] != nil })
		default:
			d.Fail(fmt.Sprintf("unknown checkpoint section %d", kind))
		}
		if part.Err != nil || len(part.B) > 0 {
			d.Fail(fmt.Sprintf("malformed checkpoint section %d", kind))
		}
	}
}

// restore fills an empty machine, whose log is open on the same manifest, and
// tells the shards.
func (m *fsm) restore(sv *snapshot.State) error {
	m.prop.skip()
	if sv.Tables == nil {
		return nil // nothing was ever saved
	}
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	d := &entry.Decoder{B: sv.Tables}
	m.time, m.sequence = d.Varint(), int32(d.Varint())
	m.nextPartition, m.nextGroup = PartitionID(d.Uvarint()), GroupID(d.Uvarint())
	for n := d.Count(16); n > 0 && d.Err == nil; n-- {
		m.decodeTopic(d)
	}
	m.producers.Decode(d)
	m.decodeParts(d)
	if d.Err != nil {
		return d.Err
	}
	for _, ws := range sv.Windows {
		g, p := m.groups[ws.Group], m.parts[ws.Partition]
		if g == nil || p == nil {
			return fmt.Errorf("%w: window of group %d on partition %d", entry.ErrFormat, ws.Group, ws.Partition)
		}
		w, rest, err := sharegroup.Decode(ws.Data)
		if err != nil || len(rest) > 0 {
			return fmt.Errorf("%w: window of group %d: %w", entry.ErrFormat, ws.Group, err)
		}
		m.addWindow(g, p, w)
	}
	m.post()
	return nil
}

func (m *fsm) decodeTopic(d *entry.Decoder) {
	t := &topic{id: d.TopicID(), revision: d.Uvarint()}
	for n := d.Count(6); n > 0 && d.Err == nil; n-- {
		id, spec := PartitionID(d.Uvarint()), PartitionSpec{Index: int32(d.Int(1<<31 - 1)), Retention: decodeRetention(d), Ordered: d.Bool()}
		if t.shard == nil {
			m.assignShard(t, id, spec.Ordered)
		}
		if d.Err != nil || m.log.Partition(uint64(id)) == nil {
			d.Fail("partition missing from the manifest")
			return
		}
		p := m.addPartition(t, id, spec)
		p.age.decode(d, retentionMarks)
		t.ends.Add(p.log.End())
	}
	if t.shard == nil {
		t.shard = m.shards[0]
	}
	m.topics[t.id] = t
	for n := d.Count(20); n > 0 && d.Err == nil; n-- {
		id, revision := GroupID(d.Uvarint()), d.Uvarint()
		spec, marks := decodeGroupSpec(d), Mark(d.Byte())
		if d.Err == nil {
			m.addGroup(t, id, spec, revision).marks = marks
		}
	}
}

// fsmSnapshot is a copy of the tables at one log index. Copying blocks Apply far less
// than encoding, which takes most of a second for 100,000 topics.
type fsmSnapshot struct {
	head   []byte // encoded data before the topics
	topics []topicSnapshot
	parts  []partitionSnapshot // partitions of all topics, in order
	groups []groupSnapshot
	ages   []byte // encoded time indexes
	tail   []byte // encoded data after the topics
	ids    []dedup.IDSnapshot
}

type topicSnapshot struct {
	id           kernel.TopicID
	revision     uint64
	part, group  int // first indexes in the snapshot
	parts, count int // how many parts and groups
}

type partitionSnapshot struct {
	id        PartitionID
	index     int32
	age       int // end of this partition's data in ages
	retention kernel.Retention
	ordered   bool
}

type groupSnapshot struct {
	share    *shareGroup // only Owner and Limits of its spec can change
	revision uint64
	owner    bool
	marks    Mark
}

// spec returns the group's spec at snapshot time, without limits.
func (g *groupSnapshot) spec() GroupSpec {
	s := &g.share.spec
	return GroupSpec{Address: s.Address, Topic: s.Topic, Owner: g.owner, FromStart: s.FromStart}
}

// snapshot copies the tables. It runs on the state machine's goroutine.
func (m *fsm) snapshot() *fsmSnapshot {
	f := &fsmSnapshot{
		topics: make([]topicSnapshot, 0, len(m.topics)),
		parts:  make([]partitionSnapshot, 0, len(m.parts)),
		groups: make([]groupSnapshot, 0, len(m.groups)),
		ages:   make([]byte, 0, 4*len(m.parts)),
	}
	f.head = binary.AppendVarint(f.head, m.time)
	f.head = binary.AppendVarint(f.head, int64(m.sequence))
	f.head = binary.AppendUvarint(f.head, uint64(m.nextPartition))
	f.head = binary.AppendUvarint(f.head, uint64(m.nextGroup))
	var limited []*shareGroup
	var timed []*partition
	for _, t := range m.topics { // a single pass, because publishers wait for it
		f.topics = append(f.topics, topicSnapshot{t.id, t.revision, len(f.parts), len(f.groups), len(t.parts), len(t.groups)})
		for _, p := range t.parts {
			f.ages = p.age.appendTo(f.ages)
			f.parts = append(f.parts, partitionSnapshot{p.id, p.index, len(f.ages), p.retention, t.ordered})
			if p.hasTTL() || p.expiring > 0 || p.prioritized.Load() > 0 {
				timed = append(timed, p)
			}
		}
		for _, g := range t.groups {
			f.groups = append(f.groups, groupSnapshot{g, g.revision, g.spec.Owner, g.marks})
			if g.spec.Limits != nil {
				limited = append(limited, g)
			}
		}
	}
	f.tail = m.producers.AppendTo(f.tail)
	f.tail = entry.AppendBytes(append(f.tail, partLimits), appendTimes(appendAllLimits(nil, limited), timed))
	f.tail = entry.AppendBytes(append(f.tail, partLedgers), m.packetIDs.appendTo(nil))
	f.tail = entry.AppendBytes(append(f.tail, partPins), m.packetIDs.appendQoS2(nil))
	f.ids = m.ids.Snapshot()
	return f
}

// AppendTo encodes the tables; equal machines give equal bytes. It is not safe for
// concurrent use.
func (f *fsmSnapshot) AppendTo(b []byte) []byte {
	slices.SortFunc(f.topics, func(a, b topicSnapshot) int { return slices.Compare(a.id[:], b.id[:]) })
	b = slices.Grow(b, f.size())
	b = append(b, f.head...)
	b = binary.AppendUvarint(b, uint64(len(f.topics)))
	for i := range f.topics {
		b = f.appendTopic(b, &f.topics[i])
	}
	b = append(b, f.tail...)
	if len(f.ids) > 0 {
		b = entry.AppendBytes(append(b, partIDs), dedup.AppendIDs(nil, f.ids))
	}
	return b
}

// size estimates the encoded size generously, to avoid regrowing a large slice.
func (f *fsmSnapshot) size() int {
	n := len(f.head) + len(f.ages) + len(f.tail) + 32*len(f.topics) + 32*len(f.parts) + 48*len(f.groups)
	for i := range f.groups {
		a := &f.groups[i].share.spec.Address
		n += len(a.Tenant) + len(a.Group) + len(a.Topic)
	}
	return n
}

func (f *fsmSnapshot) appendTopic(b []byte, t *topicSnapshot) []byte {
	b = append(b, t.id[:]...)
	b = binary.AppendUvarint(b, t.revision)
	b = binary.AppendUvarint(b, uint64(t.parts))
	for i := t.part; i < t.part+t.parts; i++ {
		p, age := &f.parts[i], 0
		if i > 0 {
			age = f.parts[i-1].age
		}
		b = binary.AppendUvarint(b, uint64(p.id))
		b = binary.AppendUvarint(b, uint64(p.index))
		b = entry.AppendBool(appendRetention(b, p.retention), p.ordered)
		b = append(b, f.ages[age:p.age]...)
	}
	b = binary.AppendUvarint(b, uint64(t.count))
	for i := t.group; i < t.group+t.count; i++ {
		g := &f.groups[i]
		b = binary.AppendUvarint(b, uint64(g.share.id))
		b = binary.AppendUvarint(b, g.revision)
		b = append(appendGroupSpec(b, g.spec()), byte(g.marks))
	}
	return b
}

// Lock implements snapshot.Machine.
func (m *fsm) Lock() { m.mu.Lock() }

// Unlock implements snapshot.Machine.
func (m *fsm) Unlock() { m.mu.Unlock() }

// Log returns the current log. Restore replaces it.
func (m *fsm) Log() *log.Log { return m.logRef.Load() }

// Unflushed returns the bytes applied since the last flush began.
func (m *fsm) Unflushed() int64 { return m.sinceFlush.Load() }

// AddUnflushed counts an abandoned snapshot's log as unflushed again.
func (m *fsm) AddUnflushed(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nextFlush = m.sinceFlush.Add(bytes) + m.flushBytes/4
}
