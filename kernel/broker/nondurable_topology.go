package broker

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// dropTransient deletes non-durable exchanges when a standalone node starts. A cluster
// keeps them, because clients see no restart.
func (b *Broker) dropTransient(ctx context.Context) error {
	if b.failoverWait > 0 {
		return nil
	}
	var ops []catalog.Op
	b.catalog.State().Exchanges(func(x *kernel.Exchange) {
		if !x.Durable {
			ops = append(ops, catalog.DropExchange{Tenant: x.Tenant, Name: x.Name})
		}
	})
	for some := range slices.Chunk(ops, dropBatch) {
		if err := b.commit(ctx, some...); err != nil {
			return err
		}
	}
	return nil
}

// awaitClaims schedules deletion of non-durable auto-delete exchanges without bindings.
// Their last binding may have been in the previous leader's memory. Surviving
// connections keep theirs by redeclaring them.
func (l *loader) awaitClaims() error {
	var drops []func()
	l.state.Exchanges(func(x *kernel.Exchange) {
		if t, ok := l.b.tenant(x.Tenant); ok && x.AutoDelete && !x.Durable {
			t.unclaimed.Store(x.Name, true)
			drops = append(drops, func() { t.dropUnclaimed(x.Name) })
		}
	})
	dropAll := func() {
		for i := 0; i < len(drops) && l.b.ctx.Err() == nil; i++ {
			drops[i]()
		}
	}
	if len(drops) > 0 {
		l.timers = append(l.timers, func() { l.b.after(l.b.failoverWait, dropAll) })
	}
	return nil
}

// claimExchange cancels an exchange's scheduled deletion, or waits for it to finish.
func (t *tenant) claimExchange(name string) {
	if _, waits := t.unclaimed.Load(name); waits {
		defer t.names.lock(lockRequest{exchangeKey(name), false})()
		t.unclaimed.Delete(name)
	}
}

// dropUnclaimed deletes an exchange that was not declared or bound since loading.
func (t *tenant) dropUnclaimed(name string) {
	defer t.lockExchangeFor(name)()
	defer t.unclaimed.Delete(name)
	if _, waits := t.unclaimed.Load(name); waits {
		t.dropIfUnused(name)
	}
}

// A non-durable queue keeps its messages in the leader's memory. Unless it is exclusive,
// any connection may change it, so none can restore it alone. In a cluster its
// definition and bindings are therefore in the catalog, and the next leader recreates it
// empty.

// needsCatalog reports whether a new topic belongs in the catalog.
func (b *Broker) needsCatalog(kt *kernel.Topic) bool {
	return !kt.Volatile || transient(kt) && (b.failoverWait > 0 || !b.node.Alone())
}

// inCatalog reports whether the catalog has a topic.
func (b *Broker) inCatalog(kt *kernel.Topic) bool {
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

// lost reports whether a catalog topic ended with the previous broker: a non-durable
// queue after a restart, or an exclusive queue declared on a provisional topic.
func (l *loader) lost(kt *kernel.Topic) bool {
	return kt.Queue != nil && kt.Queue.Exclusive || transient(kt) && l.b.failoverWait == 0
}

// withStorage sets the fields that the catalog derives from the data group ID.
func withStorage(kt *kernel.Topic) *kernel.Topic {
	if !transient(kt) || kt.Placement != volatilePlacement {
		return kt
	}
	volatile := *kt
	volatile.Volatile = true
	return &volatile
}

// awaitConsumers schedules deletion of non-durable auto-delete queues, whose last
// consumer may have been lost with the previous leader. Surviving connections keep
// theirs by redeclaring them.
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

// reapUnclaimed treats a queue unused since loading as having lost its last consumer.
func (t *tenant) reapUnclaimed(g *group) {
	t.mu.Lock()
	abandoned := g.unclaimed.Load() && !g.used // otherwise its consumers trigger deletion
	g.used = g.used || abandoned
	t.mu.Unlock()
	if abandoned {
		t.deleteIdle(g)
	}
}
