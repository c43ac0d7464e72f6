package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/placement"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// maxPreview limits the steps that PreviewRebalance returns.
const maxPreview = 1000

// PreviewRebalance returns the steps that Rebalance would cause if the load stayed as it is and balancing
// were not paused. held says why a further step could not run, or is empty. It changes nothing. It fails
// with CodePrecondition if balancing cannot be planned, as while a node is down.
func (mgr *Manager) PreviewRebalance(ctx context.Context) (steps []kernel.RebalanceStep, held string, err error) {
	if mgr.replicas.Load() == nil {
		return nil, "", errStarting
	}
	v, p, err := mgr.awaitPlanner(ctx, func(g *placement.Group) bool { return g.Voters != nil && !g.Unmeasured })
	if err != nil {
		return nil, "", err
	}

	obstacle := v.obstacle(p) // first, because the preview applies its steps to p
	failed := mgr.prepare(ctx, v, p)
	for _, g := range p.Groups {
		g.Stalled = g.Splitting
	}
	for _, c := range p.Preview(maxPreview, storedRun(v.state).Phase) {
		steps = append(steps, v.named(c.RebalanceStep))
	}
	return steps, cmp.Or(p.Held, obstacle), *failed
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
		if time.Since(begun) > leaderTime || !wakeup.Sleep(ctx, operatePause) {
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
	if !paused {
		return mgr.requestRun(ctx, catalog.PauseRebalance(false))
	}

	mgr.planning.Lock()
	defer mgr.planning.Unlock()
	res, err := mgr.replicas.Load().Catalog.Do(ctx, catalog.PauseRebalance(true))
	return res.Revision, err
}

// requestRun runs on the catalog leader. It requests a balancing run, commits the ops in more in the same command, and
// returns the catalog's revision.
func (mgr *Manager) requestRun(ctx context.Context, more ...catalog.Op) (uint64, error) {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()

	cat := mgr.replicas.Load().Catalog
	run := storedRun(cat.State())
	run.Phase = max(run.Phase, placement.ByCount)
	res, err := cat.Do(ctx, append(more, putRun(run))...)
	return res.Revision, err
}

// WithdrawSplits withdraws the pending splits, and waits until their data groups have decided. A split that
// its group has logged is completed instead. It fails with CodeUnknown if one is still pending after operateTime.
func (mgr *Manager) WithdrawSplits(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, operateTime)
	defer cancel()

	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_WITHDRAW})
	if err != nil {
		return err
	}

	decided := mgr.await(ctx, func(s *catalog.State) bool {
		pending := false
		s.PendingSplits(func(split *catalog.Split) { pending = pending || split.Withdrawing })
		return s.Revision() >= out.Index && !pending
	})
	if !decided {
		return kernel.NewError(kernel.CodeUnknown, "a data group has not withdrawn its split yet; check trivium cluster status")
	}
	return nil
}

// withdrawSplits runs on the catalog leader. It requests the withdrawal of the selected splits, and returns
// the catalog's revision.
func (mgr *Manager) withdrawSplits(ctx context.Context, selected func(*catalog.Split) bool) (uint64, error) {
	cat := mgr.replicas.Load().Catalog
	state := cat.State()
	var ops []catalog.Op
	state.PendingSplits(func(s *catalog.Split) {
		if !s.Withdrawing && selected(s) {
			ops = append(ops, catalog.WithdrawSplit{Group: s.Group})
		}
	})
	if len(ops) == 0 {
		return state.Revision(), nil
	}

	res, err := cat.Do(ctx, ops...)
	return res.Revision, err
}
