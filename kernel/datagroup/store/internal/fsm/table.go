package fsm

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/log"
)

// Topic is the replicated state of a topic. Exported fields are constant or synchronized. The Machine changes the other
// fields under its own lock. For the fields that queries read, it also holds table.mu.
type Topic struct {
	ID       kernel.TopicID
	Dispatch any // belongs to the Dispatcher

	Published atomic.Uint64 // records since the process started
	Ends      atomic.Int64  // sum of the ends of its partitions
	// Unstable is the part of Ends that lies above the last stable offsets. The Machine raises it
	// before Ends, and the Dispatcher lowers it; see EventOutcomes.
	Unstable atomic.Int64
	Bytes    ByteCounter

	revision     uint64
	parts        []*Partition  // by index
	groups       []*ShareGroup // by ID
	prioritizing bool          // a group delivers by priority
	hasClosed    bool          // a group is closed
}

// Partition is the replicated state of a partition. Its fields are synchronized as those of Topic are.
type Partition struct {
	ID       PartitionID
	Index    int32
	Log      *log.Partition
	Dispatch any // belongs to the Dispatcher

	Replaced atomic.Bool // replaced by a checkpoint or moved by a split; the topic may still exist
	Arrivals TimeIndex   // maintained while a group has a message TTL
	// Prioritized is an offset above all records with a priority. It is maintained while a
	// group delivers by priority, and raised before those records become visible.
	Prioritized atomic.Int64
	// FirstOutcomes is the Outcomes that the Dispatcher uses until it handles its first EventOutcomes for the partition.
	// The Dispatcher may then clear the field.
	FirstOutcomes atomic.Pointer[Outcomes]

	transactions *transactions // nil until the first transaction, ForwardRange or gap of a Copy
	outcomes     atomic.Pointer[Outcomes]
	gaps         atomic.Pointer[Gaps]
	clockSteps   atomic.Pointer[[]ClockStep]
	order        atomic.Pointer[timeOrder]      // nil until a batch is linked with kernel.Retention.NotesTimeOrder
	needed       atomic.Int64                   // see Needed
	copied       atomic.Pointer[storepb.Copied] // nil until a migration writes; replaced, never modified

	topic     *Topic
	retention kernel.Retention
	touched   bool      // appended to in this Apply
	ttl       timeScale // of Arrivals; zero if no group has a message TTL
	expiring  int64     // all records with an expiry of their own lie below this offset
	newest    int64     // the highest timestamp that order covers, ms
	counted   int64     // records below it are in the byte counter, whose lock guards this
}

// ShareGroup is the replicated state of a share group, except for its windows, which the Dispatcher derives from events.
// Its fields are synchronized as those of Topic are.
type ShareGroup struct {
	ID       ShareGroupID
	Dispatch any         // belongs to the Dispatcher
	Deleted  atomic.Bool // set before any event about the deletion

	topic          *Topic
	revision       uint64
	limitsRevision uint64 // catalog revision of spec.Limits
	marks          Mark
	spec           ShareGroupSpec // only Owner and Limits change
	ttlHistory     TTLHistory
	boundCount     int // records bound to sessions

	lastConsumer uint64
	holders      []kernel.ProcessID // replaced, never modified
}

// Address returns the group's address. The caller must not change it.
func (s *ShareGroup) Address() *kernel.ShareGroupAddress { return &s.spec.Address }

// table holds the topics, partitions and share groups. Only the state machine changes
// it, and so reads it without the lock. The exported methods take the lock.
type table struct {
	mu     sync.RWMutex
	topics map[kernel.TopicID]*Topic
	parts  map[PartitionID]*Partition
	groups map[ShareGroupID]*ShareGroup
	names  map[groupName]*ShareGroup

	compacted map[PartitionID]CompactedPartition // partitions with key compaction
}

// groupName identifies a share group.
type groupName struct {
	topic kernel.TopicID
	group string
}

func newTable() table {
	return table{
		topics: make(map[kernel.TopicID]*Topic),
		parts:  make(map[PartitionID]*Partition),
		groups: make(map[ShareGroupID]*ShareGroup),
		names:  make(map[groupName]*ShareGroup),

		compacted: make(map[PartitionID]CompactedPartition),
	}
}

// ShareGroup returns a share group, or nil.
func (tb *table) ShareGroup(id ShareGroupID) *ShareGroup {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	return tb.groups[id]
}

// Partition returns a partition, or nil.
func (tb *table) Partition(id PartitionID) *Partition {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	return tb.parts[id]
}

// Topic returns a topic, or nil.
func (tb *table) Topic(id kernel.TopicID) *Topic {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	return tb.topics[id]
}

// TopicInfos lists the topics by ID.
func (tb *table) TopicInfos() []TopicInfo {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	infos := make([]TopicInfo, 0, len(tb.topics))
	for _, t := range tb.topics {
		infos = append(infos, t.info())
	}
	slices.SortFunc(infos, func(a, b TopicInfo) int { return slices.Compare(a.ID[:], b.ID[:]) })
	return infos
}

