package kafka

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// OffsetCommit, versions 0-10.
//
// v0: no generation; the client is not a group member
// v1: timestamp, ignored
// v2-4: retention time, which applies if it is longer than the broker's
// v6: leader epoch, stored
// v7: static members (KIP-345)
// v9: the generation is the member epoch in a group that uses the consumer protocol (KIP-848)
// v10: topics by ID
//
// The response is sent after the offsets are persisted. Pipelined requests share a write; see commitQueue.

// maxMergedOffsets is the number of offsets from which a write takes no further request.
const maxMergedOffsets = 4096

// offsetCommit is an OffsetCommit request that has no response yet.
type offsetCommit struct {
	req   *kmsg.OffsetCommitRequest
	reply *reply

	// These are set by check.
	resp     *kmsg.OffsetCommitResponse
	accepted []consumergroup.Offset
	codes    []*int16 // error code fields of the accepted offsets
}

func (c *conn) handleOffsetCommit(req *kmsg.OffsetCommitRequest, r *reply) {
	c.commits.add(c, &offsetCommit{req: req, reply: r})
}

// storeCommits checks and answers as many requests of a group as fit one write, and returns the rest. It runs beside
// the reader of c.
func storeCommits(c *conn, group string, commits []*offsetCommit) (rest []*offsetCommit) {
	// The coordinator epoch is read before the membership checks. If the coordinator changes after a check, the write
	// carries the old epoch and is fenced.
	epoch, refused := c.coordinateGroup(kernel.OpRead, group)

	merged := mergedOffsets{index: map[datagroup.Partition]int{}}
	taken := 0
	for ; taken < len(commits) && len(merged.list) < maxMergedOffsets; taken++ {
		commits[taken].check(c, refused)
		merged.add(commits[taken].accepted)
	}

	var err error
	if len(merged.list) > 0 {
		err = c.client.offsets.CommitOffsets(epoch, group, merged.list)
	}
	code := commitCode(err)
	c.recordRefusedCommit(group, merged.list, code)

	full, _ := errors.AsType[*consumergroup.FullError](err)
	for _, commit := range commits[:taken] {
		for i, o := range commit.accepted {
			if full == nil || full.New[merged.index[partitionOfOffset(o)]] {
				*commit.codes[i] = code
			}
		}
		commit.reply.send(commit.resp)
	}
	return commits[taken:]
}

// mergedOffsets holds the offset that was added last for each partition.
type mergedOffsets struct {
	list  []consumergroup.Offset
	index map[datagroup.Partition]int // in list
}

func (m *mergedOffsets) add(offsets []consumergroup.Offset) {
	for _, o := range offsets {
		p := partitionOfOffset(o)
		if i, ok := m.index[p]; ok {
			m.list[i] = o
			continue
		}
		m.index[p] = len(m.list)
		m.list = append(m.list, o)
	}
}

func partitionOfOffset(o consumergroup.Offset) datagroup.Partition {
	return datagroup.Partition{Topic: o.Topic, Index: o.Partition}
}

// check builds the response, and selects the offsets to store. refused is the error code of the whole group, or 0.
func (commit *offsetCommit) check(c *conn, refused int16) {
	req := commit.req
	resp := req.ResponseKind().(*kmsg.OffsetCommitResponse)
	commit.resp = resp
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
			default:
				commit.accepted = append(commit.accepted, consumergroup.Offset{
					Topic:           t.ID,
					Partition:       qp.Partition,
					Offset:          qp.Offset,
					LeaderEpoch:     qp.LeaderEpoch,
					Metadata:        value(qp.Metadata),
					RetentionMillis: max(req.RetentionTimeMillis, 0),
				})
				commit.codes = append(commit.codes, &rp.ErrorCode)
			}
		}
	}

	if refused != 0 {
		return
	}
	if notMember := c.checkCommitter(req, commit.accepted); notMember != 0 {
		c.recordRefusedCommit(kafkaname.ToGroup(req.Group), commit.accepted, notMember)
		commit.refuse(notMember, func(consumergroup.Offset) bool { return true })
	}
	commit.refuse(kerr.OffsetMetadataTooLarge.Code, func(o consumergroup.Offset) bool {
		return len(o.Metadata) > consumergroup.MaxOffsetMetadata
	})
}

// refuse removes the offsets for which matches returns true from those that will be stored, and sets code as their
// error in the response.
func (commit *offsetCommit) refuse(code int16, matches func(consumergroup.Offset) bool) {
	kept := 0
	for i, o := range commit.accepted {
		if matches(o) {
			*commit.codes[i] = code
			continue
		}
		commit.accepted[kept] = o
		commit.codes[kept] = commit.codes[i]
		kept++
	}

	commit.accepted = commit.accepted[:kept]
	commit.codes = commit.codes[:kept]
}

// partitionsOfOffsets returns the partition of each offset.
func partitionsOfOffsets(offsets []consumergroup.Offset) []coordinator.Partition {
	partitions := make([]coordinator.Partition, len(offsets))
	for i, o := range offsets {
		partitions[i] = coordinator.Partition{Topic: o.Topic, Index: o.Partition}
	}
	return partitions
}

// checkCommitter returns 0 if the member that a request names may commit the offsets.
func (c *conn) checkCommitter(req *kmsg.OffsetCommitRequest, offsets []consumergroup.Offset) int16 {
	generation := req.Generation
	if req.Version < 1 {
		generation = -1
	}

	group := kafkaname.ToGroup(req.Group)
	key := c.groupKey(group)
	code := int16(c.srv.groups.Commit(key, req.MemberID, value(req.InstanceID), generation, partitionsOfOffsets(offsets)...))
	if code != kerr.IllegalGeneration.Code {
		return code
	}
	switch d, missing := c.describeGroup(group); {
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
