package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Administrative operations. The names are part of the protocol between nodes.
const (
	opRemove = "remove"
	opDrain  = "drain"
	opMove   = "move"
)

// operatePause is the delay between attempts of an operation.
const operatePause = 300 * time.Millisecond

// minTries is the minimum number of attempts. If the leader does not respond, attempts
// continue until an election has had time to finish, because followers keep reporting a
// dead leader for a while.
const minTries = 5

// operateTime is the overall timeout of an operation.
const operateTime = 30 * time.Second

// askTime is the timeout for polling the status of all members.
const askTime = time.Second

// leaderTime is how long an operation waits for an election.
const leaderTime = 5 * time.Second

// operateRequest is an administrative request.
type operateRequest struct {
	Op    string
	Node  string
	Group uint32
	Force bool // opRemove: proceed even if no other reachable node has all data
	Undo  bool // opDrain
	Again bool // a retry: an earlier attempt may have succeeded
}

// operateReply is the result of an operation. Reason is empty on success.
type operateReply struct {
	Code   kernel.Code
	Reason string
}

// Remove removes a member permanently; its data directory cannot rejoin. It returns once
// the node has left every group. With force, it proceeds even if no remaining reachable
// node has all data. It fails with CodePrecondition if the remaining reachable voters are
// not a quorum.
func (n *Node) Remove(ctx context.Context, node string, force bool) error {
	return n.operate(ctx, operateRequest{Op: opRemove, Node: node, Force: force})
}

// Drain marks a node as ineligible for leadership, or clears the mark if undo is set.
func (n *Node) Drain(ctx context.Context, node string, undo bool) error {
	return n.operate(ctx, operateRequest{Op: opDrain, Node: node, Undo: undo})
}

// Move transfers a group's leadership to a node. The catalog and the placement group move
// together.
func (n *Node) Move(ctx context.Context, group uint32, node string) error {
	return n.operate(ctx, operateRequest{Op: opMove, Node: node, Group: group})
}

// Rebalance moves all leaderships to one node that is not draining, and returns its name.
func (n *Node) Rebalance(ctx context.Context) (string, error) {
	s := n.Status()
	// The other groups follow the leader of the placement group.
	serves := func(one *kernel.ClusterNode) bool { return leads(one, n.dataGroup()) }
	stands := func(one *kernel.ClusterNode) bool { return one.State == kernel.NodeFollower }
	for _, fits := range []func(*kernel.ClusterNode) bool{serves, stands} {
		for i := range s.Nodes {
			if one := &s.Nodes[i]; !one.Draining && fits(one) {
				return one.Name, n.Move(ctx, n.dataGroup(), one.Name)
			}
		}
	}
	return "", kernel.Errorf(kernel.CodeUnavailable, "", "", "no reachable voter that is not draining")
}

// leads reports whether a node claims to lead a group.
func leads(one *kernel.ClusterNode, group uint32) bool {
	return slices.ContainsFunc(one.Replicas, func(r kernel.ClusterReplica) bool { return r.Group == group && r.Leads })
}

// dataGroup returns the group whose leader is the active node.
func (n *Node) dataGroup() uint32 {
	r := n.replicas.Load()
	if r == nil || len(r.Groups) == 0 {
		return metasvc.CatalogGroup
	}
	return r.Groups[len(r.Groups)-1].ID
}

// operate runs an operation on the leader of the affected group, retrying across leader
// changes. All operations are idempotent.
func (n *Node) operate(ctx context.Context, req operateRequest) error {
	ctx, cancel := context.WithTimeout(ctx, operateTime)
	defer cancel()
	r := n.replicas.Load()
	if r == nil {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the node is starting")
	}
	id := uint32(metasvc.CatalogGroup)
	if req.Op == opMove {
		if req.Group = n.moved(req.Group); r.group(req.Group) == nil {
			return kernel.Errorf(kernel.CodeNotFound, "group", fmt.Sprint(req.Group), "no such group")
		}
		id = req.Group
	}
	for try, begun := 1, time.Now(); ; try++ {
		err := n.operateAt(ctx, r.group(id), req)
		_, noLeader := errors.AsType[leaderless](err)
		if noLeader && req.Again { // a leader started the operation and then failed
			return kernel.Errorf(kernel.CodeUnavailable, "", "", "%v; the operation may still complete when the quorum is restored", err)
		}
		unanswered := kernel.CodeOf(err) == kernel.CodeUnknown && time.Since(begun) < leaderTime
		if !kernel.Unserved(err) || noLeader || try >= minTries && !unanswered || ctx.Err() != nil {
			return err
		}
		req.Again = true
		select {
		case <-time.After(operatePause):
		case <-ctx.Done():
			return err
		}
	}
}

