package routing

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// Trace records how a message is routed; see Match.Trace.
type Trace struct {
	// Steps lists the bindings that matched, in the order of routing.
	Steps []Step
	// Names lists the MQTT topic names under which subscribers may get the message.
	Names []kernel.InboxName
	// Skips lists the destinations that one route did not reach. The message may still reach them by another route.
	Skips []Skip
}

// Step is a binding that a message follows, or the way to an alternate exchange.
type Step struct {
	kernel.Binding
	Alternate bool
}

// The methods that add to a Trace do nothing if it is nil.

func (t *Trace) addBinding(b *edge) {
	if t != nil {
		t.Steps = append(t.Steps, Step{Binding: b.Binding})
	}
}

func (t *Trace) addAlternate(from, to string) {
	if t != nil {
		t.Steps = append(t.Steps, Step{Binding: kernel.Binding{Exchange: from, Queue: to, ToExchange: true}, Alternate: true})
	}
}

func (t *Trace) addName(name string, plain bool) {
	if t != nil {
		t.Names = append(t.Names, kernel.InboxName{Name: name, Plain: plain})
	}
}

// LocalSubscriptions returns this node's non-durable subscriptions to the names of a Trace.
func (t *Table) LocalSubscriptions(names []kernel.InboxName) []*Subscription {
	var m Match
	for _, n := range names {
		if n.Plain {
			t.subscribers(&m, n.Name, nil)
		} else {
			t.addSubscriptions(&m, n.Name, len(names) > 1)
		}
	}
	return slices.DeleteFunc(m.Live, func(s *Subscription) bool { return s.Feed == nil })
}
