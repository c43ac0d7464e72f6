package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// topic looks up a visible topic by its Kafka name, if the user may describe it, or returns an error code.
func (c *conn) topic(k string) (t *kernel.Topic, code int16) {
	return c.topicFor(kernel.OpDescribe, false, kernel.TopicID{}, k)
}

// topicByID looks up a visible topic by its ID, if the user may describe it, or returns an error code.
func (c *conn) topicByID(id kernel.TopicID) (t *kernel.Topic, code int16) {
	return c.topicFor(kernel.OpDescribe, true, id, "")
}

// topicByIDOrName looks up a topic by ID if useID is set, and by name otherwise.
func (c *conn) topicByIDOrName(useID bool, id kernel.TopicID, k string) (t *kernel.Topic, code int16) {
	return c.topicFor(kernel.OpDescribe, useID, id, k)
}

// topicFor looks up a visible topic on which the user may perform op, or returns an error code. It looks by ID if useID
// is set, and by the Kafka name k otherwise.
func (c *conn) topicFor(op kernel.Operation, useID bool, id kernel.TopicID, k string) (t *kernel.Topic, code int16) {
	return c.findTopic(useID, id, k, func(name string) int16 { return c.authorize(op, topology.KindTopic, name) })
}

// findTopic looks up a visible topic by ID or by the Kafka name k, and calls authorize with the topic's name. A lookup
// by name is authorized first, so that the error code does not reveal whether the topic exists.
func (c *conn) findTopic(
	useID bool,
	id kernel.TopicID,
	k string,
	authorize func(name string) int16,
) (t *kernel.Topic, code int16) {
	if useID {
		if err := c.awaitLease(); err != nil {
			return nil, topicCode(err)
		}
	}
	return c.lookUpTopic(useID, id, k, authorize)
}

// lookUpTopic is findTopic for a caller that has awaited the lease.
func (c *conn) lookUpTopic(
	useID bool,
	id kernel.TopicID,
	k string,
	authorize func(name string) int16,
) (t *kernel.Topic, code int16) {
	if useID {
		t, ok := c.client.topics.TopicByID(id)
		if !ok || !isVisible(t) {
			return nil, kerr.UnknownTopicID.Code
		}
		if code := authorize(t.Name); code != 0 {
			return nil, code
		}
		return t, 0
	}

	name, ok := kafkaname.ToTopic(k)
	if !ok {
		return nil, kerr.InvalidTopicException.Code
	}
	if code := authorize(name); code != 0 {
		return nil, code
	}
	if t, ok = c.client.topics.Topic(name); !ok || !isVisible(t) {
		return nil, kerr.UnknownTopicOrPartition.Code
	}
	return t, 0
}

func isVisible(t *kernel.Topic) bool {
	_, ok := visible(t)
	return ok
}

// createTopic auto-creates a topic with the default settings for Kafka topics.
func (c *conn) createTopic(k string) (*kernel.Topic, int16) {
	name, ok := kafkaname.ToTopic(k)
	if !ok {
		return nil, kerr.InvalidTopicException.Code
	}
	t, err := c.client.topics.AutoCreateTopic(c.ctx, name)
	c.recordRefusedDeclaration(err)
	return t, topicCode(err)
}
