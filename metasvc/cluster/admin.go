package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
)

// Remove removes a member permanently; its data directory cannot rejoin. It returns once
// the node's replicas have moved and it has left every group. With force, it proceeds even if
// no remaining reachable node has all data. It fails with CodePrecondition if the remaining
// reachable voters of a group are not a quorum.
func (mgr *Manager) Remove(ctx context.Context, node string, force bool) error {
	_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_REMOVE, Node: []byte(node), Force: force})
	return err
}

// Drain marks a node as ineligible for leadership, or clears the mark if undo is set. The
// node keeps its replicas.
func (mgr *Manager) Drain(ctx context.Context, node string, undo bool) error {
	_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_DRAIN, Node: []byte(node), Undo: undo})
	return err
}

// Move transfers the leadership of the catalog (group 0) or a data group to one of its voters.
// The node stays a data group's preferred leader until Rebalance.
func (mgr *Manager) Move(ctx context.Context, group uint32, node string) error {
	r := mgr.replicas.Load()
	if r == nil {
		return errStarting
	}
	if d, ok := r.Catalog.State().DataGroup(group); group != metasvc.CatalogGroup && (!ok || abandoned(d)) {
		return kernel.Errorf(kernel.CodeNotFound, "data group", fmt.Sprint(group), "no such data group")
	}
	// Transfer first, so that a refused transfer leaves no pin.
	_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_MOVE, Group: group, Node: []byte(node)})
	if err != nil || group == metasvc.CatalogGroup {
		return err
	}
	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_PIN, Target: group, Node: []byte(node)})
	if err != nil {
		return err
	}
	return mgr.awaitRevision(ctx, out.Index)
}

// Rebalance undoes all calls of Move and transfers each data group to its preferred leader,
// unless that node cannot lead now.
func (mgr *Manager) Rebalance(ctx context.Context) error {
	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_UNPIN})
	if err == nil {
		err = mgr.awaitRevision(ctx, out.Index)
	}
	if err != nil {
		return err
	}
	asked := time.Now()
	mgr.askAll(ctx, mgr.reachable(), askTime)
	v := mgr.viewSince(asked)
	for _, d := range v.dataGroups() {
		to := v.preferred(d.ID)
		if !v.up(to) {
			continue
		}
		_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_MOVE, Group: d.ID, Node: []byte(v.name(to))})
		if err != nil && kernel.CodeOf(err) != kernel.CodePrecondition {
			return err
		}
	}
	return nil
}

// awaitRevision waits until the local catalog has applied a revision.
func (mgr *Manager) awaitRevision(ctx context.Context, revision uint64) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTime)
	defer cancel()
	if !mgr.await(ctx, func(s *catalog.State) bool { return s.Revision() >= revision }) {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the change was committed, but this node has not applied it yet")
	}
	return nil
}

// pin returns a data group with node as its preferred leader, if the node has a replica.
func (v *view) pin(group uint32, node string) []catalog.DataGroup {
	d, exists := v.state.DataGroup(group)
	c, member := v.state.Node(node)
	if !exists || !member || !slices.Contains(d.Replicas, c.Raft) || d.Pinned && d.Replicas[0] == c.Raft {
		return nil
	}
	g := *d
	g.Replicas, g.Pinned = slices.Clone(d.Replicas), true
	g.Replicas[slices.Index(d.Replicas, c.Raft)], g.Replicas[0] = d.Replicas[0], c.Raft
	return []catalog.DataGroup{g}
}

// unpin returns the data groups without pins and with balanced preferred leaders.
func (mgr *Manager) unpin(v *view) (list []catalog.DataGroup) {
	p := mgr.newPlanner(v, time.Now())
	for _, g := range p.groups {
		g.Replicas, g.Pinned = slices.Clone(g.Replicas), false
	}
	for p.moveLeader() {
	}
	for _, g := range p.groups {
		if d, _ := v.state.DataGroup(g.ID); d.Pinned || !slices.Equal(d.Replicas, g.Replicas) {
			list = append(list, g.DataGroup)
		}
	}
	return list
}

