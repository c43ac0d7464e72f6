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

// move moves one consumer. from is nil for a new one, and to for one that does not join again.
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

// awaitRejoins waits until all consumers have joined a leader, and reports false if ctx ends first.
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

// AwaitRejoins implements datagrouppb.StreamsServer.
func (s *server) AwaitRejoins(ctx context.Context, req *datagrouppb.AwaitRejoinsRequest) (*kernelpb.Empty, error) {
	if !s.client.group(kernel.Location{Group: req.DataGroup}).awaitRejoins(ctx, req.Leader) {
		return nil, rpc.ErrNotLeader
	}
	return &kernelpb.Empty{}, nil
}
