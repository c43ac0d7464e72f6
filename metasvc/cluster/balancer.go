package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/placement"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
)

const (
	// balanceEvery is the interval between the balancer's rounds.
	balanceEvery = heartbeatInterval
	// objectsTime and trafficTime are how long an imbalance must last before it starts balancing; see
	// placement.Imbalance. Traffic comes in bursts, which no move could follow.
	objectsTime = 30 * time.Second
	trafficTime = 10 * time.Minute
	// maxMoves is how often one run moves a group for each of its replicas. A run therefore ends even
	// if the load keeps changing.
	maxMoves = 3
)

// balancer makes the planner's throttled changes, one at a time, while this node leads the catalog.
// It balances by load in runs. A run starts if the load is uneven after the members have changed or on
// request, or if it has been very uneven for some time. It ends when the planner has no more changes.
type balancer struct {
	mgr    *Manager
	due    atomic.Bool                           // the members have changed, or a run was requested
	status atomic.Pointer[clusterpb.Rebalancing] // set while this node leads the catalog

	// The goroutine of run owns the rest.
	members          []string       // Raft IDs at the last round
	unfit            int            // nodes that had a slow or low disk at the last round
	moves            map[uint32]int // by group; nil unless a run is in progress
	objects, traffic time.Time      // since when they are uneven; zero if they are not
	crowded          int            // Imbalance.Partitions that the last run has left
	step             *clusterpb.Step
	steps            uint32
	logged           lastLogged
}

// run runs until Close.
func (b *balancer) run() {
	mgr := b.mgr
	tick := beat.NewTicker(balanceEvery)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
		case <-mgr.ctx.Done():
			return
		}

		b.observeMembers()
		leader, _ := mgr.cfg.Leaders.Get(metasvc.CatalogGroup)
		if leader != mgr.Self().Raft || mgr.stopping.Load() {
			b.follow(mgr.peers.get(leader).info.GetRebalancing())
			continue
		}

		if err := b.round(); err != nil && mgr.ctx.Err() == nil && b.logged.due(err) {
			mgr.log.Warn().Err(err).Msg("failed to balance the cluster; retrying")
		}
	}
}

func (b *balancer) observeMembers() {
	var members []string
	b.mgr.replicas.Load().Catalog.State().Nodes(func(c *catalog.Node) { members = append(members, c.Raft) })
	if !slices.Equal(members, b.members) {
		b.members = members
		b.due.Store(true)
	}
}

// observeDisks treats a node whose disk has recovered like a new member, because no load was moved to it.
func (b *balancer) observeDisks(p *placement.Planner) {
	unfit := 0
	for _, n := range p.Nodes {
		unfit += count(n.Slow || n.Low)
	}
	if unfit < b.unfit {
		b.due.Store(true)
	}
	b.unfit = unfit
}

// follow prepares this node to continue the run of the catalog leader, whose status may be nil.
func (b *balancer) follow(status *clusterpb.Rebalancing) {
	if status != nil {
		b.due.Store(status.Active)
	}
	b.status.Store(nil)
	b.moves, b.step = nil, nil
	b.steps = status.GetSteps()
	b.objects, b.traffic = time.Time{}, time.Time{}
}

// round starts the next change unless something is in its way.
func (b *balancer) round() error {
	v := b.mgr.view()
	p := b.mgr.newPlanner(v, time.Now())
	waiting := v.obstacle(p)
	defer func() {
		active := b.moves != nil || b.step != nil || b.due.Load()
		b.status.Store(&clusterpb.Rebalancing{Active: active, Waiting: waiting, Step: b.step, Steps: b.steps})
	}()

	b.observeDisks(p)
	if p.Idle() { // load that arrives later is not a reason to hurry
		b.due.Store(false)
	}
	if waiting != "" {
		return nil
	}

	b.step = nil
	if p.Paused {
		return nil
	}

	b.startRun(p.Imbalance(), time.Now())
	for _, g := range p.Groups {
		g.Resting = b.moves[g.ID] >= maxMoves*p.Factor
	}

	failed := b.mgr.prepare(b.mgr.ctx, v, p)
	change, ok := p.Next(b.moves != nil)
	switch {
	case *failed != nil:
		return *failed
	case ok:
		return b.start(v, change)
	case b.moves != nil:
		b.mgr.log.Info().Uint32("steps", b.steps).Msg("finished balancing the cluster by load")
		b.crowded = p.Imbalance().Partitions
		b.moves = nil
	}
	b.steps = 0
	return nil
}

// startRun starts a run if one is due.
func (b *balancer) startRun(uneven placement.Imbalance, now time.Time) {
	lasted := func(since *time.Time, holds bool, d time.Duration) bool {
		if !holds || b.moves != nil {
			*since = time.Time{}
		} else if since.IsZero() {
			*since = now
		}
		return !since.IsZero() && now.Sub(*since) >= d
	}

	objects, traffic := lasted(&b.objects, uneven.Objects, objectsTime), lasted(&b.traffic, uneven.Traffic, trafficTime)
	due := b.due.Swap(false) && (uneven.Any || uneven.Partitions > 0)
	b.crowded = min(b.crowded, uneven.Partitions)
	if due || (b.moves == nil && (objects || traffic || uneven.Partitions > b.crowded)) {
		b.moves = map[uint32]int{}
	}
}

