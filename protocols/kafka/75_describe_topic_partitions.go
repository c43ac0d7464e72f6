package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// DescribeTopicPartitions, version 0 (KIP-966).
//
// The request returns topic metadata in pages: topics are sorted by name, and a response that reaches the partition
// limit carries a cursor for the next request. An empty topic list means all topics. Missing topics are not created.
// Raft has no eligible leader replicas.

// maxDescribedPartitions is Kafka's max.request.partition.size.limit.
const maxDescribedPartitions = 2000

func (c *conn) handleDescribeTopicPartitions(
	req *kmsg.DescribeTopicPartitionsRequest,
	resp *kmsg.DescribeTopicPartitionsResponse,
) {
	var cursor kmsg.DescribeTopicPartitionsRequestCursor
	if req.Cursor != nil {
		cursor = *req.Cursor
	}
	topics := c.topicsFromCursor(req, cursor)
	view := c.clusterView()
	left := min(max(req.ResponsePartitionLimit, 1), maxDescribedPartitions)

	for _, found := range topics {
		if left == 0 {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: *found.name}
			return
		}

		out := kmsg.NewDescribeTopicPartitionsResponseTopic()
		out.Topic = found.name
		out.TopicID = found.id
		out.ErrorCode = metadataCode(found.code)
		if found.hasOperations() {
			out.AuthorizedOperations = c.topicOperations(*found.name)
		}
		if found.topic == nil {
			resp.Topics = append(resp.Topics, out)
			continue
		}

		index := int32(0)
		if *found.name == cursor.Topic {
			index = cursor.Partition
		}
		for ; index < found.topic.Partitions && left > 0; index, left = index+1, left-1 {
			p, g := kmsg.NewDescribeTopicPartitionsResponseTopicPartition(), view.partition(found.topic, index)
			p.Partition = index
			p.ErrorCode = g.code
			p.LeaderID = g.leader
			p.LeaderEpoch = g.epoch
			p.Replicas = g.replicas
			p.ISR = g.isr
			p.OfflineReplicas = g.offline
			p.EligibleLeaderReplicas, p.LastKnownELR = []int32{}, []int32{} // Java fails on null
			out.Partitions = append(out.Partitions, p)
		}

		resp.Topics = append(resp.Topics, out)
		if index < found.topic.Partitions {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: *found.name, Partition: index}
			return
		}
	}
}

// topicsFromCursor looks up the requested topics from the cursor on, sorted by name. An
// invalid cursor fails all of them.
func (c *conn) topicsFromCursor(
	req *kmsg.DescribeTopicPartitionsRequest,
	cursor kmsg.DescribeTopicPartitionsRequestCursor,
) (list []foundTopic) {
	if len(req.Topics) == 0 {
		if cursor.Partition < 0 {
			return []foundTopic{{name: &cursor.Topic, code: kerr.InvalidRequest.Code}}
		}
		list = slices.DeleteFunc(c.allTopics(), func(t foundTopic) bool { return *t.name < cursor.Topic })
		slices.SortFunc(list, func(a, b foundTopic) int { return cmp.Compare(*a.name, *b.name) }) // escaping changes the order
		return list
	}

	names := make([]string, len(req.Topics))
	for i := range req.Topics {
		names[i] = req.Topics[i].Topic
	}

	slices.Sort(names)
	invalid := req.Cursor != nil && (cursor.Partition < 0 || !slices.Contains(names, cursor.Topic))
	for _, name := range slices.Compact(names) {
		switch {
		case invalid:
			list = append(list, foundTopic{name: &name, code: kerr.InvalidRequest.Code})
		case name >= cursor.Topic:
			list = append(list, c.findByName(name, false))
		}
	}
	return list
}
