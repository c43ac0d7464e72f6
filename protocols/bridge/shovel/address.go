package shovel

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/mqttstring"
)

// A routing key cannot express every MQTT topic: spBv1.0/a and spBv1/0/a both have the key spBv1.0.a. A shovel therefore
// carries the topic beside the key, and publishes under the topic when the message returns to amq.topic.

// address is where a message was published, as AMQP and MQTT consumers see it.
type address struct {
	exchange, key string
	name          string // MQTT topic name
	topic         string // the topic of the MQTT publish that key stands for, or ""
	ownKey        bool   // the record's key is not the address
}

func mqttAddress(topic string) address {
	return address{exchange: kernel.ExchangeTopic, key: kernel.KeyOfName(topic), name: topic, topic: topic}
}

func amqpAddress(exchange, key string) address {
	a := address{exchange: exchange, key: key, name: key}
	if exchange != kernel.ExchangeDefault {
		a.name = kernel.NameOfKey(key)
	}
	return a
}

// address returns where m was published, by the rules in the section Addresses of docs/reference/properties.md.
func (m *Message) address() (a address) {
	key, ownKey := reserved(m.View, kernel.HeaderRoute)
	if !ownKey {
		key = m.View.Key
	}

	exchange, isAMQP := reserved(m.View, kernel.HeaderExchange)
	switch {
	case isAMQP && !isForwardedPublish(m.View, exchange, key):
		a = amqpAddress(string(exchange), string(key))
		if topic, ok := reserved(m.View, kernel.HeaderMQTTTopic); ok && a.key == kernel.KeyOfName(string(topic)) {
			a.topic = string(topic)
		}
	case isAMQP || m.isMQTTPublish():
		a = mqttAddress(string(key))
	default:
		return address{key: m.Topic, name: m.Topic, ownKey: true}
	}
	a.ownKey = ownKey
	return a
}

// isForwardedPublish is kernel.IsForwardedPublish for a record with an exchange and a routing key.
func isForwardedPublish(v *kernel.View, exchange, key []byte) bool {
	if string(exchange) != kernel.ExchangeTopic {
		return false
	}
	stated, _ := v.Header(kernel.HeaderStatedTopic)
	return kernel.IsForwardedPublish(kernel.ExchangeTopic, string(key), stated)
}

// isMQTTPublish reports whether m still has the address that an MQTT client gave it.
func (m *Message) isMQTTPublish() bool {
	_, hasExchange := reserved(m.View, kernel.HeaderExchange)
	_, hasQoS := reserved(m.View, kernel.HeaderQoS)
	return hasQoS && !hasExchange
}

// setDestination sets where the target of spec gets a message, or returns why it has no valid destination there.
func setDestination(m *Message, spec *Spec, from address) error {
	m.MQTTTopic = from.topic
	if spec.Source.Protocol == MQTT && from.exchange == kernel.ExchangeTopic { // it has matched the filter under that name
		m.MQTTTopic = cmp.Or(from.topic, from.name)
	}

	switch e := &spec.Target; {
	case e.Protocol == MQTT:
		m.Key = e.Prefix + cmp.Or(e.Topic, strings.TrimPrefix(cmp.Or(from.topic, from.name), spec.Source.Prefix))
		if m.Key == "" || kernel.HasWildcard(m.Key) || !mqttstring.Valid([]byte(m.Key)) {
			return fmt.Errorf("%.100q is not a valid MQTT topic name", m.Key)
		}
	case e.Protocol == Kafka || e.Queue != "":
		m.Key = cmp.Or(e.Queue, e.Topic)
	default:
		m.Exchange, m.Key = orElse(e.Exchange, from.exchange), orElse(e.Key, from.key)
		isLong := len(m.Key) > kernel.MaxName
		if m.Exchange == kernel.ExchangeTopic && e.Key == nil && (isLong || kernel.NameOfKey(m.Key) != from.topic) {
			m.ExactTopic = from.topic
		}
		if isLong && (m.ExactTopic == "" || e.Remote()) {
			return fmt.Errorf("the routing key is longer than %d bytes", kernel.MaxName)
		}
	}
	return nil
}

// keepMQTTTopic records the topic of an MQTT publish that gets another address. The header precedes the user properties.
func keepMQTTTopic(r *kernel.Record, topic string) {
	removeHeaders(r, kernel.HeaderMQTTTopic)
	r.Headers = slices.Insert(r.Headers, 0, kernel.Header{Key: kernel.HeaderMQTTTopic, Value: []byte(topic)})
}

// setTopic makes r an MQTT publish to a topic.
func setTopic(r *kernel.Record, topic string, ownKey bool) {
	has := func(name string) bool {
		return slices.ContainsFunc(r.Headers, func(h kernel.Header) bool { return h.Key == name })
	}

	if has(kernel.HeaderExchange) {
		KeepResponseTopic(r)
		removeHeaders(r, kernel.HeaderStatedTopic)
	}
	if !has(kernel.HeaderQoS) {
		addHeader(r, kernel.HeaderQoS, headerOne)
	}
	removeHeaders(r, kernel.HeaderExchange, kernel.HeaderOrigin, kernel.HeaderMQTTTopic)
	setKey(r, topic, ownKey && string(r.Key) != topic)
}

// RestoreMQTTTopic gives r, which another Trivium has delivered with an exchange and a routing key, the topic from its
// header kernel.HeaderStatedTopic. It ignores a topic that the key does not stand for, such as a worker's copy of the header.
func RestoreMQTTTopic(r *kernel.Record, exchange, key, topic string) {
	const maxRuneBytes = 4 // a long key is cut between characters
	whole := kernel.KeyOfName(topic)
	isCut := len(whole) > kernel.MaxName && len(key) > kernel.MaxName-maxRuneBytes && strings.HasPrefix(whole, key)

	switch {
	case topic == "" || (key != whole && !isCut) || kernel.HasWildcard(topic) || !mqttstring.Valid([]byte(topic)):
	case exchange == kernel.ExchangeTopic:
		setTopic(r, topic, string(r.Key) != key)
	default:
		removeHeaders(r, kernel.HeaderStatedTopic)
		keepMQTTTopic(r, topic)
	}
}

// setKey replaces the routing key or topic name of r, and keeps a record key of its own.
func setKey(r *kernel.Record, key string, ownKey bool) {
	removeHeaders(r, kernel.HeaderRoute)
	if ownKey {
		addHeader(r, kernel.HeaderRoute, []byte(key))
	} else {
		r.Key = []byte(key)
	}
}

// setAddress makes r a message that was published to an exchange.
func setAddress(r *kernel.Record, exchange, key string, ownKey bool) {
	removeHeaders(r, kernel.HeaderExchange)
	r.Headers = slices.Insert(r.Headers, 0, kernel.Header{Key: kernel.HeaderExchange, Value: []byte(exchange)})
	setKey(r, key, ownKey)
}
