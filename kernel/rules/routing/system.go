package routing

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// forgesSystemKey reports whether a client's message has a reserved key. However it was routed, such
// a message passes neither through kernel.ExchangeTopic nor to MQTT subscribers.
func (m *Message) forgesSystemKey() bool {
	return !m.System && (kernel.IsSystem(m.Key) || slices.ContainsFunc(m.More, kernel.IsSystem))
}

// hides reports whether a binding of e must not see the message. As in MQTT, a pattern that
// begins with a wildcard does not match the broker's topics.
func (m *Message) hides(e *exchange, b *edge) bool {
	return m.System && e.Name == kernel.ExchangeTopic && !strings.HasPrefix(b.Key, kernel.SystemRoot)
}
