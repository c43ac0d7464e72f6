package placement

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
)

// PartitionID numbers a partition inside one placement group. The group's
// machine gives it, counting from 1, and never gives it again.
type PartitionID = entry.PartitionID

// GroupID numbers a share group inside one placement group, likewise.
type GroupID = entry.GroupID

// PartitionSpec asks for one partition of a topic.
type PartitionSpec struct {
	Index     int32
	Retention kernel.Retention
}

// GroupSpec asks for a share group: a window on each partition of a topic.
type GroupSpec struct {
	Address kernel.GroupAddress
	Topic   kernel.TopicID
	// Owner groups hold back the deletion of what they have not settled.
	Owner bool
	// FromStart begins at the first readable record instead of at the end.
	FromStart bool
	// Start is where it begins in place of what FromStart says, unless its Kind is 0.
	// It says nothing of a group that is there.
	Start kernel.Position
	// AcquiredLimit archives a record that is returned after this many deliveries.
	// 0 is no limit; any other value overrides Limits.DeliveryLimit.
	AcquiredLimit int
	// MaxAcquired bounds the records of a partition held at the same time, 0 is
	// no bound.
	MaxAcquired int
	// Limits bound its backlog; nil is none. See Group.SetLimits.
	Limits *kernel.Limits
}

// PartitionInfo names a partition in listings.
type PartitionInfo struct {
	ID        PartitionID
	Index     int32
	Retention kernel.Retention
}

// TopicInfo is what a placement group holds of a topic.
type TopicInfo struct {
	ID         kernel.TopicID
	Revision   uint64 // catalog revision of the last command applied to it
	Partitions []PartitionInfo
}

// GroupInfo names a share group in listings.
type GroupInfo struct {
	ID       GroupID
	Revision uint64
	Spec     GroupSpec
}

// KV is one write to the replicated key-value state.
type KV = kvstate.KV
