package broker

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Consumer is one consumer of a share group. It is safe for concurrent use.
type Consumer struct {
	m        *placement.Consumer // nil if reader is set
	reader   *replayReader       // see kernel.Replay
	conn     *Conn
	group    *group
	about    kernel.ConsumerOptions
	kind     kernel.QueueType
	pull     bool
	hold     bool // it keeps an automatic group alive
	settles  bool // not AutoSettle
	counted  bool // included in the consumer count; guarded by tenant.mu
	left     sync.Once
	counter  *countingReceiver // nil without a Receiver
	counters *Counters
}

// Join adds a member to a share group. c owns it. Deliveries begin with the
// first Credit.
func (c *Conn) Join(ctx context.Context, addr kernel.GroupAddress, opt kernel.ConsumerOptions, to kernel.Receiver) (*Consumer, error) {
	if err := c.begin(); err != nil {
		return nil, err
	}
	defer c.end()
	if err := c.allowGroup(addr); err != nil {
		return nil, err
	}
	if opt.Replay.Applies(kernel.Classic) {
		opt.Create = false // a group without members would hold back retention forever
	}
	return c.join(addr, opt, opt.Create, to)
}

// join joins a group, made with opt.Create if it is missing. hold counts the
// member as a subscription.
func (c *Conn) join(addr kernel.GroupAddress, opt kernel.ConsumerOptions, hold bool, to kernel.Receiver) (*Consumer, error) {
	t := c.tenant
	key := topicLockKey(addr.Topic)
	unlock := t.names.lock(lockRequest{key, false})
	defer func() { unlock() }()
	g, ok := t.find(addr)
	if !ok && opt.Create {
		unlock()
		unlock = t.names.lock(lockRequest{key, true})
		addr = c.resolveQueue(addr) // a subscription may have created the group meanwhile
		if err := c.allowGroup(addr); err != nil {
			return nil, err
		}
		if g, ok = t.find(addr); !ok {
			ctx, cancel := c.b.changeContext()
			defer cancel()
			var err error
			if g, err = c.joinTopic(ctx, addr, sharedGroup(addr, opt.FromStart), kernel.RetainUsed); err != nil {
				return nil, err
			}
			ok = true
		}
	}
	if !ok {
		return nil, t.noQueue(addr.Topic)
	}
	topic, err := c.topicOf(addr)
	if err != nil {
		return nil, err
	}
	if !topic.ExpiresAt.IsZero() {
		if err := t.keep(topic.Topic); err != nil {
			return nil, err
		}
	}
	return c.joinGroup(g, opt, hold, to)
}

// sharedGroup is a group as a subscription makes it.
func sharedGroup(addr kernel.GroupAddress, fromStart bool) catalog.Group {
	return catalog.Group{Address: addr, Owner: true, Auto: true, FromStart: fromStart || addr.IsOwn()}
}

// keep makes a provisional topic permanent when it gets a consumer.
func (t *tenant) keep(kt *kernel.Topic) error {
	ctx, cancel := t.b.changeContext()
	defer cancel()
	next := *kt
	next.ExpiresAt = time.Time{}
	return t.updateTopic(ctx, &next)
}

