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

// MaxName limits the strings in a command, in bytes: a dead-letter exchange or key may have this length, and a session
// name twice as much. It is not the limit that clients see, which is kernel.MaxName.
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
	// Owner is set if the group keeps the records that it has not settled from being deleted.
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
	Revision       uint64 // catalog revision at which the group was created
	LimitsRevision uint64 // catalog revision of its latest limits; at first, Revision
	Marks          Mark
	LastConsumer   uint64             // only stored here, for the exclusive consumers of package leader
	Holders        []kernel.ProcessID // the processes whose consumers may hold records; read-only
	Spec           ShareGroupSpec
}

// Mark is a set of durable flags on a share group. A flag cannot be cleared.
type Mark uint8

// The flags of a share group. MarkDeleted and MarkUnused close it; see closed.go.
const (
	MarkConsumed Mark = 1 << iota // an auto-delete queue has had a consumer
	MarkDeleted                   // a client's conditional deletion has succeeded
	MarkUnused                    // it is deleted because it is auto-delete, or has expired
)

// SessionUpdate lists changes to the QoS 2 packet IDs of an MQTT session.
type SessionUpdate struct {
	// Sequence increases with each update in a session epoch, so that a delayed repeat cannot free a
	// packet ID that the client has reused. An update with Sequence 0 is always applied.
	Sequence uint64
	Release  []uint16 // inbound IDs to free
	// Reserve lists outbound IDs to mark as in use without binding them to a record, as for a retained message.
	Reserve []kernel.QoS2ID
	// Complete lists outbound deliveries to end, in any state. Their unsettled records are rejected.
	Complete []kernel.QoS2ID
}
