package datagroup

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// maxRequests is the number of requests in one message on a consumer stream.
const maxRequests = 1024

var errStreamEnded = kernel.NewError(kernel.CodeUnknown,
	"the outcome is unknown: the connection to the leader of the data group was lost")

// consumerStream is the client's side of a consumer stream. One goroutine receives its events and
// calls the Receivers, which never block, so a slow consumer delays no other. See deferredEvents for events that must wait.
type consumerStream struct {
	group   *group
	link    *link // ends after the last event was handled
	cancel  context.CancelFunc
	wake    chan struct{}
	decoded decodedDeliveries // only receive uses it

	deferring sync.WaitGroup // the goroutines of the consumers

	mu        sync.Mutex
	out       []*datagrouppb.ConsumerRequest
	consumers map[uint64]*remoteConsumer
	calls     map[uint64]awaitedReply
	lastID    uint64 // of a consumer or call
	ended     bool
	acked     uint64 // acks so far
	synced    uint64 // acks that the leader is known to have

	own           ownReplica
	deferredBytes int // of the bodies in all deferredEvents
}

// awaitedReply belongs to a call that waits for its reply.
type awaitedReply struct {
	consumer *remoteConsumer // nil for a call about the whole stream
	onReply  func(*datagrouppb.ConsumerReply)
}

func (g *group) openConsumers() (*consumerStream, error) {
	c := g.client
	ctx, cancel := context.WithCancel(c.ctx)
	defer time.AfterFunc(openTimeout, cancel).Stop()

	var hello *datagrouppb.ConsumerEvents
	number := c.streams.Add(1)
	stream, err := g.streams().Consume(ctx)
	if err == nil {
		// Recv gets the cause
		_ = stream.Send(&datagrouppb.ConsumerRequests{Client: c.id, Process: c.process.Load(), Stream: number})
		hello, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return nil, rpc.Error(err)
	}

	s := &consumerStream{
		group:     g,
		cancel:    cancel,
		wake:      make(chan struct{}, 1),
		consumers: make(map[uint64]*remoteConsumer),
		calls:     make(map[uint64]awaitedReply),
		own:       ownReplica{keepsUp: g.replica(hello.Epoch) != nil, failures: make(map[kernel.TopicID]*topicFailures)},
	}
	linked, unlink := context.WithCancel(context.Background())
	s.link = c.newLink(linked, hello.Leader, s.join, func(ctx context.Context) error {
		return s.call(ctx, action(0, datagrouppb.ConsumerAction_CONSUMER_ACTION_SYNC_ACKS), nil)
	})
	s.link.stream = number
	s.link.recoveryEpoch = hello.Epoch
	go s.send(stream, c)
	go func() {
		err := s.receive(stream)
		c.cfg.Logger.Debug().Err(err).Stringer("location", g.loc).Msg("lost the stream to a leader; consumers join again")
		cancel()
		s.awaitDeferred()
		s.end()
		unlink()
	}()
	return s, nil
}

func (s *consumerStream) send(stream datagrouppb.Streams_ConsumeClient, c *Client) {
	for {
		s.mu.Lock()
		n := min(len(s.out), maxRequests)
		requests := s.out[:n:n]
		s.out = s.out[n:]
		if len(s.out) == 0 {
			s.out = nil
		}
		keepsUp := s.own.keepsUp
		s.mu.Unlock()

		if n > 0 {
			if stream.Send(&datagrouppb.ConsumerRequests{Process: c.process.Load(), Requests: requests, ReplicaKeepsUp: keepsUp}) != nil {
				return // receive gets the cause
			}
			continue
		}

		select {
		case <-s.wake:
		case <-s.link.ctx.Done():
			return
		}
	}
}

// request returns an unsent request of a consumer to which acks, credit or a call can be added. The
// caller holds mu.
func (s *consumerStream) request(consumer uint64) *datagrouppb.ConsumerRequest {
	if n := len(s.out); n > 0 && s.out[n-1].Consumer == consumer && s.out[n-1].Call == nil {
		return s.out[n-1]
	}
	r := &datagrouppb.ConsumerRequest{Consumer: consumer}
	if !s.ended {
		s.out = append(s.out, r)
		wakeup.Signal(s.wake)
	}
	return r
}

// start sends the call of req. Unless the stream ends first, onReply runs in order with the
// deliveries; it may be nil if no reply is needed. The caller holds mu.
func (s *consumerStream) start(req *datagrouppb.ConsumerRequest, onReply func(*datagrouppb.ConsumerReply)) {
	r := s.request(req.Consumer)
	r.Call = req.Call
	if onReply != nil && !s.ended {
		s.lastID++
		r.CallId = s.lastID
		s.calls[r.CallId] = awaitedReply{s.consumers[req.Consumer], onReply}
	}
}

// call sends the call of req, waits for the reply and returns its error. onReply, which may be nil, gets only a
// successful reply, and may still run after ctx has ended.
func (s *consumerStream) call(
	ctx context.Context,
	req *datagrouppb.ConsumerRequest,
	onReply func(*datagrouppb.ConsumerReply) error,
) error {
	done := make(chan error, 1)
	s.mu.Lock()
	s.start(req, func(reply *datagrouppb.ConsumerReply) {
		err := reply.Error.Err()
		if err == nil && onReply != nil {
			err = onReply(reply)
		}
		done <- err
	})
	s.mu.Unlock()

	// Only the end of the stream guarantees that no delivery follows an unanswered call.
	defer time.AfterFunc(rpc.Timeout+openTimeout, s.cancel).Stop()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return kernel.NewError(kernel.CodeUnknown, "the outcome is unknown: %v", ctx.Err())
	case <-s.link.ctx.Done():
	}

	select {
	case err := <-done:
		return err
	default:
		return errStreamEnded
	}
}

