package datagroup

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// maxRequests is the number of requests in one message on a member stream.
const maxRequests = 1024

var errStreamEnded = kernel.Errorf(kernel.CodeUnknown, "", "", "the outcome is unknown: the connection to the leader of the data group was lost")

// memberStream is the client's side of a member stream. One goroutine receives its events and
// calls all Receivers, which never block, so a slow consumer delays no other.
type memberStream struct {
	link    *link // ends after the last event was handled
	cancel  context.CancelFunc
	wake    chan struct{}
	decoded decodedDeliveries // only receive uses it

	mu      sync.Mutex
	out     []*datagrouppb.MemberRequest
	members map[uint64]*remoteMember
	calls   map[uint64]func(*datagrouppb.MemberReply)
	lastID  uint64 // of a member or call
	ended   bool
	acked   uint64 // acks so far
	synced  uint64 // acks that the leader is known to have
}

func (g *group) openMembers() (*memberStream, error) {
	c := g.client
	ctx, cancel := context.WithCancel(c.ctx)
	defer time.AfterFunc(openTimeout, cancel).Stop()
	stream, err := g.streams().Consume(ctx)
	if err == nil {
		_ = stream.Send(&datagrouppb.MemberRequests{Client: c.id, Process: c.process.Load()}) // Recv gets the cause
		_, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return nil, rpc.Error(err)
	}
	s := &memberStream{
		cancel: cancel, wake: make(chan struct{}, 1),
		members: make(map[uint64]*remoteMember), calls: make(map[uint64]func(*datagrouppb.MemberReply)),
	}
	linked, unlink := context.WithCancel(context.Background())
	s.link = newLink(linked, s.join)
	go s.send(stream, c)
	go func() {
		err := s.receive(stream)
		c.cfg.Logger.Debug().Err(err).Stringer("group", g.loc).Msg("lost the stream to a leader; consumers join again")
		cancel()
		s.end()
		unlink()
	}()
	return s, nil
}

