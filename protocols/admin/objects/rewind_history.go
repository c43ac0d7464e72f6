package objects

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// oldestOfRewind returns the RFC 3339 time of the oldest stored message if a rewind is to an earlier time, and otherwise "".
// The rewind does not depend on it, so a failure only leaves it out.
func oldestOfRewind(c *request.Caller, req *api.RewindRequest, to kernel.Position) string {
	if to.Kind != kernel.AtTime {
		return ""
	}
	oldest, _ := oldestAfter(c, to.Value, rewindsShareGroup(c, req), rewoundTopics(c, req)...)
	return oldest
}

// rewoundTopics returns the topics in which a rewind moves its group.
func rewoundTopics(c *request.Caller, req *api.RewindRequest) (topics []*kernel.Topic) {
	if rewindsShareGroup(c, req) {
		if q, err := queue(c, req.VHost, req.Name); err == nil {
			topics = append(topics, q.Topic)
		}
		return topics
	}

	if req.Body.Topic != "" {
		if topic, ok := c.Status.Topic(req.VHost, kernel.Plain, req.Body.Topic); ok {
			topics = append(topics, topic.Topic)
		}
		return topics
	}

	groups, _ := kafkaGroupsOf(c, req.VHost, req.Name)
	for _, g := range groups {
		for _, topic := range g.topics {
			topics = append(topics, topic.Topic)
		}
	}
	return topics
}
