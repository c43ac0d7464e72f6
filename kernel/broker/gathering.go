package broker

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/alarm"
)

// errGracePeriod rejects publishes during the failover grace period.
var errGracePeriod = &kernel.Error{Code: kernel.CodePressure, Detail: "failover in progress; waiting for clients to reattach"}

// gracePeriod is a running failover grace period.
type gracePeriod struct {
	over chan struct{} // closed at its end
	end  context.CancelFunc
}

// BeginGracePeriod blocks publishes (CodePressure, Leader alarm) until wait returns.
// wait runs on a broker goroutine, and its context ends after limit, on BeginDrain or
// with the broker.
//
// After a failover, an early publish would miss the in-memory queues of clients that
// have not reattached. Kafka batches wait instead of failing, because producers retry
// slowly. First-time declares and lookups of missing queues also wait, because the name
// may belong to such a client. Call it once, before the first client connects.
func (b *Broker) BeginGracePeriod(limit time.Duration, wait func(ctx context.Context)) {
	ctx, cancel := context.WithTimeout(b.ctx, limit)
	g := &gracePeriod{make(chan struct{}), cancel}
	b.grace.Store(g)
	b.alarms.Update(func(now *alarm.Snapshot) {
		now.Leader = alarm.State{On: true, Since: time.Now(), Reason: errGracePeriod.Detail}
	})
	b.watcher.Go(func() {
		defer cancel()
		wait(ctx)
		b.alarms.Update(func(now *alarm.Snapshot) { now.Leader = alarm.State{} })
		b.grace.Store(nil)
		close(g.over)
	})
}

// AwaitGracePeriod waits until the grace period or ctx ends. It is for publishes that
// are not retried.
func (b *Broker) AwaitGracePeriod(ctx context.Context) { b.awaitGracePeriod(ctx.Done()) }

// AwaitGracePeriod waits until the broker's grace period or ctx ends.
func (c *Conn) AwaitGracePeriod(ctx context.Context) { c.b.AwaitGracePeriod(ctx) }

// awaitGracePeriod waits until the grace period ends or stop is closed.
func (b *Broker) awaitGracePeriod(stop <-chan struct{}) {
	g := b.grace.Load()
	if g == nil {
		return
	}
	select {
	case <-g.over:
	case <-stop:
	}
}
