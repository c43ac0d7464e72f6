package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/checkpoint"
)

// Optional sections that follow the producer state, each a kind byte and its content.
const (
	partLimits  = 10
	partLedgers = 20
	partPins    = 21
	partIDs     = 40
)

// Snapshot is a copy of the tables at one log index. Copying blocks Apply far less
// than encoding, which takes most of a second for 100,000 topics.
type Snapshot struct {
	head   []byte // encoded data before the topics
	topics []topicSnapshot
	parts  []partitionSnapshot // partitions of all topics, in order
	groups []groupSnapshot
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
	retention kernel.Retention
	ordered   bool
}

type groupSnapshot struct {
	share    *ShareGroup // only Owner and Limits of its spec can change
	revision uint64
	owner    bool
	marks    Mark
}

// spec returns the group's spec at snapshot time, without limits.
func (g *groupSnapshot) spec() ShareGroupSpec {
	s := &g.share.spec
	return ShareGroupSpec{Address: s.Address, Topic: s.Topic, Owner: g.owner, FromStart: s.FromStart}
}

// Snapshot copies the tables. The caller must exclude Apply.
func (m *Machine) Snapshot() *Snapshot {
	f := &Snapshot{
		topics: make([]topicSnapshot, 0, len(m.topics)),
		parts:  make([]partitionSnapshot, 0, len(m.parts)),
		groups: make([]groupSnapshot, 0, len(m.groups)),
	}
	f.head = binary.AppendVarint(f.head, m.time)
	f.head = binary.AppendVarint(f.head, int64(m.sequence))
	f.head = binary.AppendUvarint(f.head, uint64(m.nextPartition))
	f.head = binary.AppendUvarint(f.head, uint64(m.nextGroup))
	var limited []*ShareGroup
	var timed []*Partition
	for _, t := range m.topics { // a single pass, because publishers wait for it
		f.topics = append(f.topics, topicSnapshot{t.ID, t.revision, len(f.parts), len(f.groups), len(t.parts), len(t.groups)})
		for _, p := range t.parts {
			f.parts = append(f.parts, partitionSnapshot{p.ID, p.Index, p.retention, t.Ordered})
			if p.hasTTL() || p.expiring > 0 || p.Prioritized.Load() > 0 {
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
func (f *Snapshot) AppendTo(b []byte) []byte {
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
func (f *Snapshot) size() int {
	n := len(f.head) + len(f.tail) + 32*len(f.topics) + 32*len(f.parts) + 48*len(f.groups)
	for i := range f.groups {
		a := &f.groups[i].share.spec.Address
		n += len(a.Tenant) + len(a.Group) + len(a.Topic)
	}
	return n
}

func (f *Snapshot) appendTopic(b []byte, t *topicSnapshot) []byte {
	b = append(b, t.id[:]...)
	b = binary.AppendUvarint(b, t.revision)
	b = binary.AppendUvarint(b, uint64(t.parts))
	for i := t.part; i < t.part+t.parts; i++ {
		p := &f.parts[i]
		b = binary.AppendUvarint(b, uint64(p.id))
		b = binary.AppendUvarint(b, uint64(p.index))
		b = entry.AppendBool(appendRetention(b, p.retention), p.ordered)
	}
	b = binary.AppendUvarint(b, uint64(t.count))
	for i := t.group; i < t.group+t.count; i++ {
		g := &f.groups[i]
		b = binary.AppendUvarint(b, uint64(g.share.ID))
		b = binary.AppendUvarint(b, g.revision)
		b = append(appendGroupSpec(b, g.spec()), byte(g.marks))
	}
	return b
}

// Restore replaces the whole state by that of a checkpoint which the leader
// has sent, since this node was too far behind.
func (m *Machine) Restore(meta checkpoint.Meta, r io.Reader) error {
	sv, rest, err := snapshot.Read(r, meta.Size)
	if err != nil {
		return fmt.Errorf("store: restore checkpoint %s: %w", meta.ID(), err)
	}
	records, err := m.storage.OpenLog(sv.Manifest)
	if err != nil {
		return fmt.Errorf("store: restore checkpoint %s: %w", meta.ID(), err)
	}
	keyErr := m.Completer.Run(func() error { return m.storage.Keys.Load(sv.Chain, rest, meta.Index) })
	m.Lock()
	defer m.Unlock()
	m.storage.Writer.Reset(sv.Manifest)
	m.Clear()
	old := m.log
	m.index, m.broken = meta.Index, false
	m.SetLog(records)
	if err := errors.Join(keyErr, m.Load(sv)); err != nil {
		m.broken = true // the old state is gone
		return fmt.Errorf("store: restore checkpoint %s: %w", meta.ID(), err)
	}
	m.storage.Fetcher.Notify()
	if err := old.Close(); err != nil {
		m.storage.Logger.Warn().Err(err).Msg("failed to close the segment files replaced by a checkpoint")
	}
	return nil
}

// Clear drops all state before a Load. Remaining consumers and readers are redirected
// to the leader rather than told that their topic was deleted. The caller must exclude Apply.
func (m *Machine) Clear() {
	m.Dispatcher.Notify(Event{Kind: EventClear})
	for _, p := range m.parts {
		p.Replaced.Store(true)
	}
	for id := range m.topics {
		m.dropTopic(id)
	}
	clear(m.packetIDs)
	m.sinceFlush.Store(0)
	m.nextFlush = m.FlushBytes
}

// Load fills an empty machine, whose log is open on the same manifest, and
// tells the Dispatcher. The caller must exclude Apply.
func (m *Machine) Load(sv *snapshot.State) error {
	m.Proposer.Skip()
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

func (m *Machine) decodeTopic(d *entry.Decoder) {
	topicID, topicRevision := d.TopicID(), d.Uvarint()
	var t *Topic
	for n := d.Count(6); n > 0 && d.Err == nil; n-- {
		id, spec := PartitionID(d.Uvarint()), PartitionSpec{Index: int32(d.Int(1<<31 - 1)), Retention: decodeRetention(d), Ordered: d.Bool()}
		if t == nil {
			t = m.newTopic(topicID, id, spec.Ordered)
		}
		if d.Err != nil || m.log.Partition(uint64(id)) == nil {
			d.Fail("partition missing from the manifest")
			return
		}
		p := m.addPartition(t, id, spec)
		t.Ends.Add(p.Log.End())
	}
	if t == nil {
		t = m.newTopic(topicID, 0, false)
	}
	t.revision = topicRevision
	m.topics[t.ID] = t
	for n := d.Count(20); n > 0 && d.Err == nil; n-- {
		id, revision := GroupID(d.Uvarint()), d.Uvarint()
		spec, marks := decodeGroupSpec(d), Mark(d.Byte())
		if d.Err == nil {
			m.addGroup(t, id, spec, revision).marks = marks
		}
	}
}

// decodeParts reads the optional sections.
func (m *Machine) decodeParts(d *entry.Decoder) {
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
