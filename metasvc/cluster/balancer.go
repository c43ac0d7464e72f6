package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/placement"
	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
)

const (
	// balanceEvery is the interval between the balancer's rounds.
	balanceEvery = heartbeatInterval
	// stallTime is how long a step may go without progress before the steps of other groups go on beside it.
	stallTime = 30 * time.Second
	// unsplitTime is how long a group is not split after a split of it was withdrawn.
	unsplitTime = 10 * time.Minute
	// resumeTime is how long after its end a run can still be resumed; see slowDisks.
	resumeTime = 10 * time.Minute
	// maxMoves is how often one run moves a group for each of its replicas. A run therefore ends even
	// if the load keeps changing.
	maxMoves = 3
)

// runKey is the key of the catalog value that holds the placement.Run as JSON.
const runKey = "rebalance_run"

func storedRun(state *catalog.State) (r placement.Run) {
	if value, ok := state.Value(runKey); ok {
		_ = json.Unmarshal(value, &r) // the zero value makes a run due
	}
	return r
}

func putRun(r placement.Run) catalog.Op {
	value, _ := json.Marshal(r) // numbers cannot fail
	return catalog.PutValue{Key: runKey, Value: value}
}

// balancer evens out the load of the nodes while this node leads the catalog. It starts the changes that the planner
// proposes (steps) one at a time. A run is one series of steps; see placement.Run. The state of the run is in the
// catalog, so the next leader continues the run.
type balancer struct {
	mgr    *Manager
	status atomic.Pointer[clusterpb.Rebalancing] // set while this node leads the catalog

	// The goroutine of run owns the rest.
	leadSince time.Time                // zero unless this node leads the catalog
	moves     map[uint32]int           // by group, in this run
	progress  map[uint32]groupProgress // of the groups that are not at rest
	splits    map[uint32]uint32        // the new groups of the pending splits, by source
	withdrawn map[uint32]time.Time     // when a split of a group was last withdrawn
	slow      slowDisks
	held      string // placement.Planner.Held when the last run ended
	step      *clusterpb.Step
	steps     uint32
	logged    lastLogged
}

// groupProgress tracks a data group that is changing, for example by copying a replica, in order to detect a stall.
type groupProgress struct {
	fetching bool  // its replicas have had bytes to fetch
	least    int64 // the fewest bytes left to fetch since fetching began
	since    time.Time
}

// next returns the progress of a group whose replicas have yet to fetch missing bytes. Only a new minimum counts, so
// that a group that goes back and forth stalls. A new replica reports 0 until it knows what it lacks.
func (g groupProgress) next(missing int64, now time.Time) groupProgress {
	begins := !g.fetching && missing > 0
	if g.since.IsZero() || begins || missing < g.least {
		return groupProgress{fetching: g.fetching || begins, least: missing, since: now}
	}
	return g
}

// slowDisks resumes a run that has left out nodes with slow disks, if one recovers soon. A later recovery
// starts nothing, because the run would then follow the traffic and no longer the event that started it.
type slowDisks struct {
	nodes   int       // that had a slow disk, and thus got no load, when the last run ended
	until   time.Time // the run is not resumed after this
	resumed bool      // the current run is a resumed one
}

// resume records and reports whether the last run goes on. It is called while the cluster is at rest.
func (s *slowDisks) resume(nodes int, now time.Time) bool {
	s.resumed = nodes < s.nodes && now.Before(s.until)
	return s.resumed
}

// endRun records the nodes that have a slow disk at the end of a run.
func (s *slowDisks) endRun(nodes int, now time.Time) {
	s.nodes = nodes
	if !s.resumed {
		s.until = now.Add(resumeTime)
	}
}

// balanceTask expires, because another node may take over the work.
var balanceTask = background.Task{
	Name:     "balance",
	Title:    "The cluster cannot be balanced",
	Patience: 3 * changeTime,
	Expiry:   changeTime + 2*changePause,
	Advice:   "See `trivium cluster status`, and check the network and the disks of the nodes.",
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

		leader, _ := mgr.cfg.Leaders.Get(metasvc.CatalogGroup)
		if leader != mgr.Self().Raft || mgr.stopping.Load() {
			b.follow(mgr.peers.get(leader).info.GetRebalancing())
			continue
		}

		err := b.round()
		mgr.cfg.Tasks.Reporter(mgr.ctx, background.Object{}).Report(balanceTask, err)
		if err != nil && mgr.ctx.Err() == nil && b.logged.due(err) {
			mgr.log.Warn().Err(err).Msg("failed to balance the cluster; retrying")
		}
	}
}

