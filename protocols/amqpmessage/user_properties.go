package amqpmessage

import (
	"bytes"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// An MQTT 5 user property can have the name of an AMQP property, as the "type" of a CloudEvent does. It is stored once.
// AMQP consumers get it as that property, and also as a header, which is where RabbitMQ puts it. When a shovel or a
// worker publishes such a delivery again, Builder stores the two as one record header, so that MQTT and Kafka consumers
// still see the name once.

// headerFromMQTT marks a route's copy of an MQTT publish that has such a user property. Any other record from MQTT is
// recognized by its QoS, but a route replaces the QoS.
const headerFromMQTT = kernel.HeaderReserved + "mqtt"

// setsProperty reports whether an MQTT user property of that name can set an AMQP property. MQTT has properties of its
// own for the content type and the correlation ID.
func setsProperty(name string) bool {
	switch name {
	case kernel.HeaderContentEncoding, kernel.HeaderReplyTo, kernel.HeaderMessageID, kernel.HeaderTimestamp,
		kernel.HeaderPriorityAlias, kernel.HeaderType, kernel.HeaderAppID, kernel.HeaderUserID, kernel.HeaderClusterID:
		return true
	}
	return false
}

// isMQTTPublish reports whether the last record comes from an MQTT publisher.
func (r *Reader) isMQTTPublish() bool {
	return !r.fromKafka && (r.routedFromMQTT || (r.statesQoS && !r.wasRouted))
}

// appendUserProperties adds the user properties of v that can set a property to the header table. The caller removes
// the duplicates of those that the table already has.
func (r *Reader) appendUserProperties(v *kernel.View) {
	headers := v.Headers()
	for name, value, ok := headers.Next(); ok; name, value, ok = headers.Next() {
		if setsProperty(alias(name)) {
			r.field(alias(name), value)
		}
	}
}

// repeatsProperty reports whether an application header has the name and the value of a property in b.Record.
func (b *Builder) repeatsProperty(name string, value []byte) bool {
	return setsProperty(name) && slices.ContainsFunc(b.Record.Headers, func(h kernel.Header) bool {
		return kernel.HeaderHasName(h.Key, name) && bytes.Equal(h.Value, value)
	})
}

// KeepUserProperties marks r, which is a route's copy of original, if AMQP consumers would otherwise miss one of the
// original's MQTT user properties among the headers.
func KeepUserProperties(r *kernel.Record, original *kernel.View) {
	if !slices.ContainsFunc(r.Headers, func(h kernel.Header) bool { return setsProperty(h.Key) }) {
		return
	}

	qos, _ := original.Header(kernel.HeaderQoS)
	_, wasRouted := original.Header(kernel.HeaderRouted) // then r has already copied any mark
	if original.IsBrokerEncoded() && len(qos) > 0 && !wasRouted {
		r.Headers = append(r.Headers, kernel.Header{Key: headerFromMQTT, Value: bytesOf("1")})
	}
}
