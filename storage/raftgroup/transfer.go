package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// The library rejects commands during a leadership transfer, even after reporting the transfer as failed. It accepts
// them again only when the target has responded and the target's replication goroutine has noticed, which never happens
// if leadership ends first. Transfers therefore go only to followers that are keeping up, and wait only briefly for the
// response.

var (
	errNoTransferTarget = fmt.Errorf("%w: no responsive, up-to-date voter to transfer leadership to", ErrNotApplied)
	errStuck            = errors.New("a leadership transfer from an earlier term is stuck")
)

// pollsPerTimeout is how often per heartbeat timeout awaitFit checks the followers.
const pollsPerTimeout = 50

// TransferLeadershipTo transfers leadership to the given voter and returns when this node
// no longer leads. Proposals fail with ErrNotApplied meanwhile. If the voter is not
// keeping up within a heartbeat timeout, it returns ErrNotApplied without starting a
// transfer.
func (g *Group) TransferLeadershipTo(ctx context.Context, serverID string) error {
	for _, s := range g.voters() {
		if s.ID == serverID {
			return g.transfer(ctx, []Server{s})
		}
	}
	return fmt.Errorf("raftgroup: transfer: %q is not another voter of group %d", serverID, g.cfg.Group.ID())
}

// Answers returns nil if a member responds to this leader within a heartbeat timeout.
// Callers use it before they prepare a transfer.
func (g *Group) Answers(ctx context.Context, serverID string) error {
	_, err := g.awaitFit(ctx, []Server{{ID: serverID}}, g.answers)
	return err
}

func (g *Group) answers(m followerState) bool {
	return m.back == nil && time.Since(m.answered) < g.cfg.Timing.Heartbeat/2
}

// keepsUp reports whether a follower responds, and has recently been sent the end of the log. It allows for the
// library's idle pauses of up to twice Timing.Commit.
func (g *Group) keepsUp(m followerState) bool {
	return g.answers(m) && time.Since(m.lastSent) < 2*g.cfg.Timing.Commit+g.cfg.Timing.Heartbeat/heartbeatDivisor
}

// awaitFit waits up to a heartbeat timeout for one of the servers to satisfy fit, and returns the most up-to-date
// server that does.
func (g *Group) awaitFit(ctx context.Context, some []Server, fit func(followerState) bool) (Server, error) {
	tick := time.NewTicker(g.cfg.Timing.Heartbeat / pollsPerTimeout)
	defer tick.Stop()

	sent := g.sent.Load()
	for look := 0; look < pollsPerTimeout && sent != nil; look++ {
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
	return Server{}, errNoTransferTarget
}

// transfer transfers leadership to one of the given voters. The lease stays suspended
// until the transfer ends, even if ctx ends first.
func (g *Group) transfer(ctx context.Context, some []Server) error {
	to, err := g.awaitFit(ctx, some, g.keepsUp)
	if err != nil {
		return err
	}
	return g.call(ctx, func(r *raft.Raft) raft.Future {
		g.lease.Suspend()
		g.timers.restart(r, g.transferTimeout())
		id := raft.ServerID(to.ID)
		g.sent.Load().beginTransfer(id)
		return handover{r.LeadershipTransferToServer(id, raft.ServerAddress(to.Address)), g, id}
	})
}

// transferTimeout returns how long the library waits for the target to catch up, and then for its election.
// A leader that gave up earlier would append entries that make the target lose.
func (g *Group) transferTimeout() time.Duration {
	const writes = 4 // the term and the vote, each of which may wait for another write
	timeout := g.cfg.Timing.Heartbeat
	return min(timeout+writes*g.cfg.Group.LastWriteDuration(), stallFactor*timeout)
}

// handover is the future of a leadership transfer. Its Error method resumes the lease once the transfer has ended.
type handover struct {
	raft.Future
	g  *Group
	to raft.ServerID
}

func (h handover) Error() error {
	defer h.g.lease.Resume()
	defer h.g.sent.Load().endTransfer(h.to)
	return h.Future.Error()
}

// beginTransfer marks a follower as the target of a transfer.
func (t *catchUpTransport) beginTransfer(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.of(id).target = true
}

// endTransfer undoes beginTransfer, and requires the follower to show again that it is keeping up.
func (t *catchUpTransport) endTransfer(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.of(id).target = false
	t.of(id).lastSent = time.Time{}
}

// TimeoutNow implements raft.Transport. After a timeout the call continues in the
// background, at most until Close.
func (t *catchUpTransport) TimeoutNow(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.TimeoutNowRequest,
	_ *raft.TimeoutNowResponse,
) error {
	answer := make(chan error, 1)
	t.mu.Lock()
	late := time.NewTimer(t.timeout)
	defer late.Stop()

	if t.over {
		answer <- errUnreachable
	} else {
		// the response is empty
		t.calls.Go(func() { answer <- t.leaseTransport.TimeoutNow(id, addr, req, &raft.TimeoutNowResponse{}) })
	}
	t.mu.Unlock()

	select {
	case err := <-answer:
		return err
	case <-late.C:
		return errUnreachable
	}
}

// Close implements raft.WithClose.
func (t *catchUpTransport) Close() error {
	t.release(true)
	defer t.calls.Wait()
	return t.leaseTransport.Close()
}
