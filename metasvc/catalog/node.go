package catalog

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/pmap"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

const (
	// MaxNodes limits the number of cluster members.
	MaxNodes = 64
	// maxRemoved limits how many removed nodes are remembered; the oldest are evicted.
	maxRemoved = 1024
)

// Node is a member of the cluster.
type Node struct {
	ID          string // node.id
	Raft        string // Raft ID; different for each data directory
	Incarnation string // random ID of the data directory
	Address     string // cluster address, host:port
	Zone        string // node.zone; empty if it has none
	Listeners   []Listener
	Version     string        // program version
	Supports    version.Range // the program's cluster versions
	Draining    bool          // not eligible for leadership
	Leaving     bool          // being removed from all Raft groups and then from the cluster
}

// Listener is an address at which clients reach a node.
type Listener struct{ Name, Address string }

// RemovedNode is a removed member. Its Raft ID can never be used again.
type RemovedNode struct {
	ID, Raft string
	Number   uint64 // sequence number of the removal
}

// PutNode adds or updates a member. Draining and Leaving apply only to a new member. It fails with CodeExists if the ID
// belongs to another data directory, CodeNotAllowed if the Raft ID was removed, CodePrecondition if the node does not
// support the cluster version, and CodeLimit at MaxNodes or for a second standby.
type PutNode struct{ Node Node }

// LeaveNode starts the permanent removal of a member, which then leaves its Raft groups, or
// cancels it. It fails with CodeNotFound for an unknown member.
type LeaveNode struct {
	ID     string
	Cancel bool
}

// DropNode removes a member that has left its groups, and ends its process. A missing member
// is not an error.
type DropNode struct{ ID string }

// DrainNode sets or clears a member's Draining flag. It fails with CodeNotFound for an
// unknown member.
type DrainNode struct {
	ID       string
	Draining bool
}

// ForgetNodes drops all current and removed members and ends all processes, so that the
// catalog can start a new cluster. It also drops the pending splits, for which a single node has no use, and
// ends a Switch.
type ForgetNodes struct{}

// putRemoved restores a RemovedNode from a snapshot.
type putRemoved struct{ node RemovedNode }

func (op PutNode) apply(s *State, res *Result) error {
	n := op.Node
	n.Listeners = slices.Clone(n.Listeners)
	if s.Removed(n.Raft) {
		return kernel.Errorf(kernel.CodeNotAllowed, "node", n.ID, "node was removed from the cluster")
	}
	if n.Supports.Max < s.raised.Version {
		return kernel.Errorf(kernel.CodePrecondition, "node", n.ID, "%v",
			n.Supports.Check("node "+n.ID, s.raised.Version, s.raised.Release))
	}

	old, ok := s.nodes.Get(n.ID)
	switch {
	case ok && old.Raft != n.Raft:
		return kernel.Errorf(kernel.CodeExists, "node", n.ID, "node is a member with another data directory")
	case ok:
		n.Draining, n.Leaving = old.Draining, old.Leaving
	case transport.IsStandby(n.Raft) && s.Standby() != nil:
		return kernel.Errorf(kernel.CodeLimit, "node", n.ID, "the cluster already has a standby")
	case s.nodes.Len() >= MaxNodes:
		return kernel.Errorf(kernel.CodeLimit, "node", n.ID, "the cluster has reached its limit of %d nodes", MaxNodes)
	}
	s.nodes = s.nodes.Put(n.ID, &n)
	return res.changed(op)
}

func (op DropNode) apply(s *State, res *Result) error {
	n, ok := s.nodes.Get(op.ID)
	if !ok {
		return nil
	}
	s.endProcessOf(n.Raft, res)
	_ = remove(&s.nodes, op.ID, op, res)
	last := uint64(0)
	s.RemovedNodes(func(r *RemovedNode) { last = max(last, r.Number) })
	return putRemoved{RemovedNode{ID: n.ID, Raft: n.Raft, Number: last + 1}}.apply(s, res)
}

func (op DrainNode) apply(s *State, res *Result) error {
	return s.changeNode(op.ID, res, func(n *Node) { n.Draining = op.Draining })
}

func (op LeaveNode) apply(s *State, res *Result) error {
	return s.changeNode(op.ID, res, func(n *Node) { n.Leaving = !op.Cancel })
}

func (s *State) changeNode(id string, res *Result, change func(*Node)) error {
	old, ok := s.nodes.Get(id)
	if !ok {
		return kernel.Errorf(kernel.CodeNotFound, "node", id, "not a member of the cluster")
	}
	n := *old
	change(&n)
	s.nodes = s.nodes.Put(id, &n)
	return res.changed(PutNode{n})
}

func (op putRemoved) apply(s *State, _ *Result) error {
	s.removed = s.removed.Put(op.node.Raft, &op.node)
	if s.removed.Len() > maxRemoved {
		oldest := &op.node
		s.RemovedNodes(func(r *RemovedNode) {
			if r.Number < oldest.Number {
				oldest = r
			}
		})
		s.removed = s.removed.Delete(oldest.Raft)
	}
	return nil
}

func (op ForgetNodes) apply(s *State, res *Result) error {
	s.LeaseHolders(func(p Process) { s.endProcess(p.ID, res) })
	s.nodes, s.removed = pmap.Map[*Node]{}, pmap.Map[*RemovedNode]{}
	s.splits = pmap.Map[*Split]{}
	s.endSwitch()
	return res.changed(op)
}

// Node returns a member by its id.
func (s *State) Node(id string) (*Node, bool) { return s.nodes.Get(id) }

// Nodes calls fn for every member but the standby, by id.
func (s *State) Nodes(fn func(*Node)) {
	s.nodes.Each(func(n *Node) {
		if !transport.IsStandby(n.Raft) {
			fn(n)
		}
	})
}

// AllNodes is like Nodes, but includes the standby.
func (s *State) AllNodes(fn func(*Node)) { s.nodes.Each(fn) }

// Standby returns the cluster's standby, or nil.
func (s *State) Standby() (standby *Node) {
	s.nodes.Each(func(n *Node) {
		if transport.IsStandby(n.Raft) {
			standby = n
		}
	})
	return standby
}

// Removed reports whether the node with the given Raft ID was removed.
func (s *State) Removed(raft string) bool { return s.removed.Has(raft) }

// RemovedNodes calls fn for each removed node, in Raft ID order.
func (s *State) RemovedNodes(fn func(*RemovedNode)) { s.removed.Each(fn) }
