package cluster

// A data group that has lost its quorum continues from one replica, in a new epoch:
//
//  1. The catalog leader commits the epoch and the survivor.
//  2. Each node fences its replica of an earlier epoch as soon as the catalog or a peer names a
//     later one. Raft connections never cross epochs.
//  3. The survivor makes itself the only member, and the planner adds replicas as usual.
//  4. The other nodes delete their stale replicas once the new epoch has a leader.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
)

// Recover continues a data group that has lost its quorum from the reachable replica with the most
// data, and returns once the group has a leader. Writes that this replica lacks are lost, even if
// other replicas return. startEmpty gives up a group that has no reachable replica.
//
// Recover fails with CodePrecondition if the group has a quorum, if startEmpty does not match the state of the group,
// or if acceptLoss is false. The error then names the replica, or lists what the group has stored.
func (mgr *Manager) Recover(ctx context.Context, group uint32, acceptLoss, startEmpty bool) (kernel.GroupRecovery, error) {
	var none kernel.GroupRecovery
	r := mgr.replicas.Load()
	if r == nil {
		return none, errStarting
	}
	if group == metasvc.CatalogGroup {
		return none, kernel.NewError(kernel.CodePrecondition,
			"the catalog cannot be recovered in a running cluster: use trivium recover --force-new-cluster")
	}

	d, ok := r.Catalog.State().DataGroup(group)
	if !ok || !d.Ready {
		return none, kernel.Errorf(kernel.CodeNotFound, "data group", fmt.Sprint(group), "no such data group")
	}

	epoch := d.Epoch + 1
	op := &clusterpb.Operation{
		Kind:       clusterpb.Operation_RECOVER,
		Target:     group,
		Epoch:      epoch,
		AcceptLoss: acceptLoss,
		Force:      startEmpty,
	}
	out, err := mgr.operate(ctx, op)
	if err != nil {
		return none, err
	}

	ctx, cancel := context.WithTimeout(ctx, operateTime)
	defer cancel()

	led := func(*catalog.State) bool {
		g, leader := mgr.view().group(group)
		return leader != "" && g.Epoch >= epoch
	}
	if !mgr.await(ctx, led) {
		return none, kernel.NewError(kernel.CodeUnavailable,
			"data group %d continues from node %s, but has no leader yet; see that node's log", group, out.Node)
	}
	return kernel.GroupRecovery{Node: string(out.Node), Index: out.Index}, nil
}

// recoverGroup runs on the catalog leader.
func (mgr *Manager) recoverGroup(ctx context.Context, op *clusterpb.Operation) (*clusterpb.Outcome, error) {
	asked := time.Now()
	mgr.heartbeatAll()
	mgr.planning.Lock()
	defer mgr.planning.Unlock()

	v := mgr.viewSince(asked)
	d, ok := v.state.DataGroup(op.Target)
	if !ok || !d.Ready {
		return nil, kernel.Errorf(kernel.CodeNotFound, "data group", fmt.Sprint(op.Target), "no such data group")
	}

	outcome := func(raftID string) *clusterpb.Outcome {
		return &clusterpb.Outcome{Node: []byte(v.name(raftID)), Index: v.anyReplica(raftID, d.ID).GetLast()}
	}
	if d.Epoch >= op.Epoch && op.AcceptLoss { // an earlier attempt has succeeded
		return outcome(d.Survivor), nil
	}

	survivor, err := v.approvedSurvivor(d, op.AcceptLoss, op.Force)
	if err != nil {
		return nil, err
	}

	out := outcome(survivor)
	next := catalog.DataGroup{
		ID:        d.ID,
		Replicas:  []string{survivor},
		Bootstrap: d.Bootstrap,
		Ready:     true,
		Epoch:     d.Epoch + 1,
		Survivor:  survivor,
	}
	if _, err := mgr.replicas.Load().Catalog.Do(ctx, catalog.PutDataGroup{Group: next},
		v.state.AddRecovery(kernel.Now())); err != nil {
		return nil, err
	}

	mgr.log.Warn().Uint32("data_group", d.ID).Bytes("node", out.Node).Uint64("index", out.Index).
		Msg("recovering a data group from one replica; writes that it lacks are lost")
	mgr.wakeReconciler()
	return out, nil
}

