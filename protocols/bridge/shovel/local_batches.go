package shovel

import (
	"context"
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// recordBatchBytes limits the records that a target puts into one Kafka batch, before compression.
const recordBatchBytes = 128 << 10

// batchTarget returns the topic in which the messages can be stored as Kafka batches. It returns nil if the messages
// must be published one by one: because one of them did not come from a Kafka producer, or because the topic has a
// length limit or records the identity of publishers.
func (t *localTarget) batchTarget(messages []*Message) *kernel.Topic {
	e := &t.spec.Target
	if e.Protocol != Kafka || slices.ContainsFunc(messages, func(m *Message) bool { return m.View.IsBrokerEncoded() }) {
		return nil
	}

	topic, g, err := t.s.queueFor(t.client, e.Topic)
	if err != nil || t.client.AllowReply(e.Topic) != nil || t.client.Tenant().Table().RecordsIdentity(topic.Name) {
		return nil
	}
	if _, limited := bounded(t.s.cfg.View, topic, g, t.spec.WaitForRoom); limited {
		return nil
	}
	return topic
}

// recordBatch is the messages of one Kafka batch.
type recordBatch struct {
	partition int32
	messages  []*Message
	bytes     int
}

// groupByPartition divides messages into batches, which keep their order in each of n partitions.
func groupByPartition(messages []*Message, n int32) (batches []*recordBatch) {
	open := map[int32]*recordBatch{}
	for _, m := range messages {
		partition := m.PartitionIn(n)
		b := open[partition]
		if b == nil || b.bytes+m.View.Size > recordBatchBytes || b.messages[0].Codec != m.Codec {
			b = &recordBatch{partition: partition}
			open[partition] = b
			batches = append(batches, b)
		}
		b.messages = append(b.messages, m)
		b.bytes += m.View.Size
	}
	return batches
}

// sendBatches is Send for a topic from batchTarget. The batches have the compression of the source.
func (t *localTarget) sendBatches(ctx context.Context, topic *kernel.Topic, messages []*Message) error {
	batches := groupByPartition(messages, topic.Partitions)
	firsts := make([]*Message, len(batches))
	for i, b := range batches {
		firsts[i] = b.messages[0]
	}

	err := t.confirms.Send(ctx, firsts, func(first *Message, token uint64) error {
		b := batches[token]
		t.builder.Reset()
		for _, m := range b.messages {
			t.builder.Append(new(m.View.Record()))
		}

		encoded, err := t.filter.Compress(t.builder.Bytes(), first.Codec)
		if err != nil {
			return err
		}
		if err := t.awaitQuota(quota.Publish{Messages: len(b.messages), Bytes: len(encoded)}); err != nil {
			return err
		}
		return t.publisher.ToPartition(topic, b.partition, encoded, token)
	})

	for _, b := range batches {
		outcome := b.messages[0].Err
		if len(b.messages) > 1 && isRefusal(outcome) { // the runner then sends them one by one
			outcome = errors.New(outcome.Error())
		}
		for _, m := range b.messages {
			m.Err = outcome
		}
	}
	RefuseTooLarge(t.s.cfg.View, t.client, messages)
	return err
}