// ShareGroupInfos lists the share groups by ID.
func (tb *table) ShareGroupInfos() []ShareGroupInfo {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	infos := make([]ShareGroupInfo, 0, len(tb.groups))
	for _, s := range tb.groups {
		infos = append(infos, s.info())
	}
	slices.SortFunc(infos, func(a, b ShareGroupInfo) int { return cmp.Compare(a.ID, b.ID) })
	return infos
}

// info describes the topic. The caller holds the table's lock.
func (t *Topic) info() TopicInfo {
	info := TopicInfo{ID: t.ID, Revision: t.revision}
	for _, p := range t.parts {
		info.Partitions = append(info.Partitions, PartitionInfo{ID: p.ID, Index: p.Index, Retention: p.retention})
	}
	return info
}

// info describes the share group. The caller holds the table's lock.
func (s *ShareGroup) info() ShareGroupInfo {
	return ShareGroupInfo{
		ID:             s.ID,
		Revision:       s.revision,
		LimitsRevision: s.limitsRevision,
		Marks:          s.marks,
		LastConsumer:   s.lastConsumer,
		Holders:        s.holders,
		Spec:           s.spec,
	}
}

// part returns the topic's partition with the given index, or nil.
func (t *Topic) part(index int32) *Partition {
	i, ok := slices.BinarySearchFunc(t.parts, index, func(p *Partition, x int32) int { return cmp.Compare(p.Index, x) })
	if !ok {
		return nil
	}
	return t.parts[i]
}

// TopicInfo describes a topic; ok is false if the group does not have it.
func (tb *table) TopicInfo(id kernel.TopicID) (_ TopicInfo, ok bool) {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	if t := tb.topics[id]; t != nil {
		return t.info(), true
	}
	return TopicInfo{}, false
}

// TopicIDs lists the topics in no particular order.
func (tb *table) TopicIDs() []kernel.TopicID {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	return slices.Collect(maps.Keys(tb.topics))
}

// ShareGroupByName describes the share group of a topic with the given kernel.ShareGroupAddress.Group.
func (tb *table) ShareGroupByName(topic kernel.TopicID, name string) (_ ShareGroupInfo, ok bool) {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	if s := tb.names[groupName{topic, name}]; s != nil {
		return s.info(), true
	}
	return ShareGroupInfo{}, false
}

// ShareGroupsOf lists the share groups of a topic.
func (tb *table) ShareGroupsOf(topic kernel.TopicID) []ShareGroupInfo {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	t := tb.topics[topic]
	if t == nil {
		return nil
	}
	infos := make([]ShareGroupInfo, len(t.groups))
	for i, s := range t.groups {
		infos[i] = s.info()
	}
	return infos
}

// PartitionUsage returns a partition's CompleteStart and its size in bytes on this
// replica, without allocating. ok is false if the partition does not exist.
func (tb *table) PartitionUsage(id kernel.TopicID, index int32) (start, bytes int64, ok bool) {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	if t := tb.topics[id]; t != nil {
		if p := t.part(index); p != nil {
			return p.CompleteStart(), p.Log.Bytes(), true
		}
	}
	return 0, 0, false
}

// ShareGroupInfo describes a share group; ok is false if it does not exist.
func (tb *table) ShareGroupInfo(id ShareGroupID) (_ ShareGroupInfo, ok bool) {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	if s := tb.groups[id]; s != nil {
		return s.info(), true
	}
	return ShareGroupInfo{}, false
}

// PartitionOf returns the partition of a topic with the given index, or nil.
func (tb *table) PartitionOf(id kernel.TopicID, index int32) *Partition {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	if t := tb.topics[id]; t != nil {
		return t.part(index)
	}
	return nil
}

// PartitionsOf returns a copy of a topic's partition list, in index order.
func (tb *table) PartitionsOf(t *Topic) []*Partition {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	return slices.Clone(t.parts)
}

// trackCompaction keeps table.compacted current. The caller holds the table's lock.
func (tb *table) trackCompaction(p *Partition) {
	if p.retention.Compaction.Enabled {
		tb.compacted[p.ID] = CompactedPartition{p, p.retention.Compaction}
	} else {
		delete(tb.compacted, p.ID)
	}
}

// CompactedPartition is a partition with a copy of its compaction settings.
type CompactedPartition struct {
	Partition *Partition
	Settings  kernel.Compaction
}

// CompactedFrom returns the partitions that have log compaction enabled, ordered by ID, starting
// at first and wrapping around.
func (tb *table) CompactedFrom(first PartitionID) []CompactedPartition {
	tb.mu.RLock()
	list := slices.Collect(maps.Values(tb.compacted))
	tb.mu.RUnlock()
	slices.SortFunc(list, func(a, b CompactedPartition) int { return cmp.Compare(a.Partition.ID-first, b.Partition.ID-first) })
	return list
}

// searchGroup returns the position of a share group in t.groups.
func (t *Topic) searchGroup(id ShareGroupID) (int, bool) {
	return slices.BinarySearchFunc(t.groups, id, func(g *ShareGroup, id ShareGroupID) int { return cmp.Compare(g.ID, id) })
}
