package datagroup

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// outboxBytes is how much may wait to be sent on a consumer stream before its consumers lose their credit. Each consumer
// can exceed the limit by one batch that is smaller than kernel.LargeDelivery.
const outboxBytes = 4 << 20

// consumerServer is the leader's side of a consumer stream.
type consumerServer struct {
	server  *server
	ctx     context.Context
	cancel  context.CancelFunc
	wake    chan struct{}
	process atomic.Uint32  // of the client
	joined  sync.WaitGroup // consumers that have not been abandoned or suspended
	done    chan struct{}  // closed when the stream has ended and all consumers have left or are suspended
	paused  bool           // the client has confirmed a pause; guarded by server.mu

	replicaKeepsUp atomic.Bool // as the client's last message says

	mu        sync.Mutex
	consumers map[uint64]*servedConsumer // nil once the stream has ended
	out       []*datagrouppb.ConsumerEvent
	bytes     int // of out
	throttled []*servedConsumer
	// bodiesUntil has the topics whose records the client has failed to read from its replica.
	bodiesUntil map[kernel.TopicID]time.Time
}

// Consume implements datagrouppb.StreamsServer.
func (s *server) Consume(stream datagrouppb.Streams_ConsumeServer) error {
	hello, err := stream.Recv()
	if err != nil {
		return err
	}
	c := &consumerServer{
		server:    s,
		wake:      make(chan struct{}, 1),
		done:      make(chan struct{}),
		consumers: make(map[uint64]*servedConsumer),
	}
	c.process.Store(hello.Process)
	c.ctx, c.cancel = context.WithCancel(stream.Context())
	defer c.cancel()
	defer context.AfterFunc(s.link.ctx, c.cancel)()

	s.mu.Lock()
	previous := s.consumerServers[hello.Client]
	s.consumerServers[hello.Client] = c
	if s.pauses > 0 {
		c.setPaused(true)
	}
	s.mu.Unlock()
	if previous != nil { // its consumers must be suspended before their successors join
		previous.cancel()
		<-previous.done
	}
	go c.watch(hello.Client, hello.Stream)
	if err := stream.Send(&datagrouppb.ConsumerEvents{Leader: s.link.leader, Epoch: s.link.recoveryEpoch}); err != nil {
		return err
	}
	go c.receive(stream)
	for {
		ended := c.ctx.Err() != nil // the events so far are still sent
		if events := c.next(); len(events) > 0 {
			if err := stream.Send(&datagrouppb.ConsumerEvents{Events: events}); err != nil {
				return err
			}
			continue
		}
		if ended {
			return rpc.ErrNotLeader
		}

		select {
		case <-c.wake:
		case <-c.ctx.Done():
		}
	}
}

// watch suspends the consumers when the stream or the client's process ends, and abandons those that do not join again.
// It has its own goroutine, because the send loop in Consume blocks while the client is unresponsive.
func (c *consumerServer) watch(client, stream uint64) {
	s := c.server
	for c.ctx.Err() == nil {
		// The channel is taken before the check, so that a change in between ends the wait below.
		changed := s.router.Changed()
		if id := kernel.ProcessID(c.process.Load()); id != 0 {
			if _, _, gone := s.router.Locate(kernel.Location{Process: id}); gone {
				c.cancel()
			}
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
		}
	}

	c.mu.Lock()
	consumers := c.consumers
	c.consumers = nil
	c.mu.Unlock()

	for _, c := range consumers {
		go c.suspend()
	}
	c.joined.Wait()
	close(c.done)

	s.mu.Lock()
	// A newer stream of the same client may have replaced this one already.
	if s.consumerServers[client] == c {
		delete(s.consumerServers, client)
		s.changed.Broadcast()
	}
	s.mu.Unlock()

	// A suspended consumer keeps its records, so that a broken stream causes no redelivery if the client
	// joins again. Abandon does nothing to a consumer that such a join has taken over.
	var suspended []Suspender
	for _, served := range consumers {
		if inner, ok := served.inner.(Suspender); ok {
			suspended = append(suspended, inner)
		}
	}
	if len(suspended) > 0 {
		s.awaitClaims(kernel.ProcessID(c.process.Load()), stream)
	}
	for _, inner := range suspended {
		go inner.Abandon()
	}
}

// setPaused tells the client about a pause or its end. The caller holds server.mu.
func (c *consumerServer) setPaused(paused bool) {
	c.paused = false
	c.emit(&datagrouppb.ConsumerEvent{Event: &datagrouppb.ConsumerEvent_Paused{Paused: paused}})
}