// operateAt runs an operation on the current leader of a group.
func (n *Node) operateAt(ctx context.Context, g *Group, req operateRequest) error {
	leads, leader, err := n.awaitLeader(ctx, g)
	if err != nil {
		return err
	}
	if leads {
		return n.execute(ctx, req)
	}
	address, err := n.resolve(leader)
	if err != nil {
		return kernel.Errorf(kernel.CodeUnavailable, "node", leader, "%v", err)
	}
	var reply operateReply
	if _, err := n.links.call(ctx, leader, address, methodOperate, req, &reply); err != nil {
		return kernel.Errorf(kernel.CodeUnknown, "", "", "no response from the leader: %v", err)
	}
	if reply.Reason != "" {
		return &kernel.Error{Code: reply.Code, Detail: reply.Reason}
	}
	return nil
}

// leaderless wraps the error of an operation that timed out waiting for an election.
type leaderless struct{ error }

func (e leaderless) Unwrap() error { return e.error }

// leaderless returns an error that reports how many voters of a group are reachable.
func (n *Node) leaderless(g *Group) error {
	voters, up := 0, 0
	for _, s := range g.Raft.Servers() {
		if s.Learner {
			continue
		}
		voters++
		if s.ID == n.Self().Raft || n.fresh(s.ID) != nil {
			up++
		}
	}
	return leaderless{kernel.Errorf(kernel.CodeUnavailable, "", "", "the cluster has no leader: of %d voters in group %d, %d are reachable, including this node; "+
		"changes require a quorum; if the quorum is lost permanently, trivium recover --force-new-cluster continues with one node", voters, g.ID, up)}
}

// awaitLeader waits until a group has a leader.
func (n *Node) awaitLeader(ctx context.Context, g *Group) (leads bool, leader string, err error) {
	tick := time.NewTicker(observeEvery)
	defer tick.Stop()
	timeout := time.After(leaderTime)
	for {
		leads, leader = g.Raft.Leader()
		if leads || leader != "" && leader != n.Self().Raft {
			return leads, leader, nil
		}
		select {
		case <-tick.C:
			continue
		case <-timeout:
		case <-ctx.Done():
		}
		return false, "", n.leaderless(g)
	}
}

// moved returns the group to transfer in order to move group: the catalog's leadership
// follows that of the placement group.
func (n *Node) moved(group uint32) uint32 {
	if group == metasvc.CatalogGroup {
		return n.dataGroup()
	}
	return group
}

// answerOperate handles the Operate RPC.
func (n *Node) answerOperate(ctx context.Context, from Identity, req *operateRequest) (*operateReply, error) {
	err := error(kernel.Errorf(kernel.CodeUnavailable, "", "", "the leader has changed"))
	id := uint32(metasvc.CatalogGroup)
	if req.Op == opMove {
		id = req.Group
	}
	if g := n.replicas.Load().group(id); g != nil {
		if leads, _ := g.Raft.Leader(); leads && n.knows(from) {
			err = n.execute(ctx, *req)
		} else if leads {
			err = kernel.Errorf(kernel.CodeAccessRefused, "", "", "%v", errNotMember(from))
		}
	}
	if err == nil {
		return &operateReply{}, nil
	}
	return &operateReply{Code: kernel.CodeOf(err), Reason: err.Error()}, nil
}

// execute runs an operation on the leader of the affected group.
func (n *Node) execute(ctx context.Context, req operateRequest) error {
	switch req.Op {
	case opRemove:
		return n.remove(ctx, req)
	case opDrain:
		_, err := n.replicas.Load().Catalog.Do(ctx, catalog.DrainNode{ID: req.Node, Draining: !req.Undo})
		n.wakeReconciler()
		return err
	case opMove:
		return n.move(ctx, req)
	}
	return kernel.Errorf(kernel.CodeNotImplemented, "operation", req.Op, "unknown operation")
}

func (n *Node) move(ctx context.Context, req operateRequest) error {
	r := n.replicas.Load()
	g := r.group(req.Group)
	m, ok := r.Catalog.State().Node(req.Node)
	switch {
	case !ok:
		return unknownNode(req.Node)
	case m.Raft == n.Self().Raft:
		return nil // already the leader
	case m.Leaving:
		return kernel.Errorf(kernel.CodePrecondition, "node", req.Node, "node is being removed")
	case m.Draining:
		return kernel.Errorf(kernel.CodePrecondition, "node", req.Node, "node is draining: undo the drain first")
	}
	for _, s := range g.Raft.Servers() {
		if s.ID == m.Raft && !s.Learner {
			i := n.fresh(m.Raft)
			if i != nil && !i.fullyReplicated(g.ID) && n.exchange(ctx, m.Raft, i.Address) == nil { // the cached status may be stale
				i = n.fresh(m.Raft)
			}
			if i == nil {
				return kernel.Errorf(kernel.CodeUnavailable, "node", req.Node, "node is unreachable")
			}
			if !i.fullyReplicated(g.ID) {
				return kernel.Errorf(kernel.CodePrecondition, "node", req.Node, "node is missing segments or has just started")
			}
			if i.diskHealth() > n.diskHealth() { // the target would transfer leadership back
				return kernel.Errorf(kernel.CodePrecondition, "node", req.Node, "node's disk is %v", i.diskHealth())
			}
			if err := g.handOver(ctx, m.Raft); err != nil {
				return kernel.Errorf(kernel.CodeUnavailable, "node", req.Node, "leadership transfer failed: %v", err)
			}
			return nil
		}
	}
	return kernel.Errorf(kernel.CodePrecondition, "node", req.Node, "node is not a voter in group %d", g.ID)
}

