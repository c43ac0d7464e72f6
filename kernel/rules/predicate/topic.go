package predicate

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// anyTopic reports whether a message was published to an MQTT topic that matches, now or before it got another address.
func anyTopic(v *kernel.View, matches func(topic string) bool) bool {
	if topic, ok := publishedTopic(v); ok && matches(topic) {
		return true
	}
	if topic, ok := v.Header(kernel.HeaderMQTTTopic); ok && v.IsBrokerEncoded() {
		return matches(stringOf(topic))
	}
	return diedWith(v, func(exchange, key string) bool {
		return exchange == kernel.ExchangeTopic && matches(kernel.NameOfKey(key))
	})
}

// diedWith reports whether v is a dead letter that has had an address which matches.
func diedWith(v *kernel.View, matches func(exchange, key string) bool) bool {
	history, ok := v.Header(kernel.HeaderDeath)
	if !ok || !v.IsBrokerEncoded() {
		return false
	}
	return slices.ContainsFunc(kernel.ReadDeaths(history), func(d kernel.Death) bool {
		return len(d.RoutingKeys) > 0 && matches(d.Exchange, d.RoutingKeys[0])
	})
}

// MQTTTopic returns the MQTT topic to which a message was first published, as far as its record tells, or "".
func MQTTTopic(v *kernel.View) string {
	if topic, ok := v.Header(kernel.HeaderMQTTTopic); ok && v.IsBrokerEncoded() {
		return string(topic)
	}
	if topic, ok := publishedTopic(v); ok {
		return strings.Clone(topic)
	}
	return ""
}

// publishedTopic returns the MQTT topic that a message was published to, over any protocol. The result may refer
// to the bytes of v. ok is false for a message that has none, such as one from a Kafka producer.
//
// The record key is usually that topic, but a publisher can choose another key. The broker then keeps the topic
// in a reserved header, which no client can set.
func publishedTopic(v *kernel.View) (topic string, ok bool) {
	if !v.IsBrokerEncoded() {
		return "", false
	}

	address := v.Key
	var exchange []byte
	var hasExchange, hasQoS bool
	for headers := v.Headers(); ; {
		name, value, more := headers.Next()
		if !more {
			break
		}

		switch string(name) {
		case kernel.HeaderRoute:
			address = value
		case kernel.HeaderExchange:
			exchange, hasExchange = value, true
		case kernel.HeaderQoS:
			hasQoS = true
		}
	}

	if hasExchange {
		return kernel.NameOfKey(stringOf(address)), string(exchange) == kernel.ExchangeTopic
	}
	return stringOf(address), hasQoS
}

// matchesFilter reports whether a valid topic filter matches a topic (MQTT 5, section 4.7).
func matchesFilter(filter, topic string) bool {
	if strings.HasPrefix(topic, "$") && kernel.HasWildcard(filter[:1]) {
		return false
	}

	for {
		want, filterRest, filterGoesOn := strings.Cut(filter, "/")
		got, topicRest, topicGoesOn := strings.Cut(topic, "/")
		switch {
		case want == "#":
			return true
		case want != "+" && want != got:
			return false
		case !topicGoesOn:
			return !filterGoesOn || filterRest == "#" // which also matches its parent level
		case !filterGoesOn:
			return false
		}
		filter, topic = filterRest, topicRest
	}
}
