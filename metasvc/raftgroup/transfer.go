package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// The library takes no command while a transfer is under way, and that goes on after it has been
// reported as failed: until the member answers, and until what sends the log to it looks up,
// which it never does if the leadership ends before. So none is begun to a member that does not
// keep up, and its answer is not waited for long.

var (
	errNoHeir = fmt.Errorf("%w: the leadership is handed only to a voter that answers and keeps up with the log", ErrNotApplied)
	errStuck  = errors.New("a transfer of an earlier leadership does not end")
)

// lookPart of a heartbeat timeout is how often it is looked whether a member has become fit.
const lookPart = 50

// TransferLeadership is TransferLeadershipTo for any voter.
func (g *Group) TransferLeadership(ctx context.Context) error { return g.transfer(ctx, g.voters()) }

// TransferLeadershipTo hands the leadership to the voter of that id, and returns when
// this node no longer leads. Meanwhile proposals get ErrNotApplied. That is also the error if the
// voter is not seen to keep up within a heartbeat timeout; nothing has been disturbed then.
func (g *Group) TransferLeadershipTo(ctx context.Context, serverID string) error {
	for _, s := range g.voters() {
		if s.ID == serverID {
			return g.transfer(ctx, []Server{s})
		}
	}
	return fmt.Errorf("raftgroup: transfer: %q is no other voter of group %d", serverID, g.cfg.Group.ID())
}

// Answers returns nil if a member answers this leader, now or within a heartbeat timeout: it is
// worth to prepare a transfer.
func (g *Group) Answers(ctx context.Context, serverID string) error {
	_, err := g.awaitFit(ctx, []Server{{ID: serverID}}, g.answers)
	return err
}

func (g *Group) answers(m straggler) bool {
	return m.back == nil && time.Since(m.answered) < g.cfg.Timing.Heartbeat/2
}

// keepsUp allows for the pauses of the library, which are up to twice Timing.Commit at rest.
func (g *Group) keepsUp(m straggler) bool {
	return g.answers(m) && time.Since(m.fed) < 2*g.cfg.Timing.Commit+g.cfg.Timing.Heartbeat/beatPart
}

// awaitFit returns the most advanced of some members that is fit, or becomes so within a
// heartbeat timeout.
func (g *Group) awaitFit(ctx context.Context, some []Server, fit func(straggler) bool) (Server, error) {
	tick := time.NewTicker(g.cfg.Timing.Heartbeat / lookPart)
	defer tick.Stop()
	sent := g.sent.Load()
	for look := 0; look < lookPart && sent != nil; look++ {
		if g.raft.Load().State() != raft.Leader {
			return Server{}, ClassifyError(raft.ErrNotLeader)
		}
		best, upTo := -1, uint64(0)
		for i, s := range some {
			if m := sent.known(raft.ServerID(s.ID)); fit(m) && m.upTo >= upTo {
				best, upTo = i, m.upTo
			}
		}
		if best >= 0 {
			return some[best], nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return Server{}, ctx.Err()
		}
	}
	return Server{}, errNoHeir
}

// transfer gives the leadership to one of some voters. There is no lease until that is over,
// whatever becomes of the context.
func (g *Group) transfer(ctx context.Context, some []Server) error {
	to, err := g.awaitFit(ctx, some, g.keepsUp)
	if err != nil {
		return err
	}
	return g.call(ctx, func(r *raft.Raft) raft.Future {
		g.lease.Suspend()
		id := raft.ServerID(to.ID)
		return handover{r.LeadershipTransferToServer(id, raft.ServerAddress(to.Address)), g, id}
	})
}

// handover is the future of a transfer.
type handover struct {
	raft.Future
	g  *Group
	to raft.ServerID
}

func (h handover) Error() error {
	defer h.g.lease.Resume()
	defer h.g.sent.Load().doubt(h.to)
	return h.Future.Error()
}

// doubt has a member show anew that it keeps up.
func (s *stragglers) doubt(id raft.ServerID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.of(id).fed = time.Time{}
}

// TimeoutNow implements raft.Transport. A call that takes too long goes on by itself, until Close
// at the latest.
func (s *stragglers) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, req *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	answer := make(chan error, 1)
	s.mu.Lock()
	late := time.NewTimer(s.patience)
	defer late.Stop()
	if s.over {
		answer <- errAway
	} else {
		s.calls.Go(func() { answer <- s.witness.TimeoutNow(id, addr, req, &raft.TimeoutNowResponse{}) }) // it says nothing
	}
	s.mu.Unlock()
	select {
	case err := <-answer:
		return err
	case <-late.C:
		return errAway
	}
}

// Close implements raft.WithClose.
func (s *stragglers) Close() error {
	defer s.calls.Wait()
	return s.witness.Close()
}
