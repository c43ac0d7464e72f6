package routing

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// SkipReason says why a message is kept from a destination that its name or key leads to.
type SkipReason uint8

// The reasons. The zero value is none.
const (
	SkipWriteDenied    SkipReason = iota + 1 // the sender may not write to the queue of the MQTT topic's name
	SkipIsolated                             // that queue is kernel.Topic.Isolated
	SkipExclusive                            // that queue is exclusive
	SkipUnsubscribed                         // it gets publishes to kernel.ExchangeTopic only while an MQTT client consumes it
	SkipPublishDenied                        // the sender may not publish to the MQTT topic, which has subscribers
	SkipSubscribers                          // MQTT subscriptions have a wildcard, or may not read the queue of that name
	SkipDenied                               // an ACL denies the sender writing to the queue
	SkipDeniedAsKey                          // an MQTT rule denies the topic if its dots separate levels
	SkipMigrating                            // the topic is kernel.Topic.Migrating, and the publish does not name it
	SkipDeniedExchange                       // an ACL denies the sender writing to the exchange
)

// Skip is a destination that a message is kept from.
type Skip struct {
	Reason SkipReason
	Name   string // of the queue, exchange, Kafka topic or MQTT topic
}

// Skipped returns the destinations that the message did not reach because of a denial or a migration. The result also
// has the queue or Kafka topic with the name of the message's MQTT topic, if the message could not enter it by that
// name and no binding leads there. The caller may keep the result.
func (m *Match) Skipped() []Skip {
	skips := slices.Clone(m.denials)
	if m.skipped != nil && !m.topics.has(m.skipped) {
		skips = append(skips, m.skip)
	}
	return skips
}

// omission identifies a destination in Match.denials or Match.withheld.
type omission struct {
	name              string
	withheld, isTopic bool
}

// omitOnce reports whether a destination is omitted for the first time. Several bindings may lead to it.
func (m *Match) omitOnce(o omission) bool {
	if m.omitted[o] {
		return false
	}
	if m.omitted == nil {
		m.omitted = map[omission]bool{}
	}
	m.omitted[o] = true
	return true
}

// Withheld is a queue or an exchange that a message does not reach, because the author of the binding or policy that
// leads there may not read the message.
type Withheld struct {
	Source      string // the exchange of the binding or policy
	Destination string
	Author      Author
	topic       *Topic // nil for an exchange
}

// Withheld returns the withheld destinations that the message reaches in no other way. The caller may keep the result.
func (m *Match) Withheld() []Withheld {
	return slices.DeleteFunc(slices.Clone(m.withheld), func(w Withheld) bool { return w.topic != nil && m.topics.has(w.topic) })
}

// withhold records a binding whose author may not read the message.
func (m *Match) withhold(t *Table, b *edge, msg *Message) {
	w := Withheld{Source: b.Exchange, Destination: b.Queue, Author: b.author}
	if !b.ToExchange {
		w.topic, _ = t.topics.Get(b.Queue)
	}
	m.addWithheld(w, msg)
}

func (m *Match) addWithheld(w Withheld, msg *Message) {
	if !msg.System && m.omitOnce(omission{name: w.Destination, withheld: true, isTopic: w.topic != nil}) {
		m.withheld = append(m.withheld, w)
	}
}

// skipDenied records a skip and returns true if an ACL keeps the message from a queue or Kafka topic.
func (m *Match) skipDenied(name string, msg *Message) bool {
	if msg.Sender == nil || !msg.Sender.DeniedQueue(name) {
		return false
	}
	m.addDenial(SkipDenied, name)
	return true
}

// skipDeniedExchange records a skip and returns true if an ACL keeps the message from an exchange.
func (m *Match) skipDeniedExchange(name string, msg *Message) bool {
	if msg.Sender == nil || !msg.Sender.DeniedExchange(name) {
		return false
	}
	m.addDenial(SkipDeniedExchange, name)
	return true
}

// skipDeniedAsKey returns true if an MQTT rule keeps a message with a topic name from e, which is
// kernel.ExchangeTopic. It records a skip for whatever the message would have reached there.
func (m *Match) skipDeniedAsKey(e *exchange, msg *Message) bool {
	if msg.name == "" || msg.Sender == nil || !msg.Sender.DeniedAsKey(msg.name) {
		return false
	}

	if e.log != nil {
		m.addDenial(SkipDeniedAsKey, e.log.Topic)
	}
	bound := false
	e.match(msg, func(b *edge) {
		if !msg.hides(e, b) {
			bound = true
			m.addDenial(SkipDeniedAsKey, b.Queue)
		}
	})
	if !bound && e.alternate.Exchange != "" {
		m.addDenial(SkipDeniedAsKey, e.alternate.Exchange)
	}
	return true
}

func (m *Match) addDenial(reason SkipReason, name string) {
	name = strings.Clone(name) // a routing key may alias a network buffer
	m.Trace.addSkip(reason, name)
	if m.omitOnce(omission{name: name}) {
		m.denials = append(m.denials, Skip{reason, name})
	}
}

// enterByName adds t, the plain topic with the name of the message's MQTT topic, or records why the
// message does not go there.
func (m *Match) enterByName(t *Topic, msg *Message) {
	var reason SkipReason
	switch {
	case t.Internal, t.IsCollector():
		return
	case !t.Visible():
		m.Trace.addSkip(SkipExclusive, t.Name)
		return
	case !t.Auto && m.skipDenied(t.Name, msg):
		return
	case !t.Auto && msg.Sender != nil && !msg.Sender.MayWrite(t.Name):
		reason = SkipWriteDenied
	case t.Isolated:
		reason = SkipIsolated
	case t.Migrating():
		reason = SkipMigrating
	default:
		m.addTopic(t)
		return
	}

	m.Trace.addSkip(reason, t.Name)
	if !msg.System {
		m.skip, m.skipped = Skip{reason, t.Name}, t
	}
}

// traceSubscribers records which subscribers to an MQTT topic miss a message that from writes to the
// plain topic of that name.
func (t *Table) traceSubscribers(trace *Trace, name string, from Sender) {
	if kernel.HasWildcard(name) || kernel.IsSystem(name) {
		return
	}
	if t.HasSubscribers(name, nil) && !t.HasSubscribers(name, from) {
		trace.addSkip(SkipPublishDenied, name)
		return
	}

	var all Match
	t.addSubscriptions(&all, name, false)
	reached := t.Subscribers(name, nil)
	if len(all.Topics) > len(reached.Topics) || len(all.Live) > len(reached.Live) || len(all.Inboxes) > len(reached.Inboxes) {
		trace.addSkip(SkipSubscribers, name)
	}
}

func (t *Trace) addSkip(reason SkipReason, name string) {
	if skip := (Skip{reason, name}); t != nil && !slices.Contains(t.Skips, skip) {
		t.Skips = append(t.Skips, skip)
	}
}
