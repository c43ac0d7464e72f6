package cluster

import (
	"slices"

	"github.com/trivium-mq/trivium/metasvc/raftgroup"
)

// Enrolled is closed when this node has, for the first time since its start, its place in all
// groups: it votes, or enough others do. Until then the cluster does not outlast the loss of a
// node as its number of members suggests.
func (n *Node) Enrolled() <-chan struct{} { return n.enrolled }

// observeEnrolment closes that when it is time. It is for one goroutine.
func (n *Node) observeEnrolment(r *Replicas, self Identity) {
	select {
	case <-n.enrolled:
		return
	default:
	}
	if !slices.ContainsFunc(r.Groups, func(g Group) bool { return lacksVote(g.Raft.Servers(), self.Raft) }) {
		close(n.enrolled)
	}
}

// lacksVote reports whether a group with these members still needs the vote of a node.
func lacksVote(servers []raftgroup.Server, raftID string) bool {
	member, voters := false, 0
	for _, s := range servers {
		if s.ID == raftID && !s.Learner {
			return false
		}
		member = member || s.ID == raftID
		if !s.Learner {
			voters++
		}
	}
	return !member || voters < maxVoters
}
