package topology

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Consumer is a client's member of a share group. It counts the client's traffic, and is safe
// for concurrent use.
type Consumer struct {
	datagroup.Consumer
	client   *Client
	address  kernel.ShareGroupAddress
	options  kernel.ConsumerOptions
	kind     kernel.QueueType
	location kernel.Location
	receiver *countingReceiver // nil without a Receiver
	prefetch atomic.Int64      // see SetPrefetch
}

// Join adds a consumer to a share group that the user may read. With opt.Create, a missing group
// is created and lasts while it has consumers or subscriptions. Deliveries begin with the first
// Credit. Errors: CodeNotFound, CodeAccessRefused, CodeLocked.
func (c *Client) Join(_ context.Context, addr kernel.ShareGroupAddress, opt kernel.ConsumerOptions, to kernel.Receiver) (m *Consumer, err error) {
	if err := c.AllowGroup(addr); err != nil {
		return nil, err
	}
	if opt.Replay.Applies(kernel.Classic) {
		opt.Create = false // a group without members would hold back retention forever
	}
	err = c.call(func(ctx context.Context) error {
		g, err := c.prepareJoin(ctx, addr, opt)
		if err == nil {
			m, err = c.join(ctx, c.s.cfg.Groups.Group(g.topic.Location), g, opt, 0, to)
		}
		return err
	})
	return m, err
}

// JoinSession is Join for an attachment of an MQTT session, with opt.Session set. It neither
// checks permissions nor creates the group; see Service.Subscribe. Errors: CodeNotFound,
// CodeAccessRefused (exclusive use), CodeLocked, CodeFenced.
func (c *Client) JoinSession(_ context.Context, addr kernel.ShareGroupAddress, opt kernel.ConsumerOptions, epoch uint64, to kernel.Receiver) (m *Consumer, err error) {
	opt.Create = false
	err = c.call(func(ctx context.Context) error {
		g, err := c.prepareJoin(ctx, addr, opt)
		if err == nil {
			m, err = c.join(ctx, c.s.cfg.Groups.Group(g.topic.Location), g, opt, epoch, to)
		}
		return err
	})
	return m, err
}

// subscriptionGroup returns a group as a subscription creates it.
func subscriptionGroup(addr kernel.ShareGroupAddress, fromStart bool) catalog.ShareGroup {
	return catalog.ShareGroup{Address: addr, Owner: true, Auto: !addr.IsSession(), FromStart: fromStart || addr.IsOwn()}
}

// prepareJoin returns the group to join. It commits a change only to create the group or to keep
// a provisional topic.
func (c *Client) prepareJoin(ctx context.Context, addr kernel.ShareGroupAddress, opt kernel.ConsumerOptions) (shareGroup, error) {
	g, err := c.group(addr.Topic, addr)
	if err := checkShareable(g.topic); err != nil {
		return g, err
	}
	create := opt.Create && kernel.CodeOf(err) == kernel.CodeNotFound
	if !create && (err != nil || g.topic.ExpiresAt.IsZero()) {
		return g, err
	}
	err = c.s.update(ctx, c.tenant, func(ch *change) error {
		ch.lock(lockTopic, addr.Topic)
		if create {
			addr = c.resolveQueue(ch.state, addr) // a subscription may have created the group meanwhile
			if err := c.AllowGroup(addr); err != nil {
				return err
			}
		}
		g, ok := findGroup(ch.state, addr)
		if g.topic != nil {
			ch.keep(g.topic.ID)
		}
		if ok || !create {
			return nil
		}
		return ch.createReader(subscriptionGroup(addr, opt.FromStart), kernel.RetainUsed, c.Isolates(addr.Topic))
	})
	if err != nil {
		return g, err
	}
	g, err = c.group(addr.Topic, addr)
	return g, closedIfMissing(err)
}

