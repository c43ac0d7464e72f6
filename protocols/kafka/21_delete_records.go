package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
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
	type deletion struct {
		topic  kernel.TopicID
		offset int64
		out    *kmsg.DeleteRecordsResponseTopicPartition
	}

	var deletions []deletion
	for _, qt := range req.Topics {
		rt := kmsg.NewDeleteRecordsResponseTopic()
		rt.Topic = qt.Topic
		rt.Partitions = make([]kmsg.DeleteRecordsResponseTopicPartition, len(qt.Partitions))
		t, code := c.topicFor(kernel.OpDelete, false, kernel.TopicID{}, qt.Topic)
		for i, qp := range qt.Partitions {
			rp := &rt.Partitions[i]
			rp.Partition = qp.Partition
			rp.LowWatermark = -1
			switch {
			case code != 0:
				rp.ErrorCode = code
			case qp.Offset < -1:
				rp.ErrorCode = kerr.OffsetOutOfRange.Code
			default:
				deletions = append(deletions, deletion{t.ID, qp.Offset, rp})
			}
		}
		resp.Topics = append(resp.Topics, rt)
	}

	key := func(d *deletion) datagroup.Partition {
		return datagroup.Partition{Topic: d.topic, Index: d.out.Partition}
	}
	errs := mapItems(deletions, key, func(d *deletion) error {
		start, err := c.client.admin.DeleteRecords(c.ctx, d.topic, d.out.Partition, d.offset)
		if err == nil {
			d.out.LowWatermark = start
		}
		return err
	})
	for i, err := range errs {
		deletions[i].out.ErrorCode = topicCode(err)
	}
}
