package broker

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/node"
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
// may belong to such a client, and no single active consumer is elected. Call it once,
// before the first client connects.
func (b *Broker) BeginGracePeriod(limit time.Duration, wait func(ctx context.Context)) {
	ctx, cancel := context.WithTimeout(b.ctx, limit)
	g := &gracePeriod{make(chan struct{}), cancel}
	b.grace.Store(g)
	b.durable.DeferElections(true)
	b.volatile.DeferElections(true)
	b.alarms.Update(func(now *alarm.Snapshot) {
		now.Leader = alarm.State{On: true, Since: time.Now(), Reason: errGracePeriod.Detail}
	})
	b.watcher.Go(func() {
		defer cancel()
		wait(ctx)
		b.durable.DeferElections(false)
		b.volatile.DeferElections(false)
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

const (
	// drainTimeout bounds how long connections wait for each other on a planned stop, and
	// drainPoll is the polling interval.
	drainTimeout = 300 * time.Millisecond
	drainPoll    = 2 * time.Millisecond
)

// BeginDrain refuses new connections and asks those with a reattach token to leave. It
// does not wait.
func (b *Broker) BeginDrain() {
	b.mu.Lock()
	if b.draining {
		b.mu.Unlock()
		return
	}
	b.draining = true
	b.watcher.Go(b.drain)
	conns := make([]*Conn, 0, len(b.tokens))
	for _, c := range b.tokens {
		conns = append(conns, c)
	}
	b.mu.Unlock()
	if g := b.grace.Load(); g != nil {
		g.end()
	}
	for _, c := range conns {
		c.askToEnd(node.StoppingError())
	}
}

// drain releases the leaving connections together, once all have their publish outcomes
// and in-memory queues have delivered their messages, or after drainTimeout. Otherwise
// late publishes would miss the exclusive queues of connections that left first.
func (b *Broker) drain() {
	defer close(b.leaveReady)
	late := time.NewTimer(drainTimeout)
	defer late.Stop()
	tick := time.NewTicker(drainPoll)
	defer tick.Stop()
	for !b.allLeave() || b.volatileReady() {
		select {
		case <-tick.C:
		case <-late.C:
			return
		case <-b.ctx.Done(): // the leadership is lost
			return
		}
	}
}

// leave runs before the connection closes. During a drain it keeps consuming while it
// waits for the other connections.
func (c *Conn) leave() {
	b := c.b
	b.mu.Lock()
	waits := b.draining && c.about.Token != ""
	if waits {
		b.leaving++
	}
	b.mu.Unlock()
	if !waits {
		return
	}
	select {
	case <-b.leaveReady:
	case <-b.ctx.Done():
	}
}

func (b *Broker) allLeave() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.leaving == len(b.tokens)
}

// volatileReady reports whether memory-only queues have records for their consumers.
func (b *Broker) volatileReady() bool {
	for _, t := range b.tenants.load() {
		if t.volatileReady() {
			return true
		}
	}
	return false
}

func (t *tenant) volatileReady() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.groups {
		if g.dataGroup != t.b.volatile {
			continue
		}
		if ready, _, consumers, _, _ := g.dataGroup.Stats(g.id); ready > 0 && consumers > 0 {
			return true
		}
	}
	return false
}
