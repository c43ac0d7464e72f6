package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

// TxnOffsetCommit, versions 0-5.
//
// v2: leader epoch, stored
// v3: flexible; member ID and generation, which fence a former owner of the partitions (KIP-447)
// v4: more error codes (KIP-890)
// v5: adds its group to the transaction (KIP-890)
//
// The offsets are stored with the transaction. The write that commits the transaction also makes them the group's
// committed offsets.

func (c *conn) handleTxnOffsetCommit(req *kmsg.TxnOffsetCommitRequest, resp *kmsg.TxnOffsetCommitResponse) {
	refused := c.authorizeGroupInTransaction(req.TransactionalID, req.Group)
	var offsets []consumergroup.Offset
	var stored []*int16 // error code fields of the partitions in offsets
	resp.Topics = make([]kmsg.TxnOffsetCommitResponseTopic, len(req.Topics))

	for i, qt := range req.Topics {
		rt := &resp.Topics[i]
		rt.Topic = qt.Topic
		rt.Partitions = make([]kmsg.TxnOffsetCommitResponseTopicPartition, len(qt.Partitions))

		t, code := c.topicFor(kernel.OpRead, false, kernel.TopicID{}, qt.Topic)
		for j, qp := range qt.Partitions {
			rp := &rt.Partitions[j]
			rp.Partition = qp.Partition
			switch {
			case refused != 0:
				rp.ErrorCode = refused
			case code != 0:
				rp.ErrorCode = forCoordinator(code)
			case qp.Partition < 0 || qp.Partition >= t.Partitions:
				rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
			case len(value(qp.Metadata)) > consumergroup.MaxOffsetMetadata:
				rp.ErrorCode = kerr.OffsetMetadataTooLarge.Code
			default:
				offsets = append(offsets, consumergroup.Offset{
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

	if len(offsets) == 0 {
		return
	}
	code := c.commitInTransaction(req, offsets)
	c.recordRefusedCommit(req.Group, offsets, code)
	for _, p := range stored {
		*p = code
	}
}

func (c *conn) commitInTransaction(req *kmsg.TxnOffsetCommitRequest, offsets []consumergroup.Offset) int16 {
	if code := c.checkCoordinator(req.Group); code != 0 {
		return code
	}

	var refused int16
	commit := broker.OffsetCommit{
		Group:   req.Group,
		Offsets: offsets,
		Verify:  req.Version < 5,
		IsMember: func() error {
			refused = c.checkTransactionalMember(req, offsets)
			return kerr.ErrorForCode(refused)
		},
	}
	code := transactionCode(c.callCoordinator(func(ctx context.Context) error {
		return c.client.transactions.CommitInTransaction(ctx, req.TransactionalID, transaction.Producer{
			ID:    req.ProducerID,
			Epoch: req.ProducerEpoch,
		}, commit)
	}), false)

	switch {
	case refused != 0:
		return refused
	case code == kerr.ConcurrentTransactions.Code: // older clients do not retry this code for this request
		return kerr.CoordinatorLoadInProgress.Code
	}
	return code
}

// checkTransactionalMember returns 0 if the consumer that a request names may commit the offsets, or if
// it names none.
func (c *conn) checkTransactionalMember(req *kmsg.TxnOffsetCommitRequest, offsets []consumergroup.Offset) int16 {
	if req.Version < 3 || (req.Generation < 0 && req.MemberID == "" && req.InstanceID == nil) {
		return 0
	}
	if code := c.checkCoordinator(req.Group); code != 0 { // the term may have changed
		return code
	}

	key := c.groupKey(req.Group)
	code := int16(c.srv.groups.Commit(key, req.MemberID, value(req.InstanceID), req.Generation, partitionsOfOffsets(offsets)...))
	switch code {
	case kerr.RebalanceInProgress.Code: // the generation is current, which is all that Kafka checks
		return 0
	case kerr.StaleMemberEpoch.Code:
		return kerr.IllegalGeneration.Code
	default:
		return code
	}
}