// move transfers a group that this node leads.
func (mgr *Manager) move(ctx context.Context, g *Replica, node string) error {
	m, ok := mgr.replicas.Load().Catalog.State().Node(node)
	switch {
	case !ok:
		return unknownNode(node)
	case m.Raft == mgr.Self().Raft:
		return nil // already the leader
	case m.Leaving:
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node is being removed")
	case m.Draining:
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node is draining: undo the drain first")
	case !slices.Contains(mgr.groupInfo(g).Voters, m.Raft):
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node is not a voter in %s", kernel.Location{Group: g.ID})
	}
	mgr.askAll(ctx, []peer{{Raft: m.Raft}}, askTime) // the cached status may be stale
	switch v := mgr.view(); {
	case !v.up(m.Raft):
		return kernel.Errorf(kernel.CodeUnavailable, "node", node, "node is unreachable")
	case !v.caughtUp(m.Raft, g.ID, nil):
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node is missing segments or has just started")
	case healthOf(v.infos[m.Raft]) > mgr.diskHealth(): // the target would transfer leadership back
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node's disk is %v", healthOf(v.infos[m.Raft]))
	}
	if err := g.handOver(ctx, m.Raft); err != nil {
		return kernel.Errorf(kernel.CodeUnavailable, "node", node, "leadership transfer failed: %v", err)
	}
	return nil
}

func unknownNode(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "node", name, "not a member of the cluster")
}

// remove runs on the catalog leader.
func (mgr *Manager) remove(ctx context.Context, op *clusterpb.Operation) error {
	r, node := mgr.replicas.Load(), string(op.Node)
	m, ok := r.Catalog.State().Node(node)
	if !ok {
		if op.Again && mgr.wasRemoved(node) {
			return nil
		}
		return unknownNode(node)
	}
	asked := time.Now()
	mgr.heartbeatAll() // a node that has just failed or does not respond must not count toward the quorum
	v := mgr.viewSince(asked)
	errs := []error{v.checkRemovable(metasvc.CatalogGroup, m, op.Force)}
	for _, d := range v.dataGroups() {
		if d.Ready {
			errs = append(errs, v.checkRemovable(d.ID, m, op.Force))
		}
	}
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	if m.Raft == v.self { // the error makes the caller retry at the next leader
		if err := mgr.transferAway(ctx, v, r.group(metasvc.CatalogGroup)); err != nil {
			return kernel.Errorf(kernel.CodeUnavailable, "node", node, "failed to transfer leadership before removal: %v", err)
		}
		return kernel.Errorf(kernel.CodeUnavailable, "node", node, "leadership was transferred so that the new leader can remove this node: try again")
	}
	if _, err := r.Catalog.Do(ctx, catalog.LeaveNode{ID: node}); err != nil {
		return err
	}
	mgr.wakeReconciler()
	if !mgr.await(ctx, func(s *catalog.State) bool { return s.Removed(m.Raft) }) {
		return kernel.Errorf(kernel.CodeUnavailable, "node", node, "node is still in a Raft group; the removal continues in the background")
	}
	return nil
}

// heartbeatAll exchanges status with all other members and waits for the results.
func (mgr *Manager) heartbeatAll() {
	var work sync.WaitGroup
	defer work.Wait()
	for _, p := range mgr.others() {
		work.Go(func() { mgr.heartbeat(p) })
	}
}

// wasRemoved reports whether a node with that ID was removed.
func (mgr *Manager) wasRemoved(id string) (found bool) {
	mgr.replicas.Load().Catalog.State().RemovedNodes(func(r *catalog.RemovedNode) { found = found || r.ID == id })
	return found
}

// checkRemovable returns an error if a group cannot lose the node. The view must be new,
// because a configuration change that waits for a dead voter cannot be undone.
func (v *view) checkRemovable(group uint32, m *catalog.Node, force bool) error {
	g, _ := v.group(group)
	left := len(g.GetVoters()) - 1
	alive := 0
	whole := 0
	for _, id := range g.GetVoters() {
		if id != m.Raft {
			alive, whole = alive+count(v.up(id)), whole+count(v.caughtUp(id, group, nil))
		}
	}
	switch {
	case g == nil:
		return v.leaderless(group)
	case !slices.Contains(g.Voters, m.Raft):
		return nil
	case left == 0:
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "node is the last voter in %s", kernel.Location{Group: group})
	case !v.up(m.Raft) && alive*2 <= left+1: // the leader has lost its quorum and is about to step down
		return v.leaderless(group)
	case alive*2 <= left: // force does not apply: the remaining voters must commit the removal
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "of the %d remaining voters in %s only %d are reachable, which is not a quorum, "+
			"so the removal could not be committed; remove the unreachable nodes first", left, kernel.Location{Group: group}, alive)
	case whole == 0 && !force:
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "no other reachable node has all data of %s", kernel.Location{Group: group})
	}
	return nil
}
