package placement

import (
	"encoding/binary"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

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
}

type groupSnapshot struct {
	share    *shareGroup // only Owner and Limits of its spec can change
	revision uint64
	owner    bool
}

// spec returns the group's spec at snapshot time, without limits.
func (g *groupSnapshot) spec() GroupSpec {
	s := &g.share.spec
	return GroupSpec{
		Address: s.Address, Topic: s.Topic, Owner: g.owner, FromStart: s.FromStart,
		AcquiredLimit: s.AcquiredLimit, MaxAcquired: s.MaxAcquired,
	}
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
	f.head = binary.AppendUvarint(f.head, uint64(m.nextPartition))
	f.head = binary.AppendUvarint(f.head, uint64(m.nextGroup))
	var limited []*shareGroup
	var timed []*partition
	for _, t := range m.topics { // a single pass, because publishers wait for it
		f.topics = append(f.topics, topicSnapshot{t.id, t.revision, len(f.parts), len(f.groups), len(t.parts), len(t.groups)})
		for _, p := range t.parts {
			f.ages = p.age.appendTo(f.ages)
			f.parts = append(f.parts, partitionSnapshot{p.id, p.index, len(f.ages), p.retention})
			if p.hasTTL() || p.expiring > 0 {
				timed = append(timed, p)
			}
		}
		for _, g := range t.groups {
			f.groups = append(f.groups, groupSnapshot{g, g.revision, g.spec.Owner})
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

// appendTo encodes the tables; equal machines give equal bytes. It is for one
// goroutine at a time, any.
func (f *fsmSnapshot) appendTo(b []byte) []byte {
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
		b = appendRetention(b, p.retention)
		b = append(b, f.ages[age:p.age]...)
	}
	b = binary.AppendUvarint(b, uint64(t.count))
	for i := t.group; i < t.group+t.count; i++ {
		g := &f.groups[i]
		b = binary.AppendUvarint(b, uint64(g.share.id))
		b = binary.AppendUvarint(b, g.revision)
		b = appendGroupSpec(b, g.spec())
	}
	return b
}
