package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// catchUpWait is how long a drain waits for lagging voters, which may have just restarted.
const catchUpWait = 3 * time.Second

// Drain marks a node as ineligible for leadership. The node keeps its replicas. Without force,
// it fails with CodePrecondition if stopping the node would cost a group its quorum, or if all other nodes are drained.
func (mgr *Manager) Drain(ctx context.Context, node string, force bool) error {
	_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_DRAIN, Node: []byte(node), Force: force})
	return err
}

// Undrain reverses Drain. It fails with CodePrecondition for a node that is being removed.
func (mgr *Manager) Undrain(ctx context.Context, node string) error {
	_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_DRAIN, Node: []byte(node), Undo: true})
	return err
}

// drain runs on the catalog leader.
func (mgr *Manager) drain(ctx context.Context, op *clusterpb.Operation) error {
	c, node := mgr.replicas.Load().Catalog, string(op.Node)
	m, ok := c.State().Node(node)
	switch {
	case !ok:
		return unknownNode(node)
	case m == c.State().Standby():
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node %s is a standby, and can be stopped without a drain", node)
	case op.Undo && m.Leaving:
		return kernel.Errorf(kernel.CodePrecondition, "node", node,
			"node %s is being removed: cancel that with trivium cluster remove %[1]s --cancel", node)
	case !op.Undo && !op.Force && (!op.Again || !m.Draining): // a retry must not report a committed drain as refused
		if err := mgr.awaitStoppable(ctx, m); err != nil {
			return err
		}
		if !hasSuccessor(mgr.view().nodes, m) {
			return kernel.Errorf(kernel.CodePrecondition, "node", node,
				"no node can take over from node %s: all other nodes are drained; use --force to drain it anyway", node)
		}
	}

	_, err := c.Do(ctx, catalog.DrainNode{ID: node, Draining: !op.Undo})
	mgr.wakeReconciler()
	return err
}

// hasSuccessor reports whether another of the nodes may lead in place of m.
func hasSuccessor(nodes []*catalog.Node, m *catalog.Node) bool {
	return slices.ContainsFunc(nodes, func(n *catalog.Node) bool { return n.ID != m.ID && !n.Draining && !n.Leaving })
}

// awaitStoppable polls the members for up to catchUpWait until no group needs the node.
func (mgr *Manager) awaitStoppable(ctx context.Context, m *catalog.Node) error {
	for begun := time.Now(); ; {
		asked := time.Now()
		mgr.askAll(ctx, mgr.reachable(), heartbeatTimeout)
		err := mgr.viewSince(asked).checkStoppable(m)
		if err == nil || time.Since(begun) >= catchUpWait || !wakeup.Sleep(ctx, operatePause) {
			return err
		}
	}
}

// Move transfers the leadership of the catalog (group 0) or a data group to one of its voters.
// The node stays a data group's preferred leader until Rebalance.
func (mgr *Manager) Move(ctx context.Context, group uint32, node string) error {
	r := mgr.replicas.Load()
	if r == nil {
		return errStarting
	}
	if d, ok := r.Catalog.State().DataGroup(group); group != metasvc.CatalogGroup && (!ok || d.Deleted()) {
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
// unless that node cannot lead now. If the load is uneven, the cluster then balances it in the background.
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
		return kernel.NewError(kernel.CodeUnavailable, "the change was committed, but this node has not applied it yet")
	}
	return nil
}

// pin returns a data group with node as its preferred leader, if the node has a replica.
func (v *view) pin(group uint32, node string) []catalog.DataGroup {
	d, exists := v.state.DataGroup(group)
	c, member := v.state.Node(node)
	if !exists || !member || !slices.Contains(d.Replicas, c.Raft) || (d.Pinned && d.Replicas[0] == c.Raft) {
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
	p.Unpin()
	for _, g := range p.Groups {
		if d, _ := v.state.DataGroup(g.ID); d.Pinned || !slices.Equal(d.Replicas, g.Replicas) {
			list = append(list, g.DataGroup)
		}
	}
	return list
}

// move transfers a group that this node leads.
func (mgr *Manager) move(ctx context.Context, r *Replica, node string) error {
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
	case !slices.Contains(mgr.groupInfo(r).Voters, m.Raft):
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node is not a voter in %s", kernel.Location{Group: r.ID})
	}

	mgr.askAll(ctx, []peer{{Raft: m.Raft}}, askTime) // the cached status may be stale
	switch v := mgr.view(); {
	case !v.up(m.Raft):
		return kernel.Errorf(kernel.CodeUnavailable, "node", node, "node is unreachable")
	case !v.caughtUp(m.Raft, r.ID, nil):
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node is missing segments or has just started")
	case healthOf(v.infos[m.Raft]) > mgr.diskHealth(): // the target would transfer leadership back
		return kernel.Errorf(kernel.CodePrecondition, "node", node, "node's disk is %v", healthOf(v.infos[m.Raft]))
	}

	if err := r.handOver(ctx, m.Raft); err != nil {
		return kernel.Errorf(kernel.CodeUnavailable, "node", node, "leadership transfer failed: %v", err)
	}
	return nil
}

func unknownNode(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "node", name, "not a member of the cluster")
}
