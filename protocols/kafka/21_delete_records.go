package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// DeleteRecords, versions 0-2 (KIP-107).
//
// v2: flexible
//
// The request advances the log start offset; offset -1 stands for the high watermark. It
// gets POLICY_VIOLATION if the cleanup policy lacks "delete", as in Kafka, or if a queue or
// durable subscription has not acknowledged the records. The timeout is ignored: the
// response is sent after the new start is persisted.

func (c *conn) handleDeleteRecords(req *kmsg.DeleteRecordsRequest, resp *kmsg.DeleteRecordsResponse) {
	for _, qt := range req.Topics {
		rt := kmsg.NewDeleteRecordsResponseTopic()
		rt.Topic = qt.Topic
		t, code := c.topicFor(kernel.OpDelete, false, kernel.TopicID{}, qt.Topic)
		for _, qp := range qt.Partitions {
			rp := kmsg.NewDeleteRecordsResponseTopicPartition()
			rp.Partition = qp.Partition
			rp.LowWatermark = -1
			rp.ErrorCode = code
			if code == 0 && qp.Offset < -1 {
				rp.ErrorCode = kerr.OffsetOutOfRange.Code
			}

			if rp.ErrorCode == 0 {
				start, err := c.client.admin.DeleteRecords(c.ctx, t.ID, qp.Partition, qp.Offset)
				rp.ErrorCode = topicCode(err)
				if err == nil {
					rp.LowWatermark = start
				}
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
}
