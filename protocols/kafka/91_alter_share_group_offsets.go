package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// AlterShareGroupOffsets, version 0 (KIP-932).
//
// The group must have no consumers of any protocol, and is created if missing. Offsets
// are clamped to the bounds of the log, and delivery counts are reset.

func (c *conn) handleAlterShareGroupOffsets(req *kmsg.AlterShareGroupOffsetsRequest, resp *kmsg.AlterShareGroupOffsetsResponse) {
	code := c.checkShareCoordinator(kernel.OpRead, req.GroupID)
	if code == 0 && c.shareGroupInUse(req.GroupID, c.shareTopics(req.GroupID)) {
		code = kerr.NonEmptyGroup.Code
	}
	resp.ErrorCode = code
	if code != 0 {
		return
	}

	config, err := c.client.configs.GroupConfig(req.GroupID)
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = groupCode(err), message(err)
		return
	}

	for i := range req.Topics {
		resp.Topics = append(resp.Topics, c.alterShareOffsets(req.GroupID, config, &req.Topics[i]))
	}
}

func (c *conn) alterShareOffsets(
	group string,
	config groupConfig,
	q *kmsg.AlterShareGroupOffsetsRequestTopic,
) kmsg.AlterShareGroupOffsetsResponseTopic {
	out := kmsg.NewAlterShareGroupOffsetsResponseTopic()
	out.Topic = q.Topic
	offsets := map[int32]int64{}
	t, err := c.shareTopic(kernel.OpRead, q.Topic)
	for _, qp := range q.Partitions {
		p := kmsg.NewAlterShareGroupOffsetsResponseTopicPartition()
		p.Partition = qp.Partition
		switch {
		case err != nil:
		case qp.Partition < 0 || qp.Partition >= t.Partitions:
			p.ErrorCode = kerr.UnknownTopicOrPartition.Code
		case qp.StartOffset < 0:
			p.ErrorCode, p.ErrorMessage = kerr.InvalidRequest.Code, optional("the start offset is negative")
		default:
			offsets[qp.Partition] = qp.StartOffset
		}
		out.Partitions = append(out.Partitions, p)
	}

	if err == nil {
		out.TopicID = t.ID
	}
	if len(offsets) > 0 {
		err = c.client.shares.SetShareGroupOffsets(config.spec(group, t.ID), offsets)
	}

	for i := range out.Partitions {
		if p := &out.Partitions[i]; err != nil && p.ErrorCode == 0 {
			p.ErrorCode, p.ErrorMessage = shareAdminCode(err), message(err)
		}
	}
	return out
}
