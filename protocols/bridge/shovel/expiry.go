package shovel

import (
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
)

// mqttExpiry returns when the Message Expiry Interval of a record ends, in Unix milliseconds, or 0 if it has
// none. An AMQP expiration does not count, because it starts again at the target.
func mqttExpiry(v *kernel.View) int64 {
	value, ok := reserved(v, kernel.HeaderExpiresAt)
	if !ok {
		return 0
	}
	if _, isAMQP := v.Header(kernel.HeaderTTL); isAMQP {
		return 0
	}
	at, _ := strconv.ParseInt(string(value), 10, 64) // 0 for invalid text
	return at
}

// Expired reports whether the message must no longer be sent (MQTT 5, 3.3.2-5). The runner asks before each
// attempt. A target that takes long for a batch asks again, and postpones such a message.
func (m *Message) Expired() bool {
	return m.expires != 0 && m.expires <= kernel.ExpiryTime(kernel.Millis())
}

// omitIfExpired marks an expired message as omitted, unless it already has an outcome. It reports whether it did.
func (m *Message) omitIfExpired() bool {
	if !m.Expired() || m.Omit || m.Stored || m.Invalid != nil {
		return false
	}
	m.Omit, m.expired, m.Err = true, true, nil
	return true
}

// cutExpired removes the messages that have expired from a list, whose array it reuses.
func cutExpired(list []*Message) (live, expired []*Message) {
	live = slices.DeleteFunc(list, func(m *Message) bool {
		if !m.omitIfExpired() {
			return false
		}
		expired = append(expired, m)
		return true
	})
	return live, expired
}
