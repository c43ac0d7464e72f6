package cluster

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/placement"
)

// lost reports whether a node has been unreachable for cluster.replace_after. Time before
// leadSince does not count, because this node may have been the one that was cut off.
func (mgr *Manager) lost(raftID string, leadSince time.Time) bool {
	limit := mgr.settings.effective(mgr.replicas.Load().Catalog.State()).ReplaceAfter
	return raftID != mgr.Self().Raft && time.Since(leadSince) > limit && time.Since(mgr.peers.get(raftID).seen) > limit
}

// newPlanner returns the planner of the catalog leader.
func (mgr *Manager) newPlanner(v *view, leadSince time.Time) *placement.Planner {
	settings := mgr.settings.effective(v.state)
	p := &placement.Planner{
		Count:  settings.DataGroups,
		Factor: settings.ReplicationFactor,
		NextID: v.state.NextDataGroupID(),
		Paused: v.state.RebalancePaused(),
	}
	members := v.replica(v.self, metasvc.CatalogGroup)
	for _, c := range v.nodes {
		one := placement.Node{
			ID:   c.Raft,
			Name: c.ID,
			Zone: c.Zone,
			Disk: v.disk(c.Raft),
			Low:  v.infos[c.Raft].GetLow(),
			Slow: v.infos[c.Raft].GetSlow(),
		}
		switch i := v.infos[c.Raft]; {
		case c.Leaving:
			one.State = placement.Leaving
		case mgr.lost(c.Raft, leadSince):
			one.State = placement.Lost
		case !i.GetAttached() || i.Stopping || !isMember(members, c.Raft):
			one.State = placement.Down // a node that is alone in the catalog bootstraps empty replicas
		}
		p.Nodes = append(p.Nodes, one)
	}

	v.state.DataGroups(func(d *catalog.DataGroup) {
		one := &placement.Group{DataGroup: *d}
		_, one.Splitting = v.state.PendingSplit(d.ID)
		if g, leader := v.group(d.ID); leader != "" {
			one.Voters = append([]string{leader}, slices.DeleteFunc(slices.Clone(g.Voters), func(id string) bool {
				return id == leader
			})...)
			one.Pending = len(g.Learners) > 0 || !g.Committed
		}
		p.Groups = append(p.Groups, one)
	})
	mgr.measure(v, p)
	return p
}

// planStep returns the catalog leader's next change of the data groups, or nil.
func (mgr *Manager) planStep(v *view, leadSince time.Time) step {
	if v.node(v.self) == nil {
		return nil // the node records come first
	}

	p := mgr.newPlanner(v, leadSince)
	if len(p.Plan()) > 0 {
		return func(ctx context.Context) error {
			_, err := mgr.changeGroups(ctx, func(v *view) []catalog.DataGroup { return mgr.newPlanner(v, leadSince).Plan() })
			return err
		}
	}

	placed := &clusterpb.Placed{Revision: v.state.Revision()}
	for _, one := range p.Nodes {
		if one.State == placement.Up {
			placed.Nodes = append(placed.Nodes, one.ID)
		}
	}

	if old := mgr.placed.Load(); old == nil || !slices.Equal(old.Nodes, placed.Nodes) {
		// a joining node must be able to reach the revision
		mgr.placed.Store(placed)
	}
	return nil
}

// changeGroups commits the data groups that change computes from a current view, and returns
// the catalog's revision.
func (mgr *Manager) changeGroups(ctx context.Context, change func(*view) []catalog.DataGroup) (uint64, error) {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()
	v, c := mgr.view(), mgr.replicas.Load().Catalog
	var ops []catalog.Op
	for _, g := range change(v) {
		mgr.log.Info().Uint32("data_group", g.ID).Strs("replicas", g.Replicas).Bool("ready", g.Ready).
			Msg("assigning the replicas of a data group")
		ops = append(ops, catalog.PutDataGroup{Group: g})
	}
	if len(ops) == 0 {
		return v.state.Revision(), nil
	}
	_, err := c.Do(ctx, ops...)
	return c.State().Revision(), err
}