// follow prepares this node to continue the run of the catalog leader, whose status may be nil.
func (b *balancer) follow(status *clusterpb.Rebalancing) {
	b.status.Store(nil)
	b.leadSince = time.Time{}
	if status != nil {
		b.step, b.steps, b.held = status.Step, status.Steps, status.Held
	}
}

// lead starts this node's time as the leader of the catalog.
func (b *balancer) lead() {
	b.leadSince = time.Now()
	b.moves = map[uint32]int{}
	b.progress = map[uint32]groupProgress{}
	b.splits = map[uint32]uint32{}
	b.withdrawn = map[uint32]time.Time{}
}

// round starts the next change unless something is in its way.
func (b *balancer) round() error {
	if b.leadSince.IsZero() {
		b.lead()
	}

	v := b.mgr.view()
	p := b.mgr.newPlanner(v, b.leadSince)
	busy, stalled := b.observeGroups(v, p)
	b.observeSplits(v, p)
	waiting := cmp.Or(v.nodeObstacle(p), busy)

	run := storedRun(v.state)
	status := &clusterpb.Rebalancing{Waiting: cmp.Or(waiting, stalled), Imbalance: p.Imbalance().Report}
	defer func() {
		status.Active = run.Phase != placement.AtRest || b.step != nil
		status.Step, status.Steps = b.step, b.steps
		status.Held = cmp.Or(p.Held, b.held)
		b.status.Store(status)
	}()

	if err := b.withdrawCrampedSplits(v); err != nil {
		return err
	}
	if run.Phase == placement.AtRest && b.slow.resume(slowNodes(p), time.Now()) {
		run.Phase = placement.ByCount
	}
	if run.Phase != placement.AtRest || status.Imbalance == "" {
		b.held = ""
	}

	run = p.Advance(run, waiting == "")
	if run != storedRun(v.state) {
		b.slow.nodes = 0
		return b.storeRun(v, run)
	}
	if busy != "" {
		return nil
	}

	b.step = nil
	phase := run.Phase
	if waiting != "" {
		phase = placement.AtRest // a low disk does not wait for a node that is down
	}
	failed := b.mgr.prepare(b.mgr.ctx, v, p)
	change, ok := p.Next(phase)

	switch {
	case *failed != nil:
		return *failed
	case ok:
		return b.start(v, change, phase)
	case run.Phase == placement.AtRest:
		b.steps = 0
	case status.Waiting == "" && !p.Paused:
		run = p.Finish()
		return b.finish(v, p, run)
	}
	return nil
}

func slowNodes(p *placement.Planner) (n int) {
	for _, node := range p.Nodes {
		n += count(node.Slow)
	}
	return n
}

// observeGroups marks the planner's groups that are stalled or have moved too often. busy describes the first group
// whose step makes progress, and stalled the first group whose step does not. Either may be empty.
func (b *balancer) observeGroups(v *view, p *placement.Planner) (busy, stalled string) {
	for _, g := range p.Groups {
		g.Resting = b.moves[g.ID] >= maxMoves*p.Factor
		obstacle := v.groupObstacle(g)
		if obstacle == "" {
			delete(b.progress, g.ID)
			continue
		}

		var missing int64
		for _, id := range g.Replicas {
			missing += v.replica(id, g.ID).GetMissingBytes()
		}
		b.progress[g.ID] = b.progress[g.ID].next(missing, time.Now())

		g.Stalled = time.Since(b.progress[g.ID].since) >= stallTime
		if g.Stalled {
			stalled = cmp.Or(stalled, fmt.Sprintf("data group %d %s and makes no progress", g.ID, obstacle))
		} else {
			busy = cmp.Or(busy, fmt.Sprintf("data group %d %s", g.ID, obstacle))
		}
	}
	return busy, stalled
}

// observeSplits keeps the planner from repeating a split that was withdrawn.
func (b *balancer) observeSplits(v *view, p *placement.Planner) {
	for source, id := range b.splits {
		if g, ended := v.state.DataGroup(id); ended {
			delete(b.splits, source)
			if g.Deleted() {
				b.withdrawn[source] = time.Now()
			}
		}
	}
	v.state.PendingSplits(func(s *catalog.Split) { b.splits[s.Source] = s.Group })

	maps.DeleteFunc(b.withdrawn, func(_ uint32, at time.Time) bool { return time.Since(at) >= unsplitTime })
	for _, g := range p.Groups {
		if _, ok := b.withdrawn[g.ID]; ok {
			g.Unsplit = fmt.Sprintf("a split of data group %d was withdrawn in the last %v", g.ID, unsplitTime)
		}
	}
}

