package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// ConsumerGroupDescribe, versions 0-1 (KIP-848).
//
// v1: whether a member uses the classic protocol (KIP-1099)
//
// A classic group gets GROUP_ID_NOT_FOUND, after which clients send DescribeGroups. As in Kafka,
// the user needs any permission on each topic that is assigned.

func (c *conn) handleConsumerGroupDescribe(req *kmsg.ConsumerGroupDescribeRequest, resp *kmsg.ConsumerGroupDescribeResponse) {
	for _, name := range req.Groups {
		out := kmsg.NewConsumerGroupDescribeResponseGroup()
		out.Group = name
		_, out.ErrorCode = c.coordinateGroup(kernel.OpDescribe, name)
		if out.ErrorCode == 0 {
			c.describeConsumers(&out)
		}
		if out.ErrorCode == 0 && req.IncludeAuthorizedOperations {
			out.AuthorizedOperations = c.operations(kernel.ResourceGroup, name)
		}
		resp.Groups = append(resp.Groups, out)
	}
}

func (c *conn) describeConsumers(out *kmsg.ConsumerGroupDescribeResponseGroup) {
	d, ok := c.srv.groups.DescribeConsumers(c.groupKey(out.Group))
	if !ok {
		out.ErrorCode, out.ErrorMessage = kerr.GroupIDNotFound.Code, new("the group does not exist, or is a classic group")
		return
	}

	hidden := func(t coordinator.TopicPartitions) bool {
		name, ok := kafkaname.ToTopic(t.Name)
		return ok && !c.mayDescribe(name)
	}
	for _, m := range d.Members {
		if slices.ContainsFunc(m.Assignment, hidden) || slices.ContainsFunc(m.Target, hidden) {
			out.ErrorCode, out.ErrorMessage = kerr.TopicAuthorizationFailed.Code, new(
				"the group reads a topic on which the user has no permission")
			return
		}
	}

	out.State = d.State.String()
	out.Epoch, out.AssignmentEpoch = d.Epoch, d.Epoch
	out.AssignorName = d.Assignor

	for _, m := range d.Members {
		rm := kmsg.NewConsumerGroupDescribeResponseGroupMember()
		rm.MemberID = m.ID
		rm.InstanceID = optional(m.Instance)
		rm.RackID = optional(m.Rack)
		rm.MemberEpoch = m.Epoch
		rm.ClientID, rm.ClientHost = m.ClientID, m.ClientHost
		rm.SubscribedTopics = m.Subscription.Names
		rm.SubscribedTopicRegex = optional(m.Subscription.Regex)
		rm.Assignment, rm.TargetAssignment = describedAssignment(m.Assignment), describedAssignment(m.Target)
		rm.MemberType = 1
		if m.Classic {
			rm.MemberType = 0
		}
		out.Members = append(out.Members, rm)
	}
}

func describedAssignment(topics []coordinator.TopicPartitions) (a kmsg.Assignment) {
	for _, t := range topics {
		a.TopicPartitions = append(a.TopicPartitions, kmsg.AssignmentTopicPartition{
			TopicID:    t.ID,
			Topic:      t.Name,
			Partitions: t.Partitions,
		})
	}
	return a
}
