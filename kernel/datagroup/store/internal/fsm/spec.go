package fsm

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
)

// IDs of partitions and share groups within a data group.
type (
	PartitionID  = entry.PartitionID
	ShareGroupID = entry.ShareGroupID
)

// MaxName is the longest tenant, group or topic name in bytes. Callers check it before they
// propose a command.
const MaxName = 1 << 16

// PartitionSpec asks for one partition of a topic.
type PartitionSpec struct {
	Index     int32
	Retention kernel.Retention
}

// ShareGroupSpec asks for a share group: a window on each partition of a topic.
type ShareGroupSpec struct {
	Address kernel.ShareGroupAddress
	Topic   kernel.TopicID
	// Owner groups prevent deletion of records that they have not settled.
	Owner bool
	// FromStart begins at the first readable record instead of at the end.
	FromStart bool
	// Start overrides FromStart unless its Kind is 0. It does not affect an existing
	// group.
	Start kernel.Position
	// Limits bound the group's backlog. Nil means no limits.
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

// ShareGroupInfo names a share group in listings.
type ShareGroupInfo struct {
	ID             ShareGroupID
	Revision       uint64 // as given at its creation
	LimitsRevision uint64 // as given with its latest limits
	Marks          Mark
	LastConsumer   uint64             // as last set; the caller defines its meaning
	Holders        []kernel.ProcessID // the processes whose consumers may hold records; read-only
	Spec           ShareGroupSpec
}

// Mark is a set of durable flags on a share group. The caller defines their meaning; the data
// group only stores them. A flag cannot be cleared.
type Mark uint8

// SessionUpdate lists changes of a session's packet IDs.
type SessionUpdate struct {
	// Sequence increases with each update of an epoch, so that a delayed repeat cannot free a
	// packet ID that the client has reused. An update with Sequence 0 is always applied.
	Sequence uint64
	Release  []uint16 // inbound IDs to free
	// Reserve takes outbound IDs that have no record. Complete ends outbound deliveries in
	// any state and rejects their unsettled records.
	Reserve, Complete []kernel.QoS2ID
}