// approvedSurvivor returns the Raft ID of the node that begins a group's next epoch, if the operator has
// agreed to what that loses. Otherwise the error describes the loss.
func (v *view) approvedSurvivor(d *catalog.DataGroup, acceptLoss, startEmpty bool) (string, error) {
	survivor, err := v.survivor(d)
	switch {
	case err != nil:
		return "", err
	case survivor == "":
		if survivor, err = v.emptySurvivor(d); err == nil && !(acceptLoss && startEmpty) {
			return "", v.previewEmptyStart(d)
		}
		return survivor, err
	case startEmpty:
		return "", kernel.NewError(kernel.CodePrecondition,
			"node %s has a replica of data group %d, so the group need not start empty; leave out --start-empty",
			v.name(survivor), d.ID)
	case !acceptLoss:
		return "", kernel.NewError(kernel.CodePrecondition,
			"data group %d would continue from node %s, whose log ends at index %d; "+
				"confirmed messages that it lacks would be lost, even if the other replicas return; pass --accept-loss to proceed",
			d.ID, v.name(survivor), v.anyReplica(survivor, d.ID).GetLast())
	}
	return survivor, nil
}

// survivor returns the Raft ID of the replica from which a group should continue: in the latest epoch, the one with
// every segment and the newest log. It is empty if no reachable node has one. The view must come from viewSince, so
// that it has no outdated status.
func (v *view) survivor(d *catalog.DataGroup) (string, error) {
	g, leader := v.group(d.ID)
	alive := 0
	for _, id := range g.GetVoters() {
		alive += count(v.replica(id, d.ID) != nil || (v.up(id) && !v.infos[id].Attached))
	}
	if leader != "" || 2*alive > len(g.GetVoters()) {
		return "", kernel.NewError(kernel.CodePrecondition, "data group %d has a quorum and needs no recovery", d.ID)
	}

	var holders []string
	for _, c := range v.nodes {
		if v.anyReplica(c.Raft, d.ID).GetLast() > 0 {
			holders = append(holders, c.Raft)
		}
	}
	if len(holders) == 0 {
		return "", nil
	}

	return slices.MaxFunc(holders, func(x, y string) int {
		a, b := v.anyReplica(x, d.ID), v.anyReplica(y, d.ID)
		return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), count(a.FullyReplicated)-count(b.FullyReplicated),
			cmp.Compare(a.LastTerm, b.LastTerm), cmp.Compare(a.Last, b.Last))
	}), nil
}

// FenceStale disconnects the local replicas whose groups have a later epoch in a catalog state.
// The caller must pass each state before the broker acts on it.
func (mgr *Manager) FenceStale(s *catalog.State) {
	s.DataGroups(func(d *catalog.DataGroup) { mgr.fence(d.ID, d.Epoch) })
}

// fence records that a group has reached an epoch, and disconnects a local replica of an earlier one.
func (mgr *Manager) fence(group, epoch uint32) {
	if epoch > 0 {
		mgr.mux.Fence(group, epoch)
	}
}

// currentReplicas returns a node's replicas without those of earlier epochs than the given ones.
func currentReplicas(info *Info, epochs map[uint32]uint32) []*GroupInfo {
	return slices.DeleteFunc(slices.Clone(info.Groups), func(g *GroupInfo) bool { return g.Epoch < epochs[g.Group] })
}

// staleStep returns the step that recovers or deletes a local replica of an earlier epoch, or nil.
func (mgr *Manager) staleStep(v *view, d *catalog.DataGroup, r *Replica) step {
	if d.Epoch < v.infos[v.self].Epochs[d.ID] {
		return nil // the local catalog lacks a later recovery
	}

	if d.Survivor == v.self {
		return func(context.Context) error {
			mgr.log.Warn().Uint32("data_group", d.ID).Uint64("index", r.Raft.LastIndex()).
				Msg("continuing a data group from this node's replica")
			r.Close()
			err := mgr.replicas.Load().StartEpoch(d.ID, d.Epoch)
			return errors.Join(err, mgr.openReplica(d.ID, false))
		}
	}

	if _, leader := v.group(d.ID); leader == "" {
		return nil // if the survivor fails, another recovery needs this replica
	}
	return func(ctx context.Context) error {
		mgr.log.Warn().Uint32("data_group", d.ID).Uint64("index", r.Raft.LastIndex()).
			Msg("the data group was recovered from another replica; deleting this one, with any writes that only it has")
		return mgr.releaseReplica(ctx, r)
	}
}
