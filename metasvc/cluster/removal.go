package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/placement"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A removal starts when the catalog marks the node as leaving, and from then on needs no caller.
// The reconciler moves the node's replicas, takes it out of the catalog's group and drops its
// record. Clearing the mark before that last step cancels the removal.

// removalStall is how long Remove waits for a removal that makes no progress.
const removalStall = 30 * time.Second

// StartRemoval starts the permanent removal of a member; its data directory cannot rejoin. With
// force, it proceeds even if no remaining reachable node has all data. It fails with
// CodePrecondition if the remaining voters of a group that are caught up are not a quorum.
// After CodeUnknown the removal may have started; after any other error this call has not
// started it.
func (mgr *Manager) StartRemoval(ctx context.Context, node string, force bool) error {
	_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_REMOVE, Node: []byte(node), Force: force})
	return err
}

// Remove calls StartRemoval and waits while the removal makes progress, which it passes to
// report unless that is nil. It returns nil and no error once the node has left every group. If
// the removal stalls or ctx ends, it returns the last progress, and the removal continues. It
// fails with CodePrecondition if the removal is canceled.
func (mgr *Manager) Remove(
	ctx context.Context,
	node string,
	force bool,
	report func(*kernel.NodeRemoval),
) (pending *kernel.NodeRemoval, err error) {
	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_REMOVE, Node: []byte(node), Force: force})
	if err != nil {
		return nil, err
	}

	last := new(kernel.NodeRemoval)
	for advanced := time.Now(); ; {
		v := mgr.view()
		m, member := v.state.Node(node)
		r, refused := errors.AsType[*Refusal](mgr.Refused())
		switch {
		case refused && r.Code == transport.CodeRemoved && node == mgr.Self().Node:
			return nil, nil // this node's catalog gets no more entries
		case v.state.Revision() < out.Index:
		case !member || m.Raft != out.Raft:
			return nil, nil
		case !m.Leaving:
			return nil, kernel.Errorf(kernel.CodePrecondition, "node", node, "the removal of node %s was canceled", node)
		default:
			now := v.removal(m)
			if len(now.Groups) != len(last.Groups) || now.MissingBytes != last.MissingBytes || now.Lag < last.Lag {
				advanced = time.Now()
			}
			last = now
			if report != nil {
				report(now)
			}
		}

		if time.Since(advanced) > removalStall || mgr.ctx.Err() != nil || !wakeup.Sleep(ctx, pollInterval) {
			return last, nil
		}
	}
}

// CancelRemoval keeps a node that is being removed in the cluster, where it gets replicas
// again. It succeeds if the node is not being removed, and fails with CodeNotFound if the
// removal has ended.
func (mgr *Manager) CancelRemoval(ctx context.Context, node string) error {
	_, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_REMOVE, Node: []byte(node), Undo: true})
	return err
}

// startRemoval runs on the catalog leader. It returns the node's Raft ID, which is empty if an
// earlier attempt has removed it, and a revision in which the removal has started.
func (mgr *Manager) startRemoval(ctx context.Context, op *clusterpb.Operation) (*clusterpb.Outcome, error) {
	r, node := mgr.replicas.Load(), string(op.Node)
	m, ok := r.Catalog.State().Node(node)
	switch {
	case !ok && op.Again && mgr.wasRemoved(node):
		return &clusterpb.Outcome{Index: r.Catalog.State().Revision()}, nil
	case !ok:
		return nil, unknownNode(node)
	case m.Leaving: // the removal has already started, so the checks below could not prevent it
		return &clusterpb.Outcome{Index: r.Catalog.State().Revision(), Raft: m.Raft}, nil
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
		return nil, err
	}
	if m.Raft == v.self { // the error makes the caller retry at the next leader
		if err := mgr.transferAway(ctx, v, r.group(metasvc.CatalogGroup)); err != nil {
			return nil, kernel.Errorf(kernel.CodeUnavailable, "node", node,
				"failed to transfer leadership before removal: %v", err)
		}
		return nil, kernel.Errorf(kernel.CodeUnavailable, "node", node,
			"leadership was transferred so that the new leader can remove this node: try again")
	}
	if _, err := r.Catalog.Do(ctx, catalog.LeaveNode{ID: node}); err != nil {
		return nil, err
	}
	mgr.wakeReconciler()
	return &clusterpb.Outcome{Index: r.Catalog.State().Revision(), Raft: m.Raft}, nil
}

