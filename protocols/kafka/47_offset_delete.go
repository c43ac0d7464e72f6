package kafka

import (
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// OffsetDelete, version 0 (KIP-496).
//
// It needs Delete on the group and Read on each topic. Offsets of a topic that a
// member subscribes to are not deleted, nor are those of an active group whose protocol
// type is not "consumer".

func (c *conn) handleOffsetDelete(req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse) {
	epoch, code := c.coordinateGroup(kernel.OpDelete, req.Group)
	resp.ErrorCode = code
	if code != 0 {
		return
	}

	d, code := c.describeGroup(req.Group)
	switch {
	case code != 0:
		resp.ErrorCode = code
		return
	case len(d.Members) > 0 && d.ProtocolType != coordinator.ConsumerProtocolType:
		// Only the protocol type "consumer" tells which topics the members read, so no offset is known to be unused.
		resp.ErrorCode = kerr.NonEmptyGroup.Code
		return
	}

	subscribed := subscribedTopics(d.Members)
	// A group of the KIP-848 protocol has its subscriptions in the coordinator, and not in the members'
	// metadata.
	if g, ok := c.srv.groups.DescribeConsumers(c.groupKey(req.Group)); ok {
		subscribed = consumedTopics(g.Members)
	}
	var list []consumergroup.Offset
	for _, qt := range req.Topics {
		rt := kmsg.NewOffsetDeleteResponseTopic()
		rt.Topic = qt.Topic
		t, code := c.topicFor(kernel.OpRead, false, kernel.TopicID{}, qt.Topic)
		for _, qp := range qt.Partitions {
			rp := kmsg.NewOffsetDeleteResponseTopicPartition()
			rp.Partition = qp.Partition
			switch {
			case code != 0:
				rp.ErrorCode = code
			case qp.Partition < 0 || qp.Partition >= t.Partitions:
				rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
			case subscribed(qt.Topic):
				rp.ErrorCode = kerr.GroupSubscribedToTopic.Code
			default:
				list = append(list, consumergroup.Offset{Topic: t.ID, Partition: qp.Partition})
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}

	if len(list) == 0 {
		return
	}
	resp.ErrorCode = commitCode(c.client.offsets.DeletePartitionOffsets(epoch, req.Group, list))
	// On failure the partitions are removed from the response. Their error code of 0 would say that their offsets were
	// deleted.
	if resp.ErrorCode != 0 {
		resp.Topics = nil
	}
}

// consumedTopics returns a test for whether any member of a KIP-848 group subscribes to a topic.
func consumedTopics(members []coordinator.ConsumerMember) func(topic string) bool {
	topics := make(map[string]bool)
	for _, m := range members {
		for _, name := range m.Subscription.Names {
			topics[name] = true
		}
		for _, t := range m.Topics {
			topics[t.Name] = true
		}
	}
	return func(topic string) bool { return topics[topic] }
}

// subscribedTopics returns a test for whether any member subscribes to a topic. As in
// Kafka, a subscription that cannot be parsed covers all topics.
func subscribedTopics(members []coordinator.Member) func(topic string) bool {
	topics := make(map[string]bool)
	for _, m := range members {
		r := kbin.Reader{Src: m.Metadata}
		r.Int16() // every version starts with the topics
		for n := r.ArrayLen(); n > 0 && r.Ok(); n-- {
			topics[r.String()] = true
		}
		if !r.Ok() {
			return func(string) bool { return true }
		}
	}
	return func(topic string) bool { return topics[topic] }
}
