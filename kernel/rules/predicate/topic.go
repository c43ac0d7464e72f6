package predicate

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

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