// cancelRemoval runs on the catalog leader.
func (mgr *Manager) cancelRemoval(ctx context.Context, node string) error {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()
	_, err := mgr.replicas.Load().Catalog.Do(ctx, catalog.LeaveNode{ID: node, Cancel: true})
	mgr.wakeReconciler()
	return err
}

// finishRemoval runs on the catalog leader. It drops a node that has left its groups, unless the
// removal was canceled meanwhile.
func (mgr *Manager) finishRemoval(ctx context.Context, node string) error {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()
	r := mgr.replicas.Load()
	// A cancellation whose outcome was unknown may not have been applied yet.
	if err := r.group(metasvc.CatalogGroup).Raft.Barrier(ctx); err != nil {
		return err
	}
	if m, ok := r.Catalog.State().Node(node); !ok || !m.Leaving {
		return nil
	}
	_, err := r.Catalog.Do(ctx, catalog.DropNode{ID: node})
	return err
}

// removal returns the progress of a leaving node.
func (v *view) removal(m *catalog.Node) *kernel.NodeRemoval {
	out := new(kernel.NodeRemoval)
	for _, d := range append(v.dataGroups(), &catalog.DataGroup{ID: metasvc.CatalogGroup}) { // the order of leaving
		g, leader := v.group(d.ID)
		if leader == "" && (d.Ready || d.ID == metasvc.CatalogGroup) {
			out.Blocked = cmp.Or(out.Blocked, fmt.Sprintf("%s has no leader", kernel.Location{Group: d.ID}))
		}
		if !isMember(g, m.Raft) && !slices.Contains(d.Replicas, m.Raft) {
			continue
		}

		out.Groups = append(out.Groups, d.ID)
		if slices.Contains(d.Replicas, m.Raft) && v.lacksRoomFor(d) {
			out.Blocked = cmp.Or(out.Blocked, fmt.Sprintf("no other node has room for %s", kernel.Location{Group: d.ID}))
		}

		for _, id := range d.Replicas {
			if !slices.Contains(g.GetVoters(), id) {
				out.Lag += v.lag(id, d.ID)
				out.MissingBytes += v.replica(id, d.ID).GetMissingBytes()
			}
		}

		for _, id := range slices.Concat(g.GetVoters(), d.Replicas) {
			if id != m.Raft && !v.answers(id) {
				out.Blocked = cmp.Or(out.Blocked,
					fmt.Sprintf("node %s of %s is unreachable", v.name(id), kernel.Location{Group: d.ID}))
			}
		}
	}
	return out
}

// lacksRoomFor reports whether there are nodes that could take a replica of a group, but none has room for it.
func (v *view) lacksRoomFor(d *catalog.DataGroup) (lacks bool) {
	g := placement.Group{DiskBytes: v.diskBytes(d.ID)}
	for _, c := range v.nodes {
		if c.Leaving || !v.up(c.Raft) || slices.Contains(d.Replicas, c.Raft) {
			continue
		}
		if v.disk(c.Raft).Takes(g.Peak()) {
			return false
		}
		lacks = true
	}
	return lacks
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

// checkRemovable returns an error if a group cannot lose the node. The view must come from viewSince, because a
// configuration change that waits for a dead voter cannot be undone.
func (v *view) checkRemovable(group uint32, m *catalog.Node, force bool) error {
	g, _ := v.group(group)
	left := len(g.GetVoters()) - 1
	alive := 0
	whole := 0
	for _, id := range g.GetVoters() {
		if id != m.Raft {
			alive += count(v.stores(id, group))
			whole += count(v.answers(id) && v.caughtUp(id, group, nil))
		}
	}

	switch {
	case g == nil:
		return v.leaderless(group)
	case !slices.Contains(g.Voters, m.Raft):
		return nil
	case left == 0:
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "node is the last voter in %s", kernel.Location{Group: group})
	case !v.answers(m.Raft) && alive*2 <= left+1: // the leader has lost its quorum and is about to step down
		return v.leaderless(group)
	case alive*2 <= left: // force does not apply: the remaining voters must commit the removal
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID,
			"of the %d remaining voters in %s only %d are reachable and caught up, which is not a quorum, "+
				"so the removal could not be committed; remove the unreachable nodes first",
			left, kernel.Location{Group: group}, alive)
	case whole == 0 && !force:
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "no other reachable node has all data of %s",
			kernel.Location{Group: group})
	}
	return nil
}
