package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// DeleteGroups, versions 0-2.
//
// Deleting a group deletes its committed offsets. A group with members is not deleted.
// A name that is not a consumer group is looked up as a share group.

func (c *conn) handleDeleteGroups(req *kmsg.DeleteGroupsRequest, resp *kmsg.DeleteGroupsResponse) {
	resp.Groups = mapItems(req.Groups, itself, func(name *string) kmsg.DeleteGroupsResponseGroup {
		out := kmsg.NewDeleteGroupsResponseGroup()
		out.Group, out.ErrorCode = *name, c.deleteGroup(kafkaname.ToGroup(*name))
		return out
	})
}

// deleteGroup deletes one group and returns the error code.
func (c *conn) deleteGroup(name string) int16 {
	epoch, code := c.coordinateGroup(kernel.OpDelete, name)
	if code != 0 {
		return code
	}
	if _, code := c.describeGroup(name); code == kerr.GroupIDNotFound.Code {
		return c.deleteShareGroup(name)
	} else if code != 0 {
		return code
	}
	if err := c.srv.groups.Delete(c.ctx, c.groupKey(name)); err != coordinator.OK {
		return int16(err)
	}
	return commitCode(c.client.offsets.DeleteOffsets(epoch, name))
}