// joinGroup joins a group that is there; its topic is locked for reading.
func (c *Conn) joinGroup(g *group, opt kernel.ConsumerOptions, hold bool, to kernel.Receiver) (*Consumer, error) {
	m := &Consumer{conn: c, group: g, about: opt, pull: opt.Pull, hold: hold, settles: !opt.AutoSettle, counters: c.counters}
	if to != nil {
		m.counter = &countingReceiver{Receiver: to, counters: c.counters, settles: opt.AutoSettle}
		to = m.counter
	}
	t := c.tenant
	if m.kind = t.kind(g); opt.Replay.Applies(m.kind) {
		var err error
		if m.reader, err = c.startReplay(m); err != nil {
			return nil, err
		}
		m.hold = false
		c.mu.Lock()
		defer c.mu.Unlock()
		c.member.Add(m)
		return m, nil
	}
	pm, err := g.dataGroup.Join(g.id, opt, to)
	if kernel.CodeOf(err) == kernel.CodeAccessRefused {
		name := g.spec.Address.String()
		if g.spec.Address.IsOwn() {
			name = g.spec.Address.Topic
		}
		return nil, kernel.Errorf(kernel.CodeAccessRefused, "queue", name, "queue '%s' in vhost '%s' in exclusive use", name, t.name)
	}
	if err != nil {
		return nil, err
	}
	m.m = pm
	t.mu.Lock()
	if !m.pull {
		m.counted = true
		g.consumers++
		g.used = true
	}
	if hold {
		t.hold(g, +1)
	}
	t.mu.Unlock()
	c.mu.Lock()
	c.member.Add(m)
	c.mu.Unlock()
	return m, nil
}

// Type returns the queue type at join time, or Classic for an undeclared group.
func (m *Consumer) Type() kernel.QueueType { return m.kind }

// Volatile reports whether the records of the member's queue live in memory only.
func (m *Consumer) Volatile() bool { return m.group.dataGroup == m.conn.b.volatile }

// Credit lets n more records be handed out; a negative n takes back credit that
// has not been used. Never blocks.
func (m *Consumer) Credit(n int) {
	if m.reader != nil {
		m.reader.addCredit(n)
		return
	}
	m.m.Credit(n)
}

// SetSharedPrefetch adds the consumer to a shared limit, unless it already has one. held
// returns its current unacked count and is called while delivery is paused. Like
// Acquire, it waits for the group's goroutine.
func (m *Consumer) SetSharedPrefetch(pool *kernel.SharedPrefetch, held func() int) {
	if m.reader != nil {
		m.reader.setSharedPrefetch(pool, held)
		return
	}
	m.m.SetSharedPrefetch(pool, held)
}

// Settle settles records first..last of a partition that this member holds; any
// it does not hold are ignored. Never blocks. Credit does not come back by
// itself: the edge grants it.
func (m *Consumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	if o != kernel.Release && last >= first {
		m.counters.Settled.Add(uint64(last-first) + 1)
	}
	if m.reader != nil {
		m.reader.countSettled(max(last-first+1, 0))
		return
	}
	m.m.Settle(o, partition, first, last)
}

// Commit applies acks as Settle does, and waits until they and all earlier ones are
// durable. After an error they may or may not have taken effect.
func (m *Consumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	for _, a := range acks {
		m.Settle(a.Outcome, a.Partition, a.First, a.Last)
	}
	if m.reader != nil {
		return nil
	}
	return m.group.dataGroup.SyncAcks(ctx, m.m)
}

// Acquire takes up to max records now and passes them to fn (perhaps none)
// with the number of records still ready. It waits for the group's goroutine,
// so it must not be called from one; fn runs there. It is not called if the
// member's consumer is a kernel.Admitter that does not admit the records.
func (m *Consumer) Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error {
	if m.reader != nil {
		return kernel.Errorf(kernel.CodeInvalid, "", "", "a replaying consumer cannot pull")
	}
	m.group.expiry.touch(m.conn.b)
	return m.m.Acquire(max, func(batch []kernel.Delivery, ready int64) {
		m.counters.Delivered(batch, !m.settles)
		fn(batch, ready)
	})
}

// Stop ends delivery: on return no Deliver call is running or will start. Unacked
// records stay with the consumer until Settle or Leave. If it was the last consumer of
// an auto-delete queue, the queue is deleted before Stop returns.
func (m *Consumer) Stop() {
	m.stopDelivery()
	m.uncount(false, func() {})
}

func (m *Consumer) stopDelivery() {
	if m.reader != nil {
		m.reader.close()
		return
	}
	m.m.Stop()
}