func eventSize(e *datagrouppb.ConsumerEvent) int {
	return entryOverhead + len(e.GetDeliveries().GetRecords()) + len(e.GetReply().GetDeliveries().GetRecords())
}

func (c *consumerServer) emit(e *datagrouppb.ConsumerEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.emitLocked(e)
}

func (c *consumerServer) emitLocked(e *datagrouppb.ConsumerEvent) {
	if c.consumers != nil {
		c.out = append(c.out, e)
		c.bytes += eventSize(e)
		wakeup.Signal(c.wake)
	}
}

// next takes the events of one message, and restores the consumers' credit if that makes room.
func (c *consumerServer) next() []*datagrouppb.ConsumerEvent {
	c.mu.Lock()
	defer c.mu.Unlock()

	n, size := 0, 0
	for ; n < len(c.out) && size < batchBytes; n++ {
		size += eventSize(c.out[n])
	}

	events := append([]*datagrouppb.ConsumerEvent(nil), c.out[:n]...)
	clear(c.out[:n])
	c.out, c.bytes = c.out[n:], c.bytes-size

	if c.bytes <= outboxBytes/2 {
		for _, served := range c.throttled {
			served.throttled = false
			served.grant()
		}
		c.throttled = nil
	}
	return events
}

func (c *consumerServer) receive(stream datagrouppb.Streams_ConsumeServer) {
	defer c.cancel()
	for {
		msg, err := stream.Recv()
		if err != nil {
			return
		}
		c.process.Store(msg.Process)
		c.replicaKeepsUp.Store(msg.ReplicaKeepsUp)
		for _, r := range msg.Requests {
			c.handle(r)
		}
	}
}

// handle applies a request in stream order. Only calls that wait get a goroutine.
func (c *consumerServer) handle(r *datagrouppb.ConsumerRequest) {
	c.mu.Lock()
	served := c.consumers[r.Consumer]
	switch {
	case r.GetJoin() != nil && served == nil && c.consumers != nil:
		served = &servedConsumer{stream: c, id: r.Consumer, topic: kernelpb.TopicID(r.GetJoin().Topic), pull: r.GetJoin().Pull}
		served.joining.Lock()
		c.consumers[served.id] = served
		c.joined.Add(1)
	case r.GetAction() == datagrouppb.ConsumerAction_CONSUMER_ACTION_FORGET:
		delete(c.consumers, r.Consumer)
	}
	joined := served != nil && served.inner != nil
	c.mu.Unlock()

	if joined {
		served.update(r)
	}
	if r.GetAction() == datagrouppb.ConsumerAction_CONSUMER_ACTION_PAUSED {
		c.server.mu.Lock()
		c.paused = true
		c.server.changed.Broadcast()
		c.server.mu.Unlock()
	}
	switch {
	case r.Call == nil:
	case r.GetBodies() != nil:
		c.sendBodies(r.GetBodies())
	case r.GetRecords() != nil:
		go c.sendRecords(r)
	case r.GetAction() == datagrouppb.ConsumerAction_CONSUMER_ACTION_SYNC_ACKS:
		go func() {
			c.reply(r, &datagrouppb.ConsumerReply{Error: kernelpb.NewError(c.server.group.SyncAcks(c.ctx))})
		}()
	case served == nil:
		c.reply(r, &datagrouppb.ConsumerReply{})
	default:
		go served.call(r)
	}
}

func (c *consumerServer) reply(r *datagrouppb.ConsumerRequest, reply *datagrouppb.ConsumerReply) {
	reply.CallId = r.CallId
	if r.CallId != 0 {
		c.emit(&datagrouppb.ConsumerEvent{Event: &datagrouppb.ConsumerEvent_Reply{Reply: reply}})
	}
}

// servedConsumer is a consumer of the local Group whose client is on another node.
type servedConsumer struct {
	stream *consumerServer
	id     uint64
	topic  kernel.TopicID
	pull   bool
	lost   []kernel.RecordID // only Join writes it

	joining sync.Mutex // held until Join has returned

	// stream.mu guards these.
	inner     Consumer // nil until it has joined
	proxy     *kernel.SharedPrefetch
	credit    int // granted by the client and not delivered
	given     int // the part of credit that inner has
	throttled bool
}

// grant gives inner the credit that it should have. The caller holds stream.mu.
func (c *servedConsumer) grant() {
	want := c.credit
	if c.throttled {
		want = min(want, 0)
	}
	c.inner.Credit(want - c.given)
	c.given = want
}

