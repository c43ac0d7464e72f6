package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/placement"
)

// maxPreview limits the steps that PreviewRebalance returns.
const maxPreview = 1000

// PreviewRebalance returns the steps that Rebalance would cause if the load stayed as it is and balancing
// were not paused. It changes nothing. It fails with CodePrecondition if balancing cannot be planned, as
// while a node is down.
func (mgr *Manager) PreviewRebalance(ctx context.Context) ([]kernel.RebalanceStep, error) {
	if mgr.replicas.Load() == nil {
		return nil, errStarting
	}
	v, p, err := mgr.awaitPlanner(ctx, func(g *placement.Group) bool { return g.Voters != nil && !g.Unmeasured })
	if err != nil {
		return nil, err
	}
	failed := mgr.prepare(ctx, v, p)
	var steps []kernel.RebalanceStep
	for _, c := range p.Preview(maxPreview, v.rebalancing().Steps > 0) {
		steps = append(steps, v.named(c.RebalanceStep))
	}
	return steps, *failed
}

// awaitPlanner returns a current view and its planner once all nodes are up and all groups meet a
// condition. It fails with CodePrecondition if that takes longer than an election.
func (mgr *Manager) awaitPlanner(ctx context.Context, met func(*placement.Group) bool) (*view, *placement.Planner, error) {
	for begun := time.Now(); ; {
		v := mgr.view()
		p := mgr.newPlanner(v, time.Now())
		down := slices.ContainsFunc(p.Nodes, func(n placement.Node) bool { return n.State != placement.Up })
		if !down && !slices.ContainsFunc(p.Groups, func(g *placement.Group) bool { return !g.Deleted() && !met(g) }) {
			return v, p, nil
		}
		if time.Since(begun) > leaderTime || !kernel.Sleep(ctx, operatePause) {
			return nil, nil, kernel.NewError(kernel.CodePrecondition, "the cluster cannot be balanced now: %s", v.obstacle(p))
		}
	}
}

// PauseRebalance stops or resumes all changes that only balance the cluster. One that has started is
// completed. Repairs and removals go on.
func (mgr *Manager) PauseRebalance(ctx context.Context, paused bool) error {
	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_PAUSE, Undo: !paused})
	if err != nil {
		return err
	}
	return mgr.awaitRevision(ctx, out.Index)
}

// pause runs on the catalog leader. It returns the catalog's revision.
func (mgr *Manager) pause(ctx context.Context, paused bool) (uint64, error) {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()
	res, err := mgr.replicas.Load().Catalog.Do(ctx, catalog.PauseRebalance(paused))
	if !paused {
		mgr.balancer.request()
	}
	return res.Revision, err
}

// request makes the next round compare the nodes as it does after the members have changed.
func (b *balancer) request() {
	b.due.Store(true)
	if old := b.status.Load(); old != nil { // the caller may wait for the end of the run
		b.status.CompareAndSwap(old, &clusterpb.Rebalancing{Active: true, Waiting: old.Waiting, Step: old.Step, Steps: old.Steps})
	}
}