// uncount decrements the consumer count, runs more under the same lock, and deletes the
// group if it became idle. For a client that will reattach, the deletion is delayed.
func (m *Consumer) uncount(reattaches bool, more func()) {
	if m.reader != nil {
		return // it neither keeps the queue alive nor triggers its deletion
	}
	t := m.conn.tenant
	t.mu.Lock()
	if m.counted {
		m.counted = false
		m.group.consumers--
	}
	more()
	t.unused(m.group)
	idle := t.idle(m.group)
	t.mu.Unlock()
	switch {
	case idle && reattaches:
		t.b.after(t.b.reattachWait, func() { t.deleteIdle(m.group) })
	case idle:
		t.deleteIdle(m.group)
	}
}

// Leave removes the consumer and requeues its unacked records at their original
// positions. No Deliver call follows, and an auto-delete queue without consumers is
// deleted before it returns. Leave is idempotent.
//
// For a fetching consumer that deletion is delayed, because Kafka clients close and
// reopen their share sessions after errors.
func (m *Consumer) Leave() { m.leave(m.about.Fetches) }

// leave implements Leave. reattaches means that the client continues on another link.
func (m *Consumer) leave(reattaches bool) {
	m.left.Do(func() {
		if m.reader != nil {
			m.reader.close()
		} else {
			m.m.Leave()
		}
		m.counter.close()
		c := m.conn
		c.mu.Lock()
		c.member.Remove(m)
		c.mu.Unlock()
		m.uncount(reattaches, func() {
			if m.hold {
				c.tenant.hold(m.group, -1)
			}
		})
	})
}

// idle reports whether an auto-delete queue has no consumers, or an automatic group no
// subscriptions. tenant.mu must be held.
func (t *tenant) idle(g *group) bool {
	if kq := t.declaration(g); kq != nil {
		return kq.AutoDelete && g.used && g.consumers == 0
	}
	return g.spec.Auto && g.holds == 0
}

// deleteIdle deletes an idle group, and its topic if that depends on it.
func (t *tenant) deleteIdle(g *group) {
	t.mu.Lock()
	addr, id := g.spec.Address, g.spec.Topic
	t.mu.Unlock()
	defer t.lockTopicFor(addr.Topic)()
	topic, ok := t.table.Load().TopicByID(id)
	t.mu.Lock()
	idle := ok && t.groups[addr] == g && t.idle(g)
	t.mu.Unlock()
	if !idle {
		return
	}
	if topic.Queue != nil && addr.IsOwn() {
		t.addTombstone(topic.Name, false)
	}
	err := t.dropUnusedQueue(topic, g)
	if err != nil && t.b.ctx.Err() == nil {
		t.b.log.Error().Err(err).Stringer("group", addr).Msg("failed to delete an unused share group")
	}
}

// countingReceiver counts the deliveries to a Receiver.
type countingReceiver struct {
	kernel.Receiver
	counters *Counters
	settles  bool // records are settled as they are handed out

	mu   sync.Mutex // held while Ended is called
	over bool       // Ended is not called any more
}

// Ended implements kernel.Consumer: the first reason counts.
func (t *countingReceiver) Ended(reason error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.over {
		t.over = true
		t.Receiver.Ended(reason)
	}
}

// close records that the consumer has left. t may be nil.
func (t *countingReceiver) close() {
	if t != nil {
		t.mu.Lock()
		t.over = true
		t.mu.Unlock()
	}
}

// Deliver implements kernel.Consumer.
func (t *countingReceiver) Deliver(batch []kernel.Delivery) {
	t.counters.Delivered(batch, t.settles)
	t.Receiver.Deliver(batch)
}

// Admit implements kernel.Admitter for consumers that do.
func (t *countingReceiver) Admit(records, bytes int) bool {
	a, ok := t.Receiver.(kernel.FlowController)
	return !ok || a.Admit(records, bytes)
}
