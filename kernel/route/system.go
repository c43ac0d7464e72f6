package route

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// systemRoot is the first level of the topics that only the broker publishes to.
const systemRoot = "$SYS"

// IsSystem reports whether an MQTT topic name or a routing key is reserved for the broker.
// The state topics of Mosquitto bridges, $SYS/broker/connection/ID/state, are not.
func IsSystem(name string) bool {
	if !strings.HasPrefix(name, systemRoot) {
		return false
	}
	key := kernel.KeyOfName(name)
	id, bridge := strings.CutPrefix(key, systemRoot+".broker.connection.")
	return strings.HasPrefix(key, systemRoot+".") && !(bridge && strings.HasSuffix(id, ".state"))
}

// forged reports whether a client's message has a reserved key. However it was routed, such
// a message passes neither through kernel.ExchangeTopic nor to MQTT subscribers.
func (m *Message) forged() bool {
	return !m.System && (IsSystem(m.Key) || slices.ContainsFunc(m.More, IsSystem))
}

// hides reports whether a binding of e must not see the message. As in MQTT, a pattern that
// begins with a wildcard does not match the broker's topics.
func (m *Message) hides(e *exchange, b *edge) bool {
	return m.System && e.Name == kernel.ExchangeTopic && !strings.HasPrefix(b.Key, systemRoot)
}
