package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// DescribeProducers, version 0 (KIP-664). Any node answers for any partition.

func (c *conn) handleDescribeProducers(req *kmsg.DescribeProducersRequest, resp *kmsg.DescribeProducersResponse) {
	ctx, cancel := context.WithTimeout(c.drain, leaderWaitTimeout)
	defer cancel()

	for _, qt := range req.Topics {
		rt := kmsg.DescribeProducersResponseTopic{Topic: qt.Topic}
		t, code := c.topicFor(kernel.OpRead, false, kernel.TopicID{}, qt.Topic)
		for _, index := range qt.Partitions {
			rp := kmsg.DescribeProducersResponseTopicPartition{Partition: index, ErrorCode: code}
			if code == 0 {
				c.describeProducers(ctx, t, &rp)
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
}

func (c *conn) describeProducers(ctx context.Context, t *kernel.Topic, rp *kmsg.DescribeProducersResponseTopicPartition) {
	producers, err := c.client.transactions.Producers(ctx, t.ID, rp.Partition)
	rp.ErrorCode, rp.ErrorMessage = topicCode(err), message(err)
	for _, p := range producers {
		rp.ActiveProducers = append(rp.ActiveProducers, kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
			ProducerID:            p.Id,
			ProducerEpoch:         p.Epoch,
			LastSequence:          p.LastSequence,
			LastTimestamp:         p.LastTimestamp,
			CoordinatorEpoch:      p.CoordinatorEpoch,
			CurrentTxnStartOffset: p.TransactionOffset,
		})
	}
}
