package transient

import (
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// Overlap groups the subscriptions of a client; see Spec.
type Overlap = routing.Overlap

// choice holds, for one message, the best subscription of each client that gets one copy.
type choice struct {
	best  []*routing.Subscription
	index map[*Overlap]int // in best
}

// choices is a pool, because an idle publisher must not keep the memory of a large fan-out.
var choices = sync.Pool{New: func() any { return &choice{index: make(map[*Overlap]int)} }}

// offer delivers a message to a subscriber of this node, or leaves that to deliverChosen if another
// subscription of its client may match too.
func (f *Feeder) offer(s *routing.Subscription, m *kernel.TransientMessage) {
	if !s.Feed.Overlap.Possible() {
		f.deliver(s, m)
		return
	}

	if f.choice == nil {
		f.choice = choices.Get().(*choice)
	}
	c := f.choice
	switch i, ok := c.index[s.Feed.Overlap]; {
	case !ok:
		c.index[s.Feed.Overlap] = len(c.best)
		c.best = append(c.best, s)
	case s.QoS > c.best[i].QoS:
		c.best[i] = s
	}
}

// deliverChosen delivers a message to the subscriptions that offer has chosen. It must be called after the last call of
// offer for that message.
func (f *Feeder) deliverChosen(m *kernel.TransientMessage) {
	c := f.choice
	if c == nil {
		return
	}
	f.choice = nil
	for _, s := range c.best {
		delete(c.index, s.Feed.Overlap)
		f.deliver(s, m)
	}
	clear(c.best)
	c.best = c.best[:0]
	choices.Put(c)
}
