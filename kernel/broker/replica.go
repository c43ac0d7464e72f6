package broker

import (
	"errors"

	"github.com/trivium-mq/trivium/kernel"
)

// The methods in this file read this node's replica and work on any node. They check no
// permissions, and on a follower their results may lag the leader.

// PartitionUsage returns a partition's log start offset and its size in bytes. ok is
// false if the replica does not have the partition.
func (n *Supervisor) PartitionUsage(id kernel.TopicID, index int32) (start, bytes int64, ok bool) {
	return n.Store.PartitionUsage(id, index)
}

// HasOffsets reports whether a consumer group has committed offsets. It returns true if
// the store cannot be read.
func (n *Supervisor) HasOffsets(tenant, group string) bool {
	found := errors.New("found") // stops the iteration
	return n.Store.Iterate(offsetKey(tenant, group), func(_, _ []byte) error { return found }) != nil
}
