package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// namesInfo says how each protocol reaches a queue or topic.
type namesInfo struct {
	Names namesByProtocol `json:"names"`
	// ReceivesMQTT reports whether publishes to Names.MQTT are stored in it.
	ReceivesMQTT bool `json:"receives_mqtt"`
}

// namesByProtocol holds the names of a queue or topic. A protocol that cannot reach it has none.
type namesByProtocol struct {
	AMQP         string `json:"amqp,omitempty"`
	MQTT         string `json:"mqtt,omitempty"`              // the topic or filter
	Subscription string `json:"mqtt_subscription,omitempty"` // the filter that consumes the queue
	Kafka        string `json:"kafka,omitempty"`
}

// describeNames returns the names of a topic.
func describeNames(t *kernel.Topic) (info namesInfo) {
	if t.Kind != kernel.Plain {
		return namesInfo{Names: namesByProtocol{MQTT: t.Name}, ReceivesMQTT: true}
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

// describeQueueNames returns the names of a share group of a topic, which is listed as name.
func describeQueueNames(t *kernel.Topic, addr kernel.ShareGroupAddress, name string) namesInfo {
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

// receiveMQTT is PUT /api/topics/{vhost}/{name}/receive-mqtt.
func receiveMQTT(c *call) error {
	err := c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.ReceiveMQTT(c.args[1]) })
	if err != nil {
		return err
	}
	return c.noContent()
}