func (i *Info) fullyReplicated(group uint32) bool {
	for _, g := range i.Groups {
		if g.Group == group {
			return g.FullyReplicated
		}
	}
	return false
}

func unknownNode(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "node", name, "not a member of the cluster")
}

func (n *Node) remove(ctx context.Context, req operateRequest) error {
	r := n.replicas.Load()
	m, ok := r.Catalog.State().Node(req.Node)
	if !ok {
		if raftID := n.removed(req.Node); req.Again && raftID != "" {
			return n.awaitGone(ctx, raftID)
		}
		return unknownNode(req.Node)
	}
	asked := time.Now()
	n.heartbeatAll() // a node that has just failed or does not respond must not count toward the quorum
	for i := range r.Groups {
		if err := n.checkRemovable(&r.Groups[i], m, asked, req.Force); err != nil {
			return err
		}
	}
	if m.Raft == n.Self().Raft {
		return n.yield(ctx)
	}
	if _, err := r.Catalog.Do(ctx, catalog.LeaveNode{ID: req.Node}); err != nil {
		return err
	}
	n.wakeReconciler()
	return n.awaitGone(ctx, m.Raft)
}

// heartbeatAll exchanges status with all other members and waits for the results.
func (n *Node) heartbeatAll() {
	var work sync.WaitGroup
	defer work.Wait()
	for _, p := range n.others() {
		if address, err := n.resolve(p.Raft); err == nil {
			work.Go(func() { n.heartbeat(p, address) })
		}
	}
}

// removed returns the Raft ID of the most recently removed node with that node ID, or "".
func (n *Node) removed(id string) (raftID string) {
	last := uint64(0)
	n.replicas.Load().Catalog.State().RemovedNodes(func(r *catalog.RemovedNode) {
		if r.ID == id && r.Number > last {
			last, raftID = r.Number, r.Raft
		}
	})
	return raftID
}

// yield transfers all leaderships away from this node so that the next leader can remove
// it. It always returns an error, which makes the caller retry.
func (n *Node) yield(ctx context.Context) error {
	r := n.replicas.Load()
	for i := len(r.Groups) - 1; i >= 0; i-- { // the catalog goes last, because it follows the others
		g := &r.Groups[i]
		if leads, _ := g.Raft.Leader(); !leads {
			continue
		}
		if err := n.transferAway(ctx, g, nil); err != nil {
			return kernel.Errorf(kernel.CodeUnavailable, "node", n.Self().Node, "failed to transfer leadership before removal: %v", err)
		}
	}
	return kernel.Errorf(kernel.CodeUnavailable, "node", n.Self().Node, "leadership was transferred so that the new leader can remove this node: try again")
}

// checkRemovable returns an error if a group cannot lose the node. Only voters that have
// responded since asked count: a configuration change that waits for a dead voter cannot
// be undone.
func (n *Node) checkRemovable(g *Group, m *catalog.Node, asked time.Time, force bool) error {
	votes, left, alive, whole := false, 0, 0, 0
	for _, s := range g.Raft.Servers() {
		switch {
		case s.Learner:
			continue
		case s.ID == m.Raft:
			votes = true
			continue
		}
		left++
		if s.ID == n.Self().Raft {
			alive++
			if g.fullyReplicated() {
				whole++
			}
		} else if i := n.statusSince(s.ID, asked); i != nil {
			alive++
			if i.fullyReplicated(g.ID) {
				whole++
			}
		}
	}
	switch {
	case !votes:
		return nil
	case left == 0:
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "node is the last voter in group %d", g.ID)
	case n.fresh(m.Raft) == nil && m.Raft != n.Self().Raft && alive*2 <= left+1: // this leader has lost its quorum and is about to step down
		return n.leaderless(g)
	case alive*2 <= left: // force does not apply: the remaining voters must commit the removal
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "of the %d remaining voters in group %d only %d are reachable, which is not a quorum, "+
			"so the removal could not be committed; remove the unreachable nodes first", left, g.ID, alive)
	case whole == 0 && !force:
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID, "no other reachable node has all data of group %d", g.ID)
	}
	return nil
}

// awaitGone waits until a node has left every group and the catalog marks it removed.
func (n *Node) awaitGone(ctx context.Context, raftID string) error {
	tick := time.NewTicker(observeEvery)
	defer tick.Stop()
	for n.inGroups(raftID) || !n.replicas.Load().Catalog.State().Removed(raftID) {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return ErrClosed
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			return kernel.Errorf(kernel.CodeUnavailable, "node", raftID, "node is still in a Raft group; the removal continues in the background")
		}
	}
	return nil
}

func (n *Node) inGroups(raftID string) bool {
	r := n.replicas.Load()
	for i := range r.Groups {
		for _, s := range r.Groups[i].Raft.Servers() {
			if s.ID == raftID {
				return true
			}
		}
	}
	return false
}