// update applies the parts of a request that need no reply: credit, acks, QoS 2 calls, capacity and prefetch.
func (served *servedConsumer) update(r *datagrouppb.ConsumerRequest) {
	c := served.stream
	c.mu.Lock()
	proxy := served.proxy

	// Withdrawn credit precedes the acks, which may requeue records; new credit follows them.
	served.credit += int(r.Credit)
	if r.GetRecall() != nil {
		served.credit = 0
	}
	if served.credit < served.given {
		served.grant()
	}
	c.mu.Unlock()

	for _, a := range r.Acks {
		served.inner.SettleAck(decodeAck(a))
	}
	for _, q := range r.Qos2 {
		id := kernel.QoS2ID{PacketID: uint16(q.PacketId), Count: q.Count}
		callQoS2(served.inner, qos2Call{q.Kind, id, kernel.RecordID{Partition: q.Partition, Offset: q.Offset}})
	}

	if r.Capacity != nil {
		served.inner.SetCapacity(int(*r.Capacity))
	}
	if r.Credit > 0 {
		c.mu.Lock()
		served.grant()
		c.mu.Unlock()
	}
	if r.Prefetch > 0 && proxy != nil {
		proxy.Put(int(r.Prefetch))
	}
}

// call runs the call of r and replies.
func (served *servedConsumer) call(r *datagrouppb.ConsumerRequest) {
	c, reply := served.stream, &datagrouppb.ConsumerReply{}
	var err error
	switch call := r.Call.(type) {
	case *datagrouppb.ConsumerRequest_Join:
		err = served.join(call.Join, reply)
	case *datagrouppb.ConsumerRequest_Acquire:
		err = served.inner.Acquire(int(call.Acquire), func(batch []kernel.Delivery, ready int64) {
			reply.Deliveries, reply.Ready = encodeDeliveries(batch), ready
		})
	case *datagrouppb.ConsumerRequest_Commit:
		var acks []kernel.Ack
		for _, a := range call.Commit.GetAcks() {
			acks = append(acks, decodeAck(a))
		}
		err = served.inner.Commit(c.ctx, acks)
	case *datagrouppb.ConsumerRequest_Reacquire:
		reply.Held = served.inner.Reacquire(decodeIDs(call.Reacquire))
	case *datagrouppb.ConsumerRequest_Recall:
		served.inner.Reacquire(nil) // waits for a delivery in progress
		c.mu.Lock()
		served.credit = 0 // that delivery is returned too
		served.grant()
		c.mu.Unlock()
	case *datagrouppb.ConsumerRequest_Read:
		for _, id := range decodeIDs(call.Read) {
			_, err = served.inner.Read(id, func(v *kernel.View) {
				reply.Deliveries = encodeDeliveries([]kernel.Delivery{{Record: v}})
			})
		}
	case *datagrouppb.ConsumerRequest_Action:
		switch call.Action {
		case datagrouppb.ConsumerAction_CONSUMER_ACTION_STOP:
			served.inner.Stop()
		case datagrouppb.ConsumerAction_CONSUMER_ACTION_SUSPEND:
			suspend(served.inner)
		case datagrouppb.ConsumerAction_CONSUMER_ACTION_LEAVE:
			served.inner.Leave()
		case datagrouppb.ConsumerAction_CONSUMER_ACTION_FORGET:
			served.forget()
		case datagrouppb.ConsumerAction_CONSUMER_ACTION_SHARE_PREFETCH:
			// The client ignores the second reply.
			served.inner.SetSharedPrefetch(served.newProxy(), func() int {
				c.reply(r, &datagrouppb.ConsumerReply{})
				return 0
			})
		}
	}

	if err != nil && c.ctx.Err() != nil {
		err = errStreamEnded
	}
	reply.Error = kernelpb.NewError(err)
	c.reply(r, reply)
}

func (served *servedConsumer) join(msg *datagrouppb.ConsumerJoin, reply *datagrouppb.ConsumerReply) error {
	defer served.joining.Unlock()

	c, req := served.stream, decodeJoin(msg)
	if msg.SharedPrefetch {
		req.Options.SharedPrefetch = served.newProxy()
	}
	inner, err := c.server.group.Join(c.ctx, req, served)
	if err != nil {
		return err
	}

	reply.Lost, reply.ReplayStart = encodeIDs(served.lost), inner.ReplayStart()
	c.mu.Lock()
	defer c.mu.Unlock()
	served.inner, served.lost = inner, nil
	return nil
}