// replicaStep returns the step that opens, recovers or deletes this node's replica of a group, or nil.
func (mgr *Manager) replicaStep(v *view, d *catalog.DataGroup) step {
	r := mgr.replicas.Load().group(d.ID)
	switch assigned := slices.Contains(d.Replicas, v.self) || (mgr.isStandby() && d.Ready); {
	case assigned && r == nil && mgr.startsEmpty(v, d):
		return mgr.emptyStartStep(d)
	case assigned && r == nil && mgr.awaitsSplit(d):
		return nil
	case assigned && r != nil && r.Epoch == d.Epoch && mayCampaign(v, d, r):
		return func(context.Context) error { return campaign(r) }
	case assigned && r == nil:
		return func(context.Context) error {
			mgr.log.Info().Uint32("data_group", d.ID).Msg("opening a replica")
			return mgr.openReplica(d.ID, d.Bootstrap == v.self && !d.Ready)
		}
	case r != nil && r.Epoch < d.Epoch:
		return mgr.staleStep(v, d, r)
	case assigned || r == nil:
		return nil
	case mgr.isStandby() && !d.Deleted():
		return nil // its catalog is still replaying the creation of the group
	case d.Deleted():
		return func(context.Context) error {
			r.Close()
			return mgr.dropReplica(d.ID, r.Epoch, r.Raft.Term()+1, math.MaxUint64)
		}
	}

	if status, leader := v.group(d.ID); leader == "" || leader == v.self || isMember(status, v.self) || !status.Committed {
		return nil
	}
	return func(ctx context.Context) error { return mgr.releaseReplica(ctx, r) }
}

// releaseReplica deletes a replica that its group no longer needs. It closes the replica
// before it asks the leader, so that nothing is acknowledged after the leader's answer.
func (mgr *Manager) releaseReplica(ctx context.Context, r *Replica) error {
	r.Close()
	out, err := mgr.operateAt(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_RELEASE, Group: r.ID})
	if err != nil {
		return errors.Join(err, mgr.openReplica(r.ID, false))
	}
	return mgr.dropReplica(r.ID, out.Epoch, max(out.Term, r.Raft.Term()), out.Index)
}

// release runs on the leader. It confirms that a node is not a member of the group, and
// returns an index that covers its removal.
func (mgr *Manager) release(ctx context.Context, r *Replica, raftID string) (*clusterpb.Outcome, error) {
	if err := r.Raft.Barrier(ctx); err != nil { // commits everything that the node may have acknowledged
		return nil, errLeaderChanged
	}
	status := mgr.groupInfo(r)
	if !status.Leads || isMember(status, raftID) || !status.Committed {
		return nil, kernel.Errorf(kernel.CodePrecondition, "node", raftID, "node is still a member of data group %d", r.ID)
	}
	return &clusterpb.Outcome{Index: status.Commit, Term: status.Term, Epoch: r.Epoch}, nil
}

func (mgr *Manager) openReplica(id uint32, bootstrap bool) error {
	r, err := mgr.replicas.Load().Open(id, bootstrap)
	mgr.setReplica(id, r)
	return err
}

func (mgr *Manager) dropReplica(id, epoch uint32, term, index uint64) error {
	mgr.log.Info().Uint32("data_group", id).Msg("deleting a replica that its data group no longer uses")
	if err := mgr.replicas.Load().Drop(id, epoch, term, index); err != nil {
		return errors.Join(err, mgr.openReplica(id, false))
	}
	mgr.setReplica(id, nil)
	return nil
}

// setReplica replaces the replica of a group, or removes it if replica is nil.
func (mgr *Manager) setReplica(id uint32, replica *Replica) {
	mgr.replicasMu.Lock()
	defer mgr.replicasMu.Unlock()
	r := *mgr.replicas.Load()
	r.Groups = slices.DeleteFunc(slices.Clone(r.Groups), func(old Replica) bool { return old.ID == id })
	if replica != nil {
		r.Groups = append(r.Groups, *replica)
		slices.SortFunc(r.Groups, func(a, b Replica) int { return cmp.Compare(a.ID, b.ID) })
	}
	mgr.replicas.Store(&r)
}

// AwaitDataGroups waits until a cluster that is forming has its data groups, so that topics
// created next are spread over them. It expects as many nodes as there are seeds, for at most
// seedTime. It returns false if ctx ends first.
func (mgr *Manager) AwaitDataGroups(ctx context.Context, seedTime time.Duration) bool {
	seeds := len(slices.Compact(slices.Sorted(slices.Values(mgr.cfg.Seeds))))
	begun := time.Now()
	return mgr.await(ctx, func(s *catalog.State) bool {
		nodes, ready := 0, 0
		s.Nodes(func(*catalog.Node) { nodes++ })
		s.DataGroups(func(d *catalog.DataGroup) { ready += count(d.Ready) })
		if time.Since(begun) < seedTime {
			nodes = max(nodes, seeds)
		}
		return ready >= cmp.Or(mgr.settings.effective(s).DataGroups, nodes)
	})
}