// withdrawCrampedSplits withdraws the splits of groups that have a replica on a low disk. Such a split
// could not run, and would keep the group from moving.
func (b *balancer) withdrawCrampedSplits(v *view) error {
	ctx, cancel := context.WithTimeout(b.mgr.ctx, changeTime)
	defer cancel()

	_, err := b.mgr.withdrawSplits(ctx, func(s *catalog.Split) bool {
		source, ok := v.state.DataGroup(s.Source)
		return ok && slices.ContainsFunc(source.Replicas, func(id string) bool { return v.infos[id].GetLow() })
	})
	return err
}

// finish ends a run.
func (b *balancer) finish(v *view, p *placement.Planner, rest placement.Run) error {
	if err := b.storeRun(v, rest); err != nil {
		return err
	}
	if b.steps > 0 || p.Held != "" {
		b.mgr.log.Info().Uint32("steps", b.steps).Str("held", p.Held).Msg("finished balancing the cluster")
	}

	clear(b.moves)
	b.steps = 0
	b.held = p.Held
	b.slow.endRun(slowNodes(p), time.Now())
	return nil
}

// storeRun commits the state of the run, unless it has changed since v.
func (b *balancer) storeRun(v *view, r placement.Run) error {
	mgr := b.mgr
	ctx, cancel := context.WithTimeout(mgr.ctx, changeTime)
	defer cancel()

	mgr.planning.Lock()
	defer mgr.planning.Unlock()

	cat := mgr.replicas.Load().Catalog
	if storedRun(cat.State()) != storedRun(v.state) {
		return nil
	}
	if _, err := cat.Do(ctx, putRun(r)); err != nil {
		return fmt.Errorf("store the state of balancing: %w", err)
	}
	return nil
}

// start commits a change, unless its group has changed since v.
func (b *balancer) start(v *view, c placement.Change, phase placement.Phase) error {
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

	if c.Kind == kernel.RebalanceSplit {
		b.splits[c.Group] = c.NewGroup
	} else if phase == placement.ByLoad {
		b.moves[c.Group]++
	}
	step := v.named(c.RebalanceStep)
	b.step = &clusterpb.Step{
		Kind:     string(step.Kind),
		Group:    step.Group,
		NewGroup: step.NewGroup,
		From:     step.From,
		To:       step.To,
		Leader:   step.Leader,
		Load:     step.Load[:],
	}
	b.steps++
	mgr.wakeReconciler()
	return nil
}

// prepare completes the planner with the inputs that only balancing needs: which groups are unused, and a function that
// lists the units of a group. The planner calls that function later, and its first error is stored in *failed.
func (mgr *Manager) prepare(ctx context.Context, v *view, p *placement.Planner) (failed *error) {
	failed = new(error)
	for _, g := range p.Groups {
		g.Unused = g.Unused && p.MayDelete(g) && !v.state.NamesDataGroup(g.ID)
	}
	p.Units = func(group uint32) []placement.Unit {
		units, err := mgr.units(ctx, group)
		if err != nil {
			*failed = cmp.Or[error](*failed,
				kernel.NewError(kernel.CodeUnavailable, "failed to list the topics and sessions of data group %d: %v",
					group, err))
		}
		return units
	}
	return failed
}

// obstacle says why no throttled change can start, other than a pause. It returns "" if one can.
func (v *view) obstacle(p *placement.Planner) string {
	if reason := v.nodeObstacle(p); reason != "" {
		return reason
	}
	for _, g := range p.Groups {
		if reason := v.groupObstacle(g); reason != "" {
			return fmt.Sprintf("data group %d %s", g.ID, reason)
		}
	}
	return ""
}

func (v *view) nodeObstacle(p *placement.Planner) string {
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
	out := kernel.Rebalancing{
		Paused:    v.state.RebalancePaused(),
		Waiting:   r.GetWaiting(),
		Held:      r.GetHeld(),
		Imbalance: r.GetImbalance(),
		Steps:     int(r.GetSteps()),
	}
	out.Active = r == nil || r.Active || storedRun(v.state).Phase != placement.AtRest
	if leader == "" {
		out.Waiting = "the catalog has no leader"
	}
	if s := r.GetStep(); s != nil {
		out.Step = &kernel.RebalanceStep{
			Kind:     kernel.RebalanceKind(s.Kind),
			Group:    s.Group,
			NewGroup: s.NewGroup,
			From:     s.From,
			To:       s.To,
			Leader:   s.Leader,
			Load:     decodeLoad(s.Load),
		}
	}
	return out
}