func (s *memberStream) send(stream datagrouppb.Streams_ConsumeClient, c *Client) {
	for {
		s.mu.Lock()
		n := min(len(s.out), maxRequests)
		requests := s.out[:n:n]
		if s.out = s.out[n:]; len(s.out) == 0 {
			s.out = nil
		}
		s.mu.Unlock()
		if n > 0 {
			if stream.Send(&datagrouppb.MemberRequests{Process: c.process.Load(), Requests: requests}) != nil {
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

// request returns an unsent request of a member to which acks, credit or a call can be added. The
// caller holds mu.
func (s *memberStream) request(member uint64) *datagrouppb.MemberRequest {
	if n := len(s.out); n > 0 && s.out[n-1].Member == member && s.out[n-1].Call == nil {
		return s.out[n-1]
	}
	r := &datagrouppb.MemberRequest{Member: member}
	if !s.ended {
		s.out = append(s.out, r)
		signal(s.wake)
	}
	return r
}

// start sends the call of req. Unless the stream ends first, onReply runs in order with the
// deliveries; it may be nil if no reply is needed. The caller holds mu.
func (s *memberStream) start(req *datagrouppb.MemberRequest, onReply func(*datagrouppb.MemberReply)) {
	r := s.request(req.Member)
	r.Call = req.Call
	if onReply != nil && !s.ended {
		s.lastID++
		r.CallId, s.calls[s.lastID] = s.lastID, onReply
	}
}

// call is start that waits for the reply and returns its error. onReply, which may be nil, gets
// only a successful one, and may still run after ctx has ended.
func (s *memberStream) call(ctx context.Context, req *datagrouppb.MemberRequest, onReply func(*datagrouppb.MemberReply) error) error {
	done := make(chan error, 1)
	s.mu.Lock()
	s.start(req, func(reply *datagrouppb.MemberReply) {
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
		return kernel.Errorf(kernel.CodeUnknown, "", "", "the outcome is unknown: %v", ctx.Err())
	case <-s.link.ctx.Done():
	}
	select {
	case err := <-done:
		return err
	default:
		return errStreamEnded
	}
}

func action(member uint64, a datagrouppb.MemberAction) *datagrouppb.MemberRequest {
	return &datagrouppb.MemberRequest{Member: member, Call: &datagrouppb.MemberRequest_Action{Action: a}}
}

// syncAcks waits until the leader has the acks made so far, or cannot get them.
func (s *memberStream) syncAcks(ctx context.Context) {
	s.mu.Lock()
	acked, synced := s.acked, s.synced
	s.mu.Unlock()
	if acked > synced && s.call(ctx, action(0, datagrouppb.MemberAction_MEMBER_ACTION_SYNC), nil) == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.synced = max(s.synced, acked)
	}
}

func (s *memberStream) receive(stream datagrouppb.Streams_ConsumeClient) error {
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

func (s *memberStream) handle(e *datagrouppb.MemberEvent) error {
	s.mu.Lock()
	m, onReply := s.members[e.Member], s.calls[e.GetReply().GetCallId()]
	delete(s.calls, e.GetReply().GetCallId())
	s.mu.Unlock()
	if onReply != nil {
		onReply(e.GetReply())
	} else if e, ok := e.Event.(*datagrouppb.MemberEvent_Paused); ok {
		if s.link.setPaused(e.Paused); e.Paused {
			s.mu.Lock()
			s.start(action(0, datagrouppb.MemberAction_MEMBER_ACTION_PAUSED), nil)
			s.mu.Unlock()
		}
	}
	if m == nil {
		return nil
	}
	switch e := e.Event.(type) {
	case *datagrouppb.MemberEvent_Deliveries:
		batch, err := s.decoded.decode(e.Deliveries)
		if err != nil {
			return err
		}
		m.deliver(batch)
	case *datagrouppb.MemberEvent_Ended:
		m.end(e.Ended.Err())
	case *datagrouppb.MemberEvent_Qos2:
		ids := make([]uint16, len(e.Qos2.PacketIds))
		for i, id := range e.Qos2.PacketIds {
			ids[i] = uint16(id)
		}
		reportQoS2(m.to, e.Qos2.Kind, ids, e.Qos2.Error.Err())
	case *datagrouppb.MemberEvent_PrefetchWanted:
		s.mu.Lock()
		m.wanted = int(e.PrefetchWanted)
		s.mu.Unlock()
		m.borrow()
	case *datagrouppb.MemberEvent_PrefetchUnused:
		m.repay(int(e.PrefetchUnused))
	}
	return nil
}

// end closes the stream's members and frees the units that the leader still had.
func (s *memberStream) end() {
	s.mu.Lock()
	members := s.members
	s.ended, s.members, s.calls, s.out = true, nil, nil, nil
	s.mu.Unlock()
	for _, m := range members {
		m.close()
		m.repay(allUnits)
	}
}

// join implements Group.Join at the stream's leader.
func (s *memberStream) join(ctx context.Context, req *JoinRequest, to kernel.Receiver) (Member, error) {
	m := &remoteMember{stream: s, to: to, auto: req.Options.AutoSettle, ordered: req.ordered(), pool: req.Options.SharedPrefetch}
	m.qos2Methods.caller = m
	s.mu.Lock()
	if s.ended {
		s.mu.Unlock()
		return nil, errStreamEnded
	}
	s.lastID++
	m.id, s.members[s.lastID] = s.lastID, m
	s.mu.Unlock()

	var lost []kernel.RecordID
	call := &datagrouppb.MemberRequest{Member: m.id, Call: &datagrouppb.MemberRequest_Join{Join: encodeJoin(req)}}
	err := s.call(ctx, call, func(reply *datagrouppb.MemberReply) error {
		m.replayStart, lost = reply.ReplayStart, decodeIDs(reply.Lost)
		return nil
	})
	if err != nil {
		m.close()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.members, m.id)
		s.start(action(m.id, datagrouppb.MemberAction_MEMBER_ACTION_FORGET), nil)
		return nil, err
	}
	if to, ok := to.(kernel.Holder); ok && len(lost) > 0 {
		to.Lost(lost)
	}
	return m, nil
}
