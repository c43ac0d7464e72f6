package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// DeleteShareGroupOffsets, version 0 (KIP-932).
//
// It deletes the group from the given topics. The group must have no consumers of any
// protocol. A queue or an MQTT subscription gets POLICY_VIOLATION.

func (c *conn) handleDeleteShareGroupOffsets(
	req *kmsg.DeleteShareGroupOffsetsRequest,
	resp *kmsg.DeleteShareGroupOffsetsResponse,
) {
	resp.ErrorCode = c.checkShareCoordinator(kernel.OpDelete, req.GroupID)
	if resp.ErrorCode != 0 {
		return
	}

	switch topics := c.shareTopics(req.GroupID); {
	case c.shareGroupInUse(req.GroupID, topics):
		resp.ErrorCode = kerr.NonEmptyGroup.Code
		return
	case len(topics) == 0:
		resp.ErrorCode = kerr.GroupIDNotFound.Code
		return
	}

	for _, q := range req.Topics {
		out := kmsg.NewDeleteShareGroupOffsetsResponseTopic()
		out.Topic = q.Topic
		t, err := c.shareTopic(kernel.OpRead, q.Topic)
		if err == nil {
			out.TopicID = t.ID
			err = c.client.shares.DeleteShareGroup(req.GroupID, t.ID)
		}
		out.ErrorCode, out.ErrorMessage = shareAdminCode(err), message(err)
		resp.Topics = append(resp.Topics, out)
	}
}
