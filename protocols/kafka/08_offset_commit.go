package kafka

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// OffsetCommit, versions 0-10.
//
// v0: no generation; the client is not a group member
// v1: timestamp; v2-4: retention time; both are ignored because offsets do not expire
// v6: leader epoch, stored
// v7: static members (KIP-345)
// v9: the generation is the member epoch in a group that uses the consumer protocol (KIP-848)
// v10: topics by ID
//
// The response is sent after the offsets are persisted.

func (c *conn) handleOffsetCommit(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	generation := req.Generation
	if req.Version < 1 {
		generation = -1
	}
	// The coordinator epoch is read before the membership check. If the coordinator changes after the check, the commit
	// carries the old epoch and is fenced.
	epoch, refused := c.coordinateGroup(kernel.OpRead, req.Group)
	var notMember int16
	if refused == 0 {
		notMember = c.checkCommitter(req, generation)
	}

	var commits, notCommitted []consumergroup.Offset
	var stored []*int16 // error code fields of the partitions in commits
	resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(req.Topics))

	for i := range req.Topics {
		qt, rt := &req.Topics[i], &resp.Topics[i]
		rt.Default()
		rt.Topic, rt.TopicID = qt.Topic, qt.TopicID
		rt.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(qt.Partitions))

		t, code := c.topicFor(kernel.OpRead, req.Version >= 10, qt.TopicID, qt.Topic)
		for j := range qt.Partitions {
			qp, rp := &qt.Partitions[j], &rt.Partitions[j]
			rp.Default()
			rp.Partition = qp.Partition

			switch {
			case refused != 0:
				rp.ErrorCode = refused
			case code != 0:
				rp.ErrorCode = code
			case qp.Partition < 0 || qp.Partition >= t.Partitions:
				rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
			case notMember != 0:
				rp.ErrorCode = notMember
				notCommitted = append(notCommitted, consumergroup.Offset{Topic: t.ID, Partition: qp.Partition, Offset: qp.Offset})
			case len(value(qp.Metadata)) > consumergroup.MaxOffsetMetadata:
				rp.ErrorCode = kerr.OffsetMetadataTooLarge.Code
			default:
				commits = append(commits, consumergroup.Offset{
					Topic:       t.ID,
					Partition:   qp.Partition,
					Offset:      qp.Offset,
					LeaderEpoch: qp.LeaderEpoch,
					Metadata:    value(qp.Metadata),
				})
				stored = append(stored, &rp.ErrorCode)
			}
		}
	}

	c.recordRefusedCommit(req.Group, notCommitted, notMember)
	if len(commits) == 0 {
		return
	}
	err := c.client.offsets.CommitOffsets(epoch, req.Group, commits)
	c.recordRefusedCommit(req.Group, commits, commitCode(err))
	full, _ := errors.AsType[*consumergroup.FullError](err)
	for i, p := range stored {
		if full == nil || full.New[i] {
			*p = commitCode(err)
		}
	}
}

// checkCommitter returns 0 if the member that a request names may commit offsets.
func (c *conn) checkCommitter(req *kmsg.OffsetCommitRequest, generation int32) int16 {
	key := c.groupKey(req.Group)
	code := int16(c.srv.groups.Commit(key, req.MemberID, value(req.InstanceID), generation))
	if code != kerr.IllegalGeneration.Code {
		return code
	}
	switch d, missing := c.describeGroup(req.Group); {
	case missing == 0 && d.State == coordinator.Empty:
		return kerr.UnknownMemberID.Code
	case missing == kerr.GroupIDNotFound.Code && req.Version >= 9:
		return missing
	}
	return code
}

// commitCode returns the error code for a write that carries the coordinator epoch. A fenced write gets
// NOT_COORDINATOR, and other errors are mapped by groupCode.
func commitCode(err error) int16 {
	if err != nil && kernel.CodeOf(err) == kernel.CodeFenced {
		return kerr.NotCoordinator.Code
	}
	return groupCode(err)
}
