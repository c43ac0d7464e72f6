package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

// AddPartitionsToTxn, versions 0-3. Later versions are for Kafka's brokers.
//
// v2: PRODUCER_FENCED (KIP-588)
// v3: flexible
//
// If a partition is unknown or forbidden, none is added. As in Kafka, a request without partitions begins a transaction.

func (c *conn) handleAddPartitionsToTxn(req *kmsg.AddPartitionsToTxnRequest, resp *kmsg.AddPartitionsToTxnResponse) {
	refused := c.authorize(kernel.OpWrite, topology.KindTransaction, req.TransactionalID)
	var partitions []datagroup.Partition
	var added []*int16 // error code fields of partitions
	allValid := true
	resp.Topics = make([]kmsg.AddPartitionsToTxnResponseTopic, len(req.Topics))

	for i, qt := range req.Topics {
		rt := &resp.Topics[i]
		rt.Topic = qt.Topic
		rt.Partitions = make([]kmsg.AddPartitionsToTxnResponseTopicPartition, len(qt.Partitions))

		t, code := c.topicFor(kernel.OpWrite, false, kernel.TopicID{}, qt.Topic)
		for j, index := range qt.Partitions {
			rp := &rt.Partitions[j]
			rp.Partition = index
			switch {
			case refused != 0:
				rp.ErrorCode = refused
			case code != 0:
				rp.ErrorCode = forCoordinator(code)
			case index < 0 || index >= t.Partitions:
				rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
			default:
				partitions = append(partitions, datagroup.Partition{Topic: t.ID, Index: index})
				added = append(added, &rp.ErrorCode)
			}
			allValid = allValid && rp.ErrorCode == 0
		}
	}

	code := kerr.OperationNotAttempted.Code
	if allValid && refused == 0 {
		code = transactionCode(c.callCoordinator(func(ctx context.Context) error {
			_, err := c.client.transactions.AddToTransaction(ctx, req.TransactionalID, transaction.Producer{
				ID:    req.ProducerID,
				Epoch: req.ProducerEpoch,
			}, partitions, false)
			return err
		}), req.Version >= 2)
	}
	for _, p := range added {
		*p = code
	}
}

// forCoordinator converts the result of topicCode for a request to a coordinator, whose clients do
// not retry the errors of a partition leader.
func forCoordinator(code int16) int16 {
	if code == kerr.NotLeaderForPartition.Code {
		return kerr.CoordinatorNotAvailable.Code
	}
	return code
}