func (c *Client) join(ctx context.Context, at datagroup.Group, g shareGroup, opt kernel.ConsumerOptions, epoch uint64, to kernel.Receiver) (*Consumer, error) {
	m := &Consumer{client: c, address: g.Address, options: opt, kind: metacache.QueueType(g.topic, g.ShareGroup), location: g.topic.Location}
	m.SetPrefetch(opt.Prefetch)
	if to != nil {
		m.receiver = &countingReceiver{Receiver: to, counters: c.counters, settles: opt.AutoSettle}
		if h, ok := to.(kernel.Holder); ok {
			to = countingHolder{m.receiver, h}
		} else {
			to = m.receiver
		}
	}
	var err error
	m.Consumer, err = at.Join(ctx, &datagroup.JoinRequest{
		Topic: g.Topic, Group: g.Address.Group, Revision: g.revision, Options: opt, Connection: c.id, Epoch: epoch,
	}, to)
	if kernel.CodeOf(err) == kernel.CodeAccessRefused {
		name := metacache.QueueName(g.Address)
		return nil, kernel.Errorf(kernel.CodeAccessRefused, "queue", name, "queue '%s' in vhost '%s' in exclusive use", name, c.tenant.Name())
	}
	if err != nil {
		return nil, closedIfMissing(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.consumers.Add(m)
	return m, nil
}

// Type returns the queue type at join time, or Classic for an undeclared group.
func (m *Consumer) Type() kernel.QueueType { return m.kind }

// Location returns the data group that stores the consumer's topic.
func (m *Consumer) Location() kernel.Location { return m.location }

// Volatile reports whether the records of the consumer's queue end with their process.
func (m *Consumer) Volatile() bool { return m.location.Process != 0 }

// Address returns the address of the consumer's share group.
func (m *Consumer) Address() kernel.ShareGroupAddress { return m.address }

// Options returns the options with which the consumer joined, and its current prefetch.
func (m *Consumer) Options() kernel.ConsumerOptions {
	opt := m.options
	opt.Prefetch = int(m.prefetch.Load())
	return opt
}

// SetPrefetch changes the prefetch that listings show. The caller enforces it with Credit.
func (m *Consumer) SetPrefetch(n int) { m.prefetch.Store(int64(n)) }

// Settle implements datagroup.Consumer.
func (m *Consumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	m.countSettled(o, first, last)
	m.Consumer.Settle(o, partition, first, last)
}

// Commit implements datagroup.Consumer.
func (m *Consumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	for _, a := range acks {
		m.countSettled(a.Outcome, a.First, a.Last)
	}
	return m.Consumer.Commit(ctx, acks)
}

func (m *Consumer) countSettled(o kernel.Outcome, first, last int64) {
	if (o == kernel.Accept || o == kernel.Reject) && last >= first {
		m.client.counters.Settled.Add(uint64(last-first) + 1)
	}
}

// AcceptQoS2 implements datagroup.Consumer.
func (m *Consumer) AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.client.counters.Settled.Add(1)
	m.Consumer.AcceptQoS2(id, partition, offset)
}

// RejectQoS2 implements datagroup.Consumer.
func (m *Consumer) RejectQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.client.counters.Settled.Add(1)
	m.Consumer.RejectQoS2(id, partition, offset)
}

// Acquire implements datagroup.Consumer.
func (m *Consumer) Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error {
	return m.Consumer.Acquire(max, func(batch []kernel.Delivery, ready int64) {
		m.client.counters.Delivered(batch, m.options.AutoSettle)
		fn(batch, ready)
	})
}

// Leave implements datagroup.Consumer.
func (m *Consumer) Leave() {
	m.Consumer.Leave()
	m.receiver.close()
	m.client.mu.Lock()
	defer m.client.mu.Unlock()
	m.client.consumers.Remove(m)
}

// Drain is Stop after which the receiver is not told if the share group is deleted.
func (m *Consumer) Drain() {
	m.receiver.close()
	m.Stop()
}

// end removes the consumer and tells its receiver why.
func (m *Consumer) end(reason error) {
	m.Stop()
	if m.receiver != nil {
		m.receiver.Ended(reason)
	}
	m.Leave()
}

// countingReceiver counts the deliveries to a Receiver.
type countingReceiver struct {
	kernel.Receiver
	counters *kernel.TrafficCounters
	settles  bool // records are settled on delivery

	mu   sync.Mutex // held while Ended is called
	over bool       // Ended is not called any more
}

// Ended implements kernel.Receiver: the first reason counts.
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

// Deliver implements kernel.Receiver.
func (t *countingReceiver) Deliver(batch []kernel.Delivery) {
	t.counters.Delivered(batch, t.settles)
	t.Receiver.Deliver(batch)
}

// Admit implements kernel.FlowController.
func (t *countingReceiver) Admit(records, bytes int) bool {
	a, ok := t.Receiver.(kernel.FlowController)
	return !ok || a.Admit(records, bytes)
}

// Bound implements kernel.QoS2Receiver.
func (t *countingReceiver) Bound(packetIDs []uint16, err error) {
	if to, ok := t.Receiver.(kernel.QoS2Receiver); ok {
		to.Bound(packetIDs, err)
	}
}

// Received implements kernel.QoS2Receiver.
func (t *countingReceiver) Received(packetIDs []uint16, err error) {
	if to, ok := t.Receiver.(kernel.QoS2Receiver); ok {
		to.Received(packetIDs, err)
	}
}

// countingHolder is a countingReceiver for a kernel.Holder.
type countingHolder struct {
	*countingReceiver
	holder kernel.Holder
}

// Holding implements kernel.Holder.
func (h countingHolder) Holding() []kernel.RecordID { return h.holder.Holding() }

// Lost implements kernel.Holder.
func (h countingHolder) Lost(records []kernel.RecordID) { h.holder.Lost(records) }
