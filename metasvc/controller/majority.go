package controller

import (
	"context"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// replicaServer implements controllerpb.ReplicaServer.
type replicaServer struct{ c *Client }

// LastChange implements controllerpb.ReplicaServer.
func (s replicaServer) LastChange(context.Context, *kernelpb.Empty) (*controllerpb.LastChangeResponse, error) {
	return &controllerpb.LastChangeResponse{Index: s.c.cfg.Catalog.Raft().LastChange(), Synced: s.c.Synced()}, nil
}

// renewWithoutController extends the lease when it runs low, as it does during an election, if a majority of the voters
// confirms that this node has applied every change. It returns when ctx ends.
func (c *Client) renewWithoutController(ctx context.Context, id kernel.ProcessID) {
	for {
		select {
		case <-c.lease.low.C:
		case <-ctx.Done():
			return
		}
		c.lease.low.Reset(c.cfg.ownLease() / retriesPerLease) // a renewal postpones it
		if start := c.lease.now(); c.hasAppliedAll(ctx) {
			c.lease.extend(id, start)
		}
	}
}

// hasAppliedAll reports whether this node has applied every change that was committed before the
// call. Such a change is in the log of a majority, so it is enough that a majority has no change
// beyond the applied index. That includes changes of membership, so the voters are current too.
func (c *Client) hasAppliedAll(ctx context.Context) bool {
	group := c.cfg.Catalog.Raft()
	applied := group.AppliedIndex() // before the voters, which must not be older
	servers, committed := group.Configuration()
	if !committed {
		return false
	}
	voters := slices.DeleteFunc(servers, func(s raftgroup.Server) bool { return s.Learner })

	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithTimeout(ctx, c.cfg.ownLease()/2)
	defer cancel()
	answers := make(chan bool, len(voters))
	for _, voter := range voters {
		calls.Go(func() {
			last, ok := c.lastChangeOf(ctx, voter.ID)
			answers <- ok && last <= applied
		})
	}
	missing := len(voters)/2 + 1
	for left := len(voters); missing > 0 && missing <= left; left-- {
		if <-answers {
			missing--
		}
	}
	return missing == 0
}

// lastChangeOf returns raftgroup.Group.LastChange of a node's replica.
func (c *Client) lastChangeOf(ctx context.Context, node string) (index uint64, ok bool) {
	var at kernel.Location
	c.State().Processes(func(id kernel.ProcessID, of string) {
		if of == node {
			at.Process = id
		}
	})
	if !at.IsProcess() {
		return 0, false
	}
	resp, err := controllerpb.NewReplicaClient(c.cfg.Router.At(at)).LastChange(ctx, &kernelpb.Empty{})
	c.observe(resp.GetSynced())
	return resp.GetIndex(), err == nil
}
