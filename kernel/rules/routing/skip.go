package routing

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// SkipReason says why a message is kept from a destination that its name or key leads to.
type SkipReason uint8

// The reasons. The zero value is none.
const (
	SkipWriteDenied   SkipReason = iota + 1 // the sender may not write to the queue of the MQTT topic's name
	SkipIsolated                            // that queue is kernel.Topic.Isolated
	SkipExclusive                           // that queue is exclusive
	SkipUnsubscribed                        // it gets publishes to kernel.ExchangeTopic only while an MQTT client consumes it
	SkipPublishDenied                       // the sender may not publish to the MQTT topic, which has subscribers
	SkipSubscribers                         // MQTT subscriptions have a wildcard, or may not read the queue of that name
	SkipBindingAuthor                       // the MQTT rules of a binding's author deny the topic
)

// Skip is a destination that a message is kept from.
type Skip struct {
	Reason SkipReason
	Name   string // of the queue, Kafka topic or MQTT topic
}

// Skipped returns the queue or Kafka topic of the message's MQTT name, if the message is kept from it
// for lack of a permission and no binding leads there. Otherwise it returns the zero Skip.
func (m *Match) Skipped() Skip {
	if m.skipped == nil || m.topics.has(m.skipped) {
		return Skip{}
	}
	return Skip{m.skipReason, m.skipped.Name}
}

// enterByName adds t, the plain topic with the name of the message's MQTT topic, or records why the
// message does not go there.
func (m *Match) enterByName(t *Topic, msg *Message) {
	var reason SkipReason
	switch {
	case t.Internal:
		return
	case !t.Visible():
		m.Trace.addSkip(SkipExclusive, t.Name)
		return
	case !t.Auto && msg.Sender != nil && !msg.Sender.MayWrite(t.Name):
		reason = SkipWriteDenied
	case t.Isolated:
		reason = SkipIsolated
	default:
		m.addTopic(t)
		return
	}

	m.Trace.addSkip(reason, t.Name)
	if !msg.System {
		m.skipped, m.skipReason = t, reason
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
	t.filtered(&all, name, false)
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
