package placement

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
)

// PartitionID identifies a partition within a data group. IDs start at 1 and are never
// reused.
type PartitionID = entry.PartitionID

// GroupID identifies a share group within a data group.
type GroupID = entry.GroupID

// PartitionSpec asks for one partition of a topic.
type PartitionSpec struct {
	Index     int32
	Retention kernel.Retention
	// Ordered makes the private groups of one session deliver in publish order across all
	// ordered topics. It must be the same for all partitions of a topic.
	Ordered bool
}

// GroupSpec asks for a share group: a window on each partition of a topic.
type GroupSpec struct {
	Address kernel.GroupAddress
	Topic   kernel.TopicID
	// Owner groups prevent deletion of records that they have not settled.
	Owner bool
	// FromStart begins at the first readable record instead of at the end.
	FromStart bool
	// Start overrides FromStart unless its Kind is 0. It does not affect an existing
	// group.
	Start kernel.Position
	// Limits bound its backlog; nil is none. See Batch.Configure.
	Limits *kernel.Limits
}

// PartitionInfo names a partition in listings.
type PartitionInfo struct {
	ID        PartitionID
	Index     int32
	Retention kernel.Retention
}

// TopicInfo describes a topic's state in a data group.
type TopicInfo struct {
	ID         kernel.TopicID
	Revision   uint64 // catalog revision of the last command applied to it
	Partitions []PartitionInfo
}

// GroupInfo names a share group in listings.
type GroupInfo struct {
	ID             GroupID
	Revision       uint64 // as given at its creation
	LimitsRevision uint64 // as given with its latest limits
	Marks          Mark
	Spec           GroupSpec
}

// KV is one write to the replicated key-value state.
type KV = kvstate.KV
