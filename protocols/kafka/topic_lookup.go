package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// topic looks up a visible topic by its Kafka name, or returns an error code.
// Authorization is checked before existence. allowStale permits a cached result, which
// may be a topic that was just deleted.
func (c *conn) topic(k string, allowStale bool) (t *kernel.Topic, code int16) {
	name, ok := topicName(k)
	if !ok {
		return nil, kerr.InvalidTopicException.Code
	}
	if code := c.authorizeAny(broker.KindTopic, name); code != 0 {
		return nil, code
	}
	t, err := c.client.Topic(c.ctx, name, allowStale)
	if err == nil {
		if _, ok = visible(t); !ok {
			return nil, kerr.UnknownTopicOrPartition.Code
		}
	}
	return t, topicCode(err)
}

// topicByIDOrName looks up a topic by ID if useID is set, and by name otherwise. The
// result may be stale, so the caller's operation must fail by itself on a deleted
// topic.
func (c *conn) topicByIDOrName(useID bool, id kernel.TopicID, k string) (t *kernel.Topic, code int16) {
	if !useID {
		return c.topic(k, true)
	}
	return c.topicByID(id, true)
}

// topicFor is topicByIDOrName for an operation that needs the permission act.
// Authorization is checked before existence.
func (c *conn) topicFor(act kernel.Action, useID bool, id kernel.TopicID, k string) (t *kernel.Topic, code int16) {
	name, ok := topicName(k)
	if !useID && ok {
		if code := c.authorize(act, broker.KindTopic, name); code != 0 {
			return nil, code
		}
	}
	t, code = c.topicByIDOrName(useID, id, k)
	if code == 0 && useID {
		code = c.authorize(act, broker.KindTopic, t.Name)
	}
	if code != 0 {
		return nil, code
	}
	return t, 0
}

// topicByID looks up a visible topic on which the user has any permission.
func (c *conn) topicByID(id kernel.TopicID, allowStale bool) (t *kernel.Topic, code int16) {
	t, err := c.client.TopicByID(c.ctx, id, allowStale)
	ok := err == nil
	if ok {
		_, ok = visible(t)
	}
	switch {
	case err != nil && kernel.CodeOf(err) != kernel.CodeNotFound:
		return nil, topicCode(err)
	case !ok:
		return nil, kerr.UnknownTopicID.Code
	}
	if code := c.authorizeAny(broker.KindTopic, t.Name); code != 0 {
		return nil, code
	}
	return t, 0
}

// createTopic auto-creates a topic with the default settings for Kafka topics.
func (c *conn) createTopic(k string) (*kernel.Topic, int16) {
	name, ok := topicName(k)
	if !ok {
		return nil, kerr.InvalidTopicException.Code
	}
	t, err := c.client.AutoCreateTopic(c.ctx, name)
	return t, topicCode(err)
}
