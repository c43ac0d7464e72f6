package routing

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// routeForwarded routes a message to e, which is kernel.ExchangeTopic, as the MQTT publish that it may stand for; see
// kernel.IsForwardedPublish. Its key as it is would miss the bindings with dots, which the original reaches. It returns
// false if the message takes the usual way.
func (t *Table) routeForwarded(m *Match, e *exchange, msg *Message) bool {
	name := msg.Key
	hasDottedLevel := kernel.KeyIsName(name) && strings.Contains(name, ".")
	if !hasDottedLevel || len(msg.More) > 0 || e.matchesAlike(name, kernel.KeyOfName(name)) {
		return false
	}
	if msg.Record == nil {
		m.Dynamic = true
		return true
	}

	isForwarded := slices.ContainsFunc(msg.Record.Headers, func(h kernel.Header) bool {
		return h.Key == kernel.HeaderStatedTopic && kernel.IsForwardedPublish(e.Name, name, h.Value)
	})
	if !isForwarded || (msg.Sender != nil && !msg.Sender.MayPublish(name)) {
		return false
	}
	t.RouteName(m, name, msg)
	return true
}

// matchesAlike reports whether two routing keys match the same bindings of a topic exchange, apart from filter bindings.
func (e *exchange) matchesAlike(key, other string) bool {
	matches := func(key string) (list []*edge) {
		e.topics.match(&keyGrammar, key, func(b *edge) { list = append(list, b) })
		return list
	}
	return slices.Equal(matches(key), matches(other))
}
