package kafka

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// AlterPartitionReassignments, versions 0-1 (KIP-455).
//
// v1: the client may forbid a change of the replication factor (KIP-860)
//
// A partition has the replicas of its data group, so no data moves. The request only sets the number of replicas that
// Metadata lists for the topic, at once and for all its partitions. An assignment is refused if it differs from the
// replicas that Metadata would list afterwards. The request needs the configure permission on the topic.

func (c *conn) handleAlterPartitionReassignments(
	req *kmsg.AlterPartitionAssignmentsRequest,
	resp *kmsg.AlterPartitionAssignmentsResponse,
) {
	mayChange := req.Version < 1 || req.AllowReplicationFactorChange
	resp.AllowReplicationFactorChange = mayChange
	for i := range req.Topics {
		resp.Topics = append(resp.Topics, c.reassign(&req.Topics[i], mayChange))
	}
}

// reassign handles the partitions of one topic.
func (c *conn) reassign(
	q *kmsg.AlterPartitionAssignmentsRequestTopic,
	mayChange bool,
) kmsg.AlterPartitionAssignmentsResponseTopic {
	out := kmsg.AlterPartitionAssignmentsResponseTopic{
		Topic:      q.Topic,
		Partitions: make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(q.Partitions)),
	}
	t, code := c.topicFor(kernel.OpAlterConfigs, false, kernel.TopicID{}, q.Topic)
	view := c.clusterView()
	nodes := view.nodeIDs()
	var accepted []*kmsg.AlterPartitionAssignmentsResponseTopicPartition
	factor, mixed := 0, false

	for i, qp := range q.Partitions {
		rp := &out.Partitions[i]
		rp.Partition = qp.Partition
		switch {
		case code != 0:
			rp.ErrorCode = forController(code)
		case qp.Partition < 0 || qp.Partition >= t.Partitions:
			rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
		case qp.Replicas == nil: // a cancellation
			rp.ErrorCode = kerr.NoReassignmentInProgress.Code
		case !assignable(qp.Replicas, nodes):
			rp.ErrorCode, rp.ErrorMessage = kerr.InvalidReplicaAssignment.Code, new(
				"partitions must be assigned to distinct, existing brokers")
		case !mayChange && len(qp.Replicas) != len(view.partition(t, qp.Partition).replicas):
			rp.ErrorCode, rp.ErrorMessage = kerr.InvalidReplicationFactor.Code, new(
				"the request does not allow changing the replication factor")
		case !sameAssignment(qp.Replicas, view.listed(t, qp.Partition, len(qp.Replicas))):
			text := fmt.Sprintf("the cluster places partitions by itself, so the only possible assignment of this size is %v; "+
				"see `trivium cluster rebalance`",
				view.listed(t, qp.Partition, len(qp.Replicas)))
			rp.ErrorCode, rp.ErrorMessage = kerr.InvalidReplicaAssignment.Code, &text
		default:
			mixed = mixed || (factor != 0 && factor != len(qp.Replicas))
			factor = len(qp.Replicas)
			accepted = append(accepted, rp)
		}
	}

	var text *string
	switch {
	case mixed:
		code, text = kerr.InvalidReplicaAssignment.Code, new("all partitions of a topic must have the same number of replicas")
	case factor != 0 && factor != len(view.partition(t, 0).replicas):
		err := c.client.configs.AlterConfig(c.ctx, topology.KindTopic, t.Name, kernel.ConfigUpdate{
			Changes: []kernel.ConfigChange{setReplicationFactor(factor)},
		})
		code, text = controllerCode(err), message(err)
	}

	for _, rp := range accepted {
		rp.ErrorCode, rp.ErrorMessage = code, text
	}
	return out
}

// listed returns the replicas that Metadata lists for a partition with a replication factor.
func (v *clusterView) listed(t *kernel.Topic, index int32, factor int) []int32 {
	return v.placement(placementKey{t.LocationOf(index), factor}).replicas
}

// sameAssignment reports whether two lists of distinct brokers have the same members and the same
// preferred leader.
func sameAssignment(a, b []int32) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b))) && a[0] == b[0]
}

func setReplicationFactor(factor int) kernel.ConfigChange {
	return kernel.ConfigChange{Name: kernel.ReplicationFactor, Value: strconv.Itoa(factor)}
}

// factorIsNoConfig is the error message for a request that sets the replication factor as a topic config. Trivium
// stores it as a config, but Kafka does not have such a config.
const factorIsNoConfig = "replication.factor is not a topic config; set it with CreateTopics or AlterPartitionReassignments"
