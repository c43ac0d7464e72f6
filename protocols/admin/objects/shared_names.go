package objects

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// describeNames returns the names by which each protocol reaches a topic.
func describeNames(t *kernel.Topic) (info api.SharedNames) {
	if t.Kind != kernel.Plain {
		return api.SharedNames{Names: api.NamesByProtocol{MQTT: t.Name}, ReceivesMQTT: true}
	}

	info.Names.AMQP = t.Name
	if t.HasMQTTName() {
		info.Names.MQTT = t.Name
		info.ReceivesMQTT = !t.Isolated
	}
	if t.HasMQTTName() && t.Queue != nil {
		info.Names.Subscription = "$queue/" + t.Name
	}
	if name, ok := kafkaname.FromTopic(t.Name); ok && topology.IsLog(t) {
		info.Names.Kafka = name
	}
	return info
}

// describeQueueNames returns the names by which each protocol reaches a share group of t. name is the group's name in
// listings.
func describeQueueNames(t *kernel.Topic, addr kernel.ShareGroupAddress, name string) api.SharedNames {
	info := describeNames(t)
	info.Names.AMQP = name
	switch {
	case !addr.IsOwn():
		info.Names.Subscription = name
	case t.HasMQTTName():
		info.Names.Subscription = "$queue/" + t.Name
	}
	return info
}

func receiveMQTT(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.ReceiveMQTT(req.Name) })
	return api.NoContent{}, err
}