// forget abandons the consumer. It is called once, by the goroutine that removes it from the stream.
func (c *servedConsumer) forget() {
	defer c.stream.joined.Done()
	c.joining.Lock()
	defer c.joining.Unlock()
	if c.inner != nil {
		abandon(c.inner)
	}
}

// suspend is called in place of forget when the stream has ended. A consumer that competes for records is suspended, so
// that it keeps them until its node joins again. Any other consumer is abandoned.
func (c *servedConsumer) suspend() {
	defer c.stream.joined.Done()
	c.joining.Lock()
	defer c.joining.Unlock()

	if inner, ok := c.inner.(Suspender); ok {
		inner.Suspend()
	} else if c.inner != nil {
		abandon(c.inner)
	}
}

// newProxy returns the leader's stand-in for a shared prefetch limit that is kept on the client's node. The proxy sends
// events to ask that node for prefetch units, and to return those that it has not used.
func (served *servedConsumer) newProxy() *kernel.SharedPrefetch {
	c := served.stream
	proxy := kernel.NewPrefetchProxy(func(unused, wanted int) {
		if unused > 0 {
			c.emit(&datagrouppb.ConsumerEvent{
				Consumer: served.id,
				Event:    &datagrouppb.ConsumerEvent_PrefetchUnused{PrefetchUnused: uint32(unused)},
			})
		} else {
			c.emit(&datagrouppb.ConsumerEvent{
				Consumer: served.id,
				Event:    &datagrouppb.ConsumerEvent_PrefetchWanted{PrefetchWanted: uint32(wanted)},
			})
		}
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	served.proxy = proxy
	return proxy
}

// Deliver implements kernel.Receiver.
func (served *servedConsumer) Deliver(batch []kernel.Delivery) {
	c, msg := served.stream, served.encode(batch)
	c.mu.Lock()
	defer c.mu.Unlock()
	served.credit -= len(batch)
	served.given -= len(batch)
	c.emitLocked(&datagrouppb.ConsumerEvent{Consumer: served.id, Event: &datagrouppb.ConsumerEvent_Deliveries{Deliveries: msg}})
	served.throttle()
}

// Admit implements kernel.FlowController.
func (c *servedConsumer) Admit(int, int) bool {
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	return c.pull || !c.throttle()
}

// throttle withdraws the consumer's credit if at least outboxBytes wait to be sent, and reports whether that is the
// case. The caller holds stream.mu.
func (served *servedConsumer) throttle() bool {
	c := served.stream
	if c.bytes < outboxBytes {
		return false
	}
	if !served.throttled {
		served.throttled = true
		c.throttled = append(c.throttled, served)
		served.grant()
	}
	return true
}

// Ended implements kernel.Receiver.
func (c *servedConsumer) Ended(reason error) {
	c.stream.emit(&datagrouppb.ConsumerEvent{
		Consumer: c.id,
		Event:    &datagrouppb.ConsumerEvent_Ended{Ended: kernelpb.NewError(reason)},
	})
}

// Overdue implements kernel.OverdueReceiver.
func (c *servedConsumer) Overdue(records []kernel.RecordID) {
	event := &datagrouppb.ConsumerEvent_Overdue{Overdue: encodeIDs(records)}
	c.stream.emit(&datagrouppb.ConsumerEvent{Consumer: c.id, Event: event})
}

// SetActive implements kernel.RoleReceiver.
func (c *servedConsumer) SetActive(active bool) {
	c.stream.emit(&datagrouppb.ConsumerEvent{Consumer: c.id, Event: &datagrouppb.ConsumerEvent_Active{Active: active}})
}

// Lost implements kernel.Holder.
func (c *servedConsumer) Lost(records []kernel.RecordID) { c.lost = append(c.lost, records...) }

// Bound implements kernel.QoS2Receiver.
func (c *servedConsumer) Bound(ids []uint16, err error) {
	c.outcome(datagrouppb.QoS2Call_BIND, ids, err)
}

// Received implements kernel.QoS2Receiver.
func (c *servedConsumer) Received(ids []uint16, err error) {
	c.outcome(datagrouppb.QoS2Call_ACCEPT, ids, err)
}

func (c *servedConsumer) outcome(kind datagrouppb.QoS2Call_Kind, ids []uint16, err error) {
	msg := &datagrouppb.QoS2Outcome{Kind: kind, Error: kernelpb.NewError(err)}
	for _, id := range ids {
		msg.PacketIds = append(msg.PacketIds, uint32(id))
	}
	c.stream.emit(&datagrouppb.ConsumerEvent{Consumer: c.id, Event: &datagrouppb.ConsumerEvent_Qos2{Qos2: msg}})
}
