package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// DescribeGroups, versions 0-6.
//
// v3: authorized operations (KIP-430)
// v4: instance IDs (KIP-345)
// v6: GROUP_ID_NOT_FOUND for an unknown group; earlier versions report state Dead
//
// A group is Empty after its last member has left, or if it has only committed offsets. As in
// Kafka, a group that uses the consumer protocol is not found; ConsumerGroupDescribe describes it.

func (c *conn) handleDescribeGroups(req *kmsg.DescribeGroupsRequest, resp *kmsg.DescribeGroupsResponse) {
	for _, id := range req.Groups {
		out := kmsg.NewDescribeGroupsResponseGroup()
		out.Group = id
		name := kafkaname.ToGroup(id)
		_, out.ErrorCode = c.coordinateGroup(kernel.OpDescribe, name)
		if out.ErrorCode != 0 {
			resp.Groups = append(resp.Groups, out)
			continue
		}

		d, code := c.describeGroup(name)
		text := "the group does not exist"
		if d.Type == coordinator.ConsumerType {
			d = coordinator.Description{State: coordinator.Dead}
			code, text = kerr.GroupIDNotFound.Code, "the group is not a classic group"
		}

		switch {
		case code != kerr.GroupIDNotFound.Code:
			out.ErrorCode = code
		case req.Version >= 6:
			out.ErrorCode, out.ErrorMessage = code, &text
		}

		out.State, out.ProtocolType = d.State.String(), d.ProtocolType
		stable := d.State == coordinator.Stable // Kafka hides the protocol during a rebalance
		if stable {
			out.Protocol = d.Protocol
		}

		for _, m := range d.Members {
			rm := kmsg.NewDescribeGroupsResponseGroupMember()
			rm.MemberID = m.ID
			rm.InstanceID = optional(m.Instance)
			rm.ClientID = m.ClientID
			rm.ClientHost = m.ClientHost
			if stable {
				rm.ProtocolMetadata, rm.MemberAssignment = m.Metadata, m.Assignment
			}
			out.Members = append(out.Members, rm)
		}

		if req.IncludeAuthorizedOperations {
			out.AuthorizedOperations = c.operations(kernel.ResourceGroup, name)
		}
		resp.Groups = append(resp.Groups, out)
	}
}

// describeGroup describes a group for which coordinateGroup has succeeded. A
// missing group is Dead, with the code GROUP_ID_NOT_FOUND.
func (c *conn) describeGroup(name string) (d coordinator.Description, code int16) {
	d, ok := c.srv.groups.Describe(c.groupKey(name))
	if ok {
		return d, 0
	}
	switch offsets, err := c.committedOffsets(name); {
	case err != nil:
		return d, groupCode(err)
	case len(offsets) == 0 && !c.hasPendingOffsets(name):
		return d, kerr.GroupIDNotFound.Code
	}
	d.State = coordinator.Empty
	return d, 0
}