// start commits a change, unless its group has changed since v.
func (b *balancer) start(v *view, c placement.Change) error {
	mgr := b.mgr
	ctx, cancel := context.WithTimeout(mgr.ctx, changeTime)
	defer cancel()

	mgr.planning.Lock()
	defer mgr.planning.Unlock()

	cat := mgr.replicas.Load().Catalog
	state := cat.State()
	planned, _ := v.state.DataGroup(c.Group)
	now, _ := state.DataGroup(c.Group)
	if _, splitting := state.PendingSplit(c.Group); now != planned || splitting || state.RebalancePaused() {
		return nil
	}

	mgr.log.Info().Str("kind", string(c.Kind)).Uint32("data_group", c.Group).Uint32("new_data_group", c.NewGroup).
		Str("from", c.From).Str("to", c.To).Msg("balancing the cluster")
	if _, err := cat.Do(ctx, changeOp(state, planned, c)); err != nil {
		return fmt.Errorf("start a change of data group %d: %w", c.Group, err)
	}

	if b.moves != nil && c.Kind != kernel.RebalanceSplit {
		b.moves[c.Group]++
	}
	step := v.named(c.RebalanceStep)
	b.step = &clusterpb.Step{Kind: string(step.Kind), Group: step.Group, NewGroup: step.NewGroup, From: step.From, To: step.To, Leader: step.Leader, Load: step.Load[:]}
	b.steps++
	mgr.wakeReconciler()
	return nil
}

// prepare gives the planner what only its throttled changes need. The result holds the first error
// with which the planner fails to get the units of a group.
func (mgr *Manager) prepare(ctx context.Context, v *view, p *placement.Planner) (failed *error) {
	failed = new(error)
	for _, g := range p.Groups {
		g.Unused = g.Unused && p.MayDelete(g) && !v.state.NamesDataGroup(g.ID)
	}
	p.Units = func(group uint32) []placement.Unit {
		units, err := mgr.units(ctx, group)
		if err != nil {
			*failed = cmp.Or[error](*failed, kernel.NewError(kernel.CodeUnavailable, "failed to list the topics and sessions of data group %d: %v", group, err))
		}
		return units
	}
	return failed
}

// obstacle says why no throttled change can start, other than a pause. It returns "" if one can.
func (v *view) obstacle(p *placement.Planner) string {
	for i, c := range v.nodes {
		switch {
		case c.Leaving:
			return fmt.Sprintf("node %s is being removed", c.ID)
		case v.infos[c.Raft].GetJoining():
			return fmt.Sprintf("node %s is joining", c.ID)
		case p.Nodes[i].State != placement.Up || !v.answers(c.Raft) || v.infos[c.Raft].Starting:
			return fmt.Sprintf("node %s is down", c.ID)
		case c.Draining:
			return fmt.Sprintf("node %s is drained", c.ID)
		}
	}

	for _, g := range p.Groups {
		if reason := v.groupObstacle(g); reason != "" {
			return fmt.Sprintf("data group %d %s", g.ID, reason)
		}
	}
	return ""
}

func (v *view) groupObstacle(g *placement.Group) string {
	switch {
	case g.Deleted():
		return ""
	case g.Splitting:
		return "is being split"
	case g.Voters == nil:
		return "has no leader"
	case !g.Settled() || slices.ContainsFunc(g.Replicas, func(id string) bool { return !v.caughtUp(id, g.ID, nil) }):
		return "is copying a replica"
	case g.Voters[0] != g.Replicas[0] && healthOf(v.infos[g.Replicas[0]]) == healthy:
		return "is changing its leader"
	case g.Unmeasured:
		return "is being measured"
	}
	return ""
}

// named converts the Raft IDs of a step to node IDs.
func (v *view) named(s kernel.RebalanceStep) kernel.RebalanceStep {
	s.From, s.To, s.Leader = v.name(s.From), v.name(s.To), v.name(s.Leader)
	return s
}

// rebalancing returns the state that the catalog leader has reported.
func (v *view) rebalancing() kernel.Rebalancing {
	_, leader := v.group(metasvc.CatalogGroup)
	r := v.infos[leader].GetRebalancing()
	out := kernel.Rebalancing{Paused: v.state.RebalancePaused(), Active: r == nil || r.Active, Waiting: r.GetWaiting(), Steps: int(r.GetSteps())}
	if leader == "" {
		out.Waiting = "the catalog has no leader"
	}
	if s := r.GetStep(); s != nil {
		out.Step = &kernel.RebalanceStep{Kind: kernel.RebalanceKind(s.Kind), Group: s.Group, NewGroup: s.NewGroup, From: s.From, To: s.To, Leader: s.Leader, Load: decodeLoad(s.Load)}
	}
	return out
}
