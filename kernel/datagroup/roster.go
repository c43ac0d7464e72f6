package datagroup

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// roster counts a node's consumers of one data group by the link on which each last joined. It
// shows when all of them have joined again.
type roster struct {
	mu      sync.Mutex
	counts  map[*link]int
	emptied kernel.Notifier // a link has lost its last consumer
}

// move moves one consumer from one link to another. from is nil for a new consumer, and to is nil for a consumer that
// will not join again.
func (r *roster) move(from, to *link) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if to != nil {
		if r.counts == nil {
			r.counts = make(map[*link]int)
		}
		r.counts[to]++
	}

	if from != nil {
		r.counts[from]--
		if r.counts[from] == 0 {
			delete(r.counts, from)
			r.emptied.Broadcast()
		}
	}
}

// await waits until no consumer is on a stale link, and reports false if ctx ends first.
func (r *roster) await(ctx context.Context, stale func(*link) bool) bool {
	for {
		r.mu.Lock()
		var emptied <-chan struct{}
		for l := range r.counts {
			if stale(l) {
				emptied = r.emptied.Wait()
			}
		}
		r.mu.Unlock()

		if emptied == nil {
			return true
		}

		select {
		case <-emptied:
		case <-ctx.Done():
			return false
		}
	}
}

// awaitRejoins waits until all of this node's consumers have joined the given leader (see link.leader), and reports
// false if ctx ends first.
func (g *group) awaitRejoins(ctx context.Context, leader uint64) bool {
	if !g.client.awaitKnown(ctx, g.loc) || !g.awaitInboxConsumers(ctx) {
		return false
	}
	return g.consumers.await(ctx, func(l *link) bool { return l.leader != leader || l.ended() })
}

// AwaitRejoins waits until the consumers of a process have joined this node's leader of the group
// at loc, the process has ended, or ctx ends. Process 0 is this node.
func (c *Client) AwaitRejoins(ctx context.Context, loc kernel.Location, process kernel.ProcessID) {
	g := c.group(loc)
	g.mu.Lock()
	s := g.local
	g.mu.Unlock()
	switch {
	case s == nil:
	case process == 0:
		g.awaitRejoins(ctx, s.link.leader)
	default:
		node := datagrouppb.NewStreamsClient(c.cfg.Router.At(kernel.Location{Process: process}))
		// The router retries until there is an answer, or none can come.
		_, _ = node.AwaitRejoins(ctx, &datagrouppb.AwaitRejoinsRequest{DataGroup: loc.Group, Leader: s.link.leader})
	}
}

// awaitClaims waits until the consumers of an ended stream have joined again or need no leader, their process or
// the term has ended, or MaxClaimPeriod has passed.
func (s *server) awaitClaims(process kernel.ProcessID, stream uint64) {
	ctx, cancel := context.WithTimeout(s.link.ctx, MaxClaimPeriod)
	defer cancel()

	if process == 0 { // a node without a process ID cannot be asked
		<-ctx.Done()
		return
	}
	node := datagrouppb.NewStreamsClient(s.router.At(kernel.Location{Process: process}))
	req := &datagrouppb.AwaitRejoinsRequest{DataGroup: s.location.Group, Process: uint32(s.location.Process), Stream: stream}
	for retry := (backoff{}); ctx.Err() == nil; retry.wait(ctx, nil, nil) {
		if _, err := node.AwaitRejoins(ctx, req); err == nil || err == rpc.ErrGone {
			return
		}
	}
}

// awaitSuccessors waits until no consumer is left on an ended link, on the stream with the given number or on an earlier
// stream. It reports false if ctx ends first. This node may not have noticed yet that the numbered stream has ended.
func (g *group) awaitSuccessors(ctx context.Context, stream uint64) bool {
	return g.consumers.await(ctx, func(l *link) bool { return l.ended() || (l.stream != 0 && l.stream <= stream) })
}

// AwaitRejoins implements datagrouppb.StreamsServer.
func (s *server) AwaitRejoins(ctx context.Context, req *datagrouppb.AwaitRejoinsRequest) (*kernelpb.Empty, error) {
	g := s.client.group(kernel.Location{Group: req.DataGroup, Process: kernel.ProcessID(req.Process)})
	var rejoined bool
	if req.Stream != 0 {
		rejoined = g.awaitSuccessors(ctx, req.Stream)
	} else {
		rejoined = g.awaitRejoins(ctx, req.Leader)
	}

	if !rejoined {
		return nil, rpc.ErrNotLeader
	}
	return &kernelpb.Empty{}, nil
}
