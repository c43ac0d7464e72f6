package broker

import "github.com/trivium-mq/trivium/kernel"

// The records of a queue that is not durable are in the memory of one facade. Unless it is
// exclusive, any connection may bind, unbind or delete it, and none knows what the others have
// done. So where another facade may follow, it is listed: the catalog has it, with its own group
// and its bindings, and the next facade makes it again, empty.

// lists reports whether a topic that is made now goes into the catalog.
func (b *Broker) lists(kt *kernel.Topic) bool {
	return !kt.Volatile || transient(kt) && (b.failoverWait > 0 || !b.node.Alone())
}

// listed reports whether the catalog has a topic.
func (b *Broker) listed(kt *kernel.Topic) bool {
	if !kt.Volatile {
		return true
	}
	_, ok := b.catalog.State().TopicByID(kt.ID)
	return ok
}

// transient reports whether a topic is a queue that is neither durable nor exclusive.
func transient(kt *kernel.Topic) bool {
	return kt.Queue != nil && !kt.Queue.Durable && !kt.Queue.Exclusive
}

// lost reports whether a topic of the catalog has ended with the facade before: a transient queue
// after a restart, as in dropTransient, and an exclusive one, which was declared on a topic that a
// publish had made.
func (l *loader) lost(kt *kernel.Topic) bool {
	return kt.Queue != nil && kt.Queue.Exclusive || transient(kt) && l.b.failoverWait == 0
}

// asPlaced completes a topic of the catalog, which says where the records are by number only.
func asPlaced(kt *kernel.Topic) *kernel.Topic {
	if !transient(kt) || kt.Placement != volatilePlacement {
		return kt
	}
	volatile := *kt
	volatile.Volatile = true
	return &volatile
}

// awaitConsumers sees to the transient queues that are to go with their last consumer: that may
// have been lost with the facade before, and then nothing else would ever delete them. Connections
// that are still open declare theirs again, which claims them.
func (l *loader) awaitConsumers() error {
	l.state.Topics(func(kt *kernel.Topic) {
		t, ok := l.b.tenant(kt.Tenant)
		if !ok || !transient(kt) || !kt.Queue.AutoDelete {
			return
		}
		if g, ok := t.find(kernel.QueueAddress(kt.Tenant, kt.Name)); ok {
			g.unclaimed.Store(true)
			l.timers = append(l.timers, func() { l.b.after(l.b.failoverWait, func() { t.reapUnclaimed(g) }) })
		}
	})
	return nil
}

// reapUnclaimed takes a queue that nobody has declared or asked for since the load for one that
// has had a consumer.
func (t *tenant) reapUnclaimed(g *group) {
	t.mu.Lock()
	abandoned := g.unclaimed.Load() && !g.used // else its consumers see to it
	g.used = g.used || abandoned
	t.mu.Unlock()
	if abandoned {
		t.reap(g)
	}
}