func action(consumer uint64, a datagrouppb.ConsumerAction) *datagrouppb.ConsumerRequest {
	return &datagrouppb.ConsumerRequest{Consumer: consumer, Call: &datagrouppb.ConsumerRequest_Action{Action: a}}
}

// syncAcks waits until the leader has the acks made so far, or cannot get them.
func (s *consumerStream) syncAcks(ctx context.Context) {
	s.mu.Lock()
	acked, synced := s.acked, s.synced
	s.mu.Unlock()
	if acked > synced && s.call(ctx, action(0, datagrouppb.ConsumerAction_CONSUMER_ACTION_SYNC), nil) == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.synced = max(s.synced, acked)
	}
}

func (s *consumerStream) receive(stream datagrouppb.Streams_ConsumeClient) error {
	for {
		msg, err := stream.Recv()
		if err != nil {
			return rpc.Error(err)
		}
		for _, e := range msg.Events {
			if err := s.handle(e); err != nil {
				return err
			}
		}
		clear(s.decoded.views) // they alias msg
	}
}

func (s *consumerStream) handle(e *datagrouppb.ConsumerEvent) error {
	s.sample(e.GetDeliveries())

	s.mu.Lock()
	call := s.calls[e.GetReply().GetCallId()]
	delete(s.calls, e.GetReply().GetCallId())
	c := cmp.Or(call.consumer, s.consumers[e.Consumer])
	isDeferred := c != nil && c.deferEvent(e, call.onReply)
	s.mu.Unlock()

	if isDeferred {
		return nil
	}
	if call.onReply != nil {
		call.onReply(e.GetReply())
	} else if e, ok := e.Event.(*datagrouppb.ConsumerEvent_Paused); ok {
		s.link.setPaused(e.Paused)
		// setPaused has held back the acks and QoS 2 calls, so the leader can be told that none will follow.
		if e.Paused {
			s.mu.Lock()
			s.start(action(0, datagrouppb.ConsumerAction_CONSUMER_ACTION_PAUSED), nil)
			s.mu.Unlock()
		}
	}

	// The event is about the whole stream, or about a consumer that this side has forgotten.
	if c == nil {
		return nil
	}
	return c.handle(e, &s.decoded)
}

// handle passes an event without references to the consumer. It decodes deliveries into decoded.
func (c *remoteConsumer) handle(e *datagrouppb.ConsumerEvent, decoded *decodedDeliveries) error {
	s := c.stream
	switch e := e.Event.(type) {
	case *datagrouppb.ConsumerEvent_Deliveries:
		batch, err := decoded.decode(e.Deliveries)
		if err != nil {
			return err
		}
		s.group.client.deliveries.fromLeader.Add(uint64(c.deliver(batch)))
	case *datagrouppb.ConsumerEvent_Ended:
		c.end(e.Ended.Err())
	case *datagrouppb.ConsumerEvent_Overdue:
		kernel.ReportOverdue(c.to, decodeIDs(e.Overdue))
	case *datagrouppb.ConsumerEvent_Active:
		kernel.ReportRole(c.to, e.Active)
	case *datagrouppb.ConsumerEvent_Qos2:
		ids := make([]uint16, len(e.Qos2.PacketIds))
		for i, id := range e.Qos2.PacketIds {
			ids[i] = uint16(id)
		}
		reportQoS2(c.to, e.Qos2.Kind, ids, e.Qos2.Error.Err())
	case *datagrouppb.ConsumerEvent_PrefetchWanted:
		s.mu.Lock()
		c.wanted = int(e.PrefetchWanted)
		s.mu.Unlock()
		c.borrow()
	case *datagrouppb.ConsumerEvent_PrefetchUnused:
		c.repay(int(e.PrefetchUnused))
	}
	return nil
}

// end closes the stream's consumers and frees the shared prefetch units that they had lent to the leader.
func (s *consumerStream) end() {
	s.mu.Lock()
	consumers := s.consumers
	s.ended = true
	s.consumers = nil
	s.calls = nil
	s.out = nil
	s.mu.Unlock()
	for _, c := range consumers {
		c.close()
		c.repay(allUnits)
	}
}

// join implements Group.Join at the stream's leader.
func (s *consumerStream) join(ctx context.Context, req *JoinRequest, to kernel.Receiver) (Consumer, error) {
	c := &remoteConsumer{stream: s, to: to, topic: req.Topic, isInbox: req.IsInbox(), pool: req.Options.SharedPrefetch}
	c.qos2Methods.caller = c
	s.mu.Lock()
	if s.ended {
		s.mu.Unlock()
		return nil, errStreamEnded
	}
	s.lastID++
	c.id, s.consumers[s.lastID] = s.lastID, c
	s.mu.Unlock()

	var lost []kernel.RecordID
	call := &datagrouppb.ConsumerRequest{Consumer: c.id, Call: &datagrouppb.ConsumerRequest_Join{Join: encodeJoin(req)}}
	err := s.call(ctx, call, func(reply *datagrouppb.ConsumerReply) error {
		c.replayStart, lost = reply.ReplayStart, decodeIDs(reply.Lost)
		return nil
	})
	if err != nil {
		c.close()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.consumers, c.id)
		s.start(action(c.id, datagrouppb.ConsumerAction_CONSUMER_ACTION_FORGET), nil)
		return nil, err
	}
	if to, ok := to.(kernel.Holder); ok && len(lost) > 0 {
		to.Lost(lost)
	}
	return c, nil
}
