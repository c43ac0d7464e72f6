package broker

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// dropTransient drops the exchanges that are not durable if the broker has been restarted, as
// clients see it. In a cluster no single start is that.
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

// awaitClaims sees to the exchanges that are not durable, are to go with their last binding, and
// have none: that may have been in the memory of the facade before, and then nothing else would
// ever delete them. Connections that are still open declare theirs again.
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

// claimExchange keeps an exchange from that, or waits until it has gone.
func (t *tenant) claimExchange(name string) {
	if _, waits := t.unclaimed.Load(name); waits {
		defer t.names.lock(claim{exchangeKey(name), false})()
		t.unclaimed.Delete(name)
	}
}

// dropUnclaimed removes an exchange that nobody has declared or bound since the load.
func (t *tenant) dropUnclaimed(name string) {
	defer t.lockExchangeFor(name)()
	defer t.unclaimed.Delete(name)
	if _, waits := t.unclaimed.Load(name); waits {
		t.dropIfUnused(name)
	}
}
