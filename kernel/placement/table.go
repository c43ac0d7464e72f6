package placement

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
)

// topic is a topic in the data group. The state machine writes it under the table's
// lock, except for the fields marked "shard".
type topic struct {
	id       kernel.TopicID
	revision uint64
	parts    []*partition  // by index
	groups   []*shareGroup // by id
	shard    *shard        // that owns its windows
	ordered  bool          // see PartitionSpec.Ordered

	published    atomic.Uint64 // records since the process started
	ends         atomic.Int64  // sum of the ends of its partitions
	byteCounter  byteCounter
	prioritizing bool // a group delivers by priority

	state topicState // shard
}

// partition is one partition of a topic.
type partition struct {
	id        PartitionID
	index     int32
	topic     *topic
	log       *log.Partition
	retention kernel.Retention
	touched   bool        // appended to in this Apply
	replaced  atomic.Bool // replaced by a checkpoint; the topic may still exist

	age       timeIndex // maintained while retention.Age is set
	arrivals  timeIndex // maintained while a group has a message TTL
	ttl       timeScale // of arrivals; zero if no group has a message TTL
	expiring  int64     // records with an expiry of their own lie below
	counted   int64     // records below it are in the byte counter, whose lock guards this
	trim      trimState // shard
	announced int64     // shard; the end as of the last event

	// prioritized is an offset above all records with a priority. It is maintained while
	// topic.prioritizing is set, and raised before those records become visible.
	prioritized atomic.Int64
}

// table holds the topics, partitions and share groups. Only the state machine changes
// it, and so reads it without the lock.
type table struct {
	mu     sync.RWMutex
	topics map[kernel.TopicID]*topic
	parts  map[PartitionID]*partition
	groups map[GroupID]*shareGroup
	names  map[groupName]*shareGroup

	compacted map[PartitionID]compactedPartition // partitions with key compaction
}

// groupName identifies a share group.
type groupName struct {
	topic kernel.TopicID
	group string
}

func newTable() table {
	return table{
		topics: make(map[kernel.TopicID]*topic),
		parts:  make(map[PartitionID]*partition),
		groups: make(map[GroupID]*shareGroup),
		names:  make(map[groupName]*shareGroup),

		compacted: make(map[PartitionID]compactedPartition),
	}
}

func (t *table) share(id GroupID) *shareGroup {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.groups[id]
}

func (t *table) partition(id PartitionID) *partition {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.parts[id]
}

func (t *table) topic(id kernel.TopicID) *topic {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.topics[id]
}

func (t *table) topicInfos() []TopicInfo {
	t.mu.RLock()
	defer t.mu.RUnlock()
	infos := make([]TopicInfo, 0, len(t.topics))
	for _, tp := range t.topics {
		infos = append(infos, tp.info())
	}
	slices.SortFunc(infos, func(a, b TopicInfo) int { return slices.Compare(a.ID[:], b.ID[:]) })
	return infos
}

func (t *table) groupInfos() []GroupInfo {
	t.mu.RLock()
	defer t.mu.RUnlock()
	infos := make([]GroupInfo, 0, len(t.groups))
	for _, s := range t.groups {
		infos = append(infos, s.info())
	}
	slices.SortFunc(infos, func(a, b GroupInfo) int { return cmp.Compare(a.ID, b.ID) })
	return infos
}

// info describes the topic. The caller holds the table's lock.
func (t *topic) info() TopicInfo {
	info := TopicInfo{ID: t.id, Revision: t.revision}
	for _, p := range t.parts {
		info.Partitions = append(info.Partitions, PartitionInfo{ID: p.id, Index: p.index, Retention: p.retention})
	}
	return info
}

// info describes the share group. The caller holds the table's lock.
func (s *shareGroup) info() GroupInfo {
	return GroupInfo{ID: s.id, Revision: s.revision, LimitsRevision: s.limited, Marks: s.marks, Spec: s.spec}
}

// Topic describes a topic; ok is false if the group does not have it.
func (g *Group) Topic(id kernel.TopicID) (_ TopicInfo, ok bool) {
	g.fsm.table.mu.RLock()
	defer g.fsm.table.mu.RUnlock()
	if t := g.fsm.topics[id]; t != nil {
		return t.info(), true
	}
	return TopicInfo{}, false
}

// TopicIDs lists the topics in no particular order.
func (g *Group) TopicIDs() []kernel.TopicID {
	g.fsm.table.mu.RLock()
	defer g.fsm.table.mu.RUnlock()
	return slices.Collect(maps.Keys(g.fsm.topics))
}

// GroupByName describes the share group of a topic with the given kernel.GroupAddress.Group.
func (g *Group) GroupByName(topic kernel.TopicID, name string) (_ GroupInfo, ok bool) {
	g.fsm.table.mu.RLock()
	defer g.fsm.table.mu.RUnlock()
	if s := g.fsm.names[groupName{topic, name}]; s != nil {
		return s.info(), true
	}
	return GroupInfo{}, false
}

// GroupsOf lists the share groups of a topic.
func (g *Group) GroupsOf(topic kernel.TopicID) []GroupInfo {
	g.fsm.table.mu.RLock()
	defer g.fsm.table.mu.RUnlock()
	t := g.fsm.topics[topic]
	if t == nil {
		return nil
	}
	infos := make([]GroupInfo, len(t.groups))
	for i, s := range t.groups {
		infos[i] = s.info()
	}
	return infos
}

// part returns the partition of an index, or nil.
func (t *topic) part(index int32) *partition {
	i, ok := slices.BinarySearchFunc(t.parts, index, func(p *partition, x int32) int { return cmp.Compare(p.index, x) })
	if !ok {
		return nil
	}
	return t.parts[i]
}
