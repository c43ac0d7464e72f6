package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// ShareGroupDescribe, version 1 (KIP-932).
//
// Only Kafka clients are listed as members. A group is also Stable if its only consumers
// use AMQP or MQTT; the HTTP API lists those.

func (c *conn) handleShareGroupDescribe(req *kmsg.ShareGroupDescribeRequest, resp *kmsg.ShareGroupDescribeResponse) {
	for _, name := range req.GroupIDs {
		out := kmsg.NewShareGroupDescribeResponseGroup()
		out.GroupID = name
		out.ErrorCode = c.describeShareGroup(&out)
		if out.ErrorCode == 0 && req.IncludeAuthorizedOperations {
			out.AuthorizedOperations = c.operations(kernel.ResourceGroup, name)
		}
		resp.Groups = append(resp.Groups, out)
	}
}

func (c *conn) describeShareGroup(out *kmsg.ShareGroupDescribeResponseGroup) (code int16) {
	if code := c.checkShareCoordinator(kernel.OpDescribe, out.GroupID); code != 0 {
		return code
	}

	topics := c.shareTopics(out.GroupID)
	epoch, members := c.srv.shareMembers.describe(c.groupKey(out.GroupID))
	if len(topics) == 0 && len(members) == 0 {
		out.ErrorMessage = optional("the share group does not exist")
		return kerr.GroupIDNotFound.Code
	}

	refused := func(k string) bool {
		_, err := c.shareTopic(kernel.OpDescribe, k)
		return kernel.CodeOf(err) == kernel.CodeAccessRefused
	}
	for _, m := range members {
		// A partial list would misrepresent the group, so one hidden topic refuses the whole description.
		if slices.ContainsFunc(m.topics, refused) {
			out.Members, out.ErrorMessage = nil, optional("the group subscribes to a topic that the user may not describe")
			return kerr.TopicAuthorizationFailed.Code
		}

		member := kmsg.NewShareGroupDescribeResponseGroupMember()
		member.MemberID = m.id
		member.RackID = m.rack
		member.MemberEpoch = m.epoch
		member.ClientID = m.clientID
		member.ClientHost = m.host
		member.SubscribedTopicNames = m.topics
		for _, a := range m.assignment {
			member.Assignment.TopicPartitions = append(member.Assignment.TopicPartitions,
				kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{
					TopicID:    a.id,
					Topic:      a.name,
					Partitions: a.indexes(),
				})
		}
		out.Members = append(out.Members, member)
	}

	out.GroupState = shareGroupState(c.shareGroupInUse(out.GroupID, topics))
	out.GroupEpoch = epoch
	out.AssignmentEpoch = epoch
	out.Assignor = "simple"
	return 0
}
