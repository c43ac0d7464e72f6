package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// DeleteTopics, versions 0-6.
//
// v5: error message
// v6: topics by name or ID (KIP-516)
//
// The response is sent after the deletion is persisted. POLICY_VIOLATION is returned
// for a topic that a durable subscription or share group reads, and for a queue with
// consumers or messages.

func (c *conn) handleDeleteTopics(req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	topics := req.Topics
	if req.Version < 6 {
		topics = make([]kmsg.DeleteTopicsRequestTopic, len(req.TopicNames))
		for i := range req.TopicNames {
			topics[i].Topic = &req.TopicNames[i]
		}
	}

	key := func(q *kmsg.DeleteTopicsRequestTopic) topicKey { return topicKey{value(q.Topic), q.TopicID} }
	resp.Topics = mapItems(topics, key, func(q *kmsg.DeleteTopicsRequestTopic) kmsg.DeleteTopicsResponseTopic {
		out := kmsg.NewDeleteTopicsResponseTopic()
		out.Topic, out.TopicID = q.Topic, q.TopicID
		if value(q.Topic) != "" && byID(q.Topic, q.TopicID) {
			out.ErrorCode, out.ErrorMessage = kerr.InvalidRequest.Code, new("a topic must be given by name or by ID, not both")
			return out
		}

		t, code := c.findTopic(byID(q.Topic, q.TopicID), q.TopicID, value(q.Topic), func(name string) int16 {
			// As in Kafka, a missing topic that the user may describe is reported as unknown, even without Delete
			// permission.
			if _, exists := c.client.topics.Topic(name); !exists && c.mayDescribe(name) {
				return topicCode(c.awaitLease())
			}
			return c.authorizeByCluster(kernel.OpDelete, topology.KindTopic, name)
		})
		if code == 0 {
			err := c.client.admin.DeleteTopic(c.ctx, t.Name)
			code, out.ErrorMessage = topicCode(err), message(err)
			out.TopicID = t.ID
			if name, ok := visible(t); ok {
				out.Topic = &name
			}
		}
		out.ErrorCode = forController(code)
		return out
	})
}
