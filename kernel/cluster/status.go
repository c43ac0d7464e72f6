package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// Status polls the members for up to a second and returns the current cluster status.
// Members that do not respond are reported unreachable. It avoids cached status because
// operators use it to decide whether another node can be stopped.
func (n *Node) Status() kernel.ClusterStatus {
	asked := time.Now()
	// Skip peers already known to be unreachable; they send a heartbeat when they return.
	n.askAll(n.ctx, slices.DeleteFunc(n.others(), func(p peer) bool { return n.fresh(p.Raft) == nil }), func(string) {})
	return n.status(asked)
}

// Known is like Status but uses the heartbeats of the last few seconds and does not block.
func (n *Node) Known() kernel.ClusterStatus { return n.status(time.Now().Add(-statusTTL)) }

// status builds the cluster status from the heartbeats received since the given time.
func (n *Node) status(since time.Time) kernel.ClusterStatus {
	self := n.Self()
	out := kernel.ClusterStatus{Cluster: self.Cluster, Node: self.Node}
	if err := n.Refused(); err != nil {
		out.Refused = err.Error()
	}
	r := n.replicas.Load()
	if r == nil {
		return out
	}
	members := n.Members()
	names := map[string]string{}
	for _, m := range members {
		names[m.Raft] = m.Node
	}
	name := func(raftID string) string {
		if known, ok := names[raftID]; ok {
			return known
		}
		return raftID
	}
	votes := map[uint32]map[string]bool{}
	for i := range r.Groups {
		g := &r.Groups[i]
		votes[g.ID] = map[string]bool{}
		_, leader := g.Raft.Leader()
		one := kernel.ClusterGroup{Group: g.ID, Leader: name(leader), Term: g.Raft.Term(), Commit: g.Raft.CommitIndex()}
		for _, s := range g.Raft.Servers() {
			if votes[g.ID][s.ID] = !s.Learner; s.Learner {
				one.Learners = append(one.Learners, name(s.ID))
			} else {
				one.Voters = append(one.Voters, name(s.ID))
			}
		}
		slices.Sort(one.Voters)
		slices.Sort(one.Learners)
		out.Groups = append(out.Groups, one)
	}
	for _, m := range members {
		out.Nodes = append(out.Nodes, n.describe(m, n.statusSince(m.Raft, since), votes))
	}
	return out
}

// describe builds a member's status from its heartbeat, which may be nil. votes holds each
// group's voters by Raft ID.
func (n *Node) describe(m Member, info *Info, votes map[uint32]map[string]bool) kernel.ClusterNode {
	out := kernel.ClusterNode{Name: m.Node, Address: m.Address, Draining: m.Draining, Version: m.Version, Listeners: m.Listeners}
	if m.Self {
		own := n.info()
		info = &own
	}
	out.Low, out.Slow = info != nil && info.Low, info != nil && info.Slow
	leads, voter, whole := 0, true, true
	reported := map[uint32]GroupInfo{}
	if info != nil {
		for _, g := range info.Groups {
			reported[g.Group] = g
		}
	}
	groups := n.replicas.Load().Groups
	for i := range groups {
		id := groups[i].ID
		g := reported[id]
		rep := kernel.ClusterReplica{Group: id, Votes: votes[id][m.Raft], FullyReplicated: g.FullyReplicated, Applied: g.Applied, Leads: info != nil && g.Leader == m.Raft}
		if rep.Leads {
			leads++
		}
		voter, whole = voter && rep.Votes, whole && rep.FullyReplicated
		out.Replicas = append(out.Replicas, rep)
	}
	switch {
	case n.peers.get(m.Raft).refused != nil:
		out.State = kernel.NodeRefused
	case info == nil:
		out.State = kernel.NodeUnreachable
	case leads > 0:
		out.State = kernel.NodeLeader
	case !voter:
		out.State = kernel.NodeLearner
	case !whole, m.Behind:
		out.State = kernel.NodeCatchingUp
	default:
		out.State = kernel.NodeFollower
	}
	return out
}

// FullyReplicated polls the other replicas of a group for up to a second and returns the
// Raft IDs of those that have every segment.
func (n *Node) FullyReplicated(ctx context.Context, group uint32) []string {
	var mu sync.Mutex
	var out []string
	n.askAll(ctx, n.others(), func(raftID string) {
		if i := n.fresh(raftID); i != nil && i.fullyReplicated(group) {
			mu.Lock()
			out = append(out, raftID)
			mu.Unlock()
		}
	})
	return out
}

// askAll exchanges heartbeats with the members concurrently. It calls answered, possibly
// concurrently, for each one that responds within askTime.
func (n *Node) askAll(caller context.Context, members []peer, answered func(raftID string)) {
	// Cancel instead of setting a deadline: an expired deadline would close the shared
	// connection.
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	defer context.AfterFunc(caller, cancel)()
	defer time.AfterFunc(askTime, cancel).Stop()
	var work sync.WaitGroup
	for _, p := range members {
		address, err := n.resolve(p.Raft)
		if err != nil {
			continue
		}
		work.Go(func() {
			if n.exchange(ctx, p.Raft, address) == nil {
				answered(p.Raft)
			}
		})
	}
	work.Wait()
}
