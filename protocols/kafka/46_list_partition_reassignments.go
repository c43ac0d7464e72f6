package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ListPartitionReassignments, version 0 (KIP-455).
//
// The list is always empty, because AlterPartitionReassignments completes before it responds. It
// reveals nothing, so it needs no permission.

func (c *conn) handleListPartitionReassignments(
	*kmsg.ListPartitionReassignmentsRequest,
	*kmsg.ListPartitionReassignmentsResponse,
) {
}
