package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// topic looks up a visible topic by its Kafka name, or returns an error code.
// Authorization is checked before existence.
func (c *conn) topic(k string) (t *kernel.Topic, code int16) {
	name, ok := kafkaname.ToTopic(k)
	if !ok {
		return nil, kerr.InvalidTopicException.Code
	}
	if code := c.authorizeAny(topology.KindTopic, name); code != 0 {
		return nil, code
	}

	if t, ok = c.client.topics.Topic(name); ok {
		_, ok = visible(t)
	}
	if !ok {
		return nil, kerr.UnknownTopicOrPartition.Code
	}
	return t, 0
}

// topicByIDOrName looks up a topic by ID if useID is set, and by name otherwise.
func (c *conn) topicByIDOrName(useID bool, id kernel.TopicID, k string) (t *kernel.Topic, code int16) {
	if !useID {
		return c.topic(k)
	}
	return c.topicByID(id)
}

// topicFor is topicByIDOrName for an operation that needs the permission act.
// Authorization is checked before existence.
func (c *conn) topicFor(act kernel.Action, useID bool, id kernel.TopicID, k string) (t *kernel.Topic, code int16) {
	name, ok := kafkaname.ToTopic(k)
	if !useID && ok {
		if code := c.authorize(act, topology.KindTopic, name); code != 0 {
			return nil, code
		}
	}

	t, code = c.topicByIDOrName(useID, id, k)
	if code == 0 && useID {
		code = c.authorize(act, topology.KindTopic, t.Name)
	}
	if code != 0 {
		return nil, code
	}
	return t, 0
}

// topicByID looks up a visible topic on which the user has any permission.
func (c *conn) topicByID(id kernel.TopicID) (t *kernel.Topic, code int16) {
	if err := c.awaitLease(); err != nil {
		return nil, topicCode(err)
	}

	t, ok := c.client.topics.TopicByID(id)
	if ok {
		_, ok = visible(t)
	}
	if !ok {
		return nil, kerr.UnknownTopicID.Code
	}
	if code := c.authorizeAny(topology.KindTopic, t.Name); code != 0 {
		return nil, code
	}
	return t, 0
}

// createTopic auto-creates a topic with the default settings for Kafka topics.
func (c *conn) createTopic(k string) (*kernel.Topic, int16) {
	name, ok := kafkaname.ToTopic(k)
	if !ok {
		return nil, kerr.InvalidTopicException.Code
	}
	t, err := c.client.topics.AutoCreateTopic(c.ctx, name)
	return t, topicCode(err)
}
