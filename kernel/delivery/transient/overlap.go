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
func (f *Feeder) offer(l *routing.Subscription, m *kernel.TransientMessage) {
	if !l.Feed.Overlap.Possible() {
		f.deliver(l, m)
		return
	}
	if f.choice == nil {
		f.choice = choices.Get().(*choice)
	}
	c := f.choice
	switch i, ok := c.index[l.Feed.Overlap]; {
	case !ok:
		c.index[l.Feed.Overlap] = len(c.best)
		c.best = append(c.best, l)
	case l.QoS > c.best[i].QoS:
		c.best[i] = l
	}
}

// deliverChosen must follow the calls of offer for a message.
func (f *Feeder) deliverChosen(m *kernel.TransientMessage) {
	c := f.choice
	if c == nil {
		return
	}
	f.choice = nil
	for _, l := range c.best {
		delete(c.index, l.Feed.Overlap)
		f.deliver(l, m)
	}
	clear(c.best)
	c.best = c.best[:0]
	choices.Put(c)
}
