package kernel

import (
	"fmt"
	"time"
)

// ClusterStatus is one node's view of its cluster.
type ClusterStatus struct {
	Cluster string // cluster ID
	Node    string // the node that answered
	Refused string // why the cluster rejected that node; empty if it did not
	Nodes   []ClusterNode
	Groups  []ClusterGroup
	Standby *StandbyStatus // nil if the cluster has none; it is not among Nodes

	ReplicationFactor int // the replicas that a data group should have, if there are enough nodes

	Rebalancing Rebalancing
	// ClocksDisagree is set if the answering node has measured enough clocks and no majority of them agrees.
	ClocksDisagree bool
}

// ClockProblems describes the wrong clocks, and what to do about them.
func (s *ClusterStatus) ClockProblems() (list []string) {
	if s.ClocksDisagree {
		return []string{fmt.Sprintf(
			"no majority of the nodes' clocks agrees within %v, so expiry and retention wait; synchronize the clocks with NTP",
			ClockTolerance)}
	}

	for _, n := range s.Nodes {
		if !n.WrongClock() {
			continue
		}
		direction := "ahead"
		if n.ClockOffset < 0 {
			direction = "behind"
		}
		list = append(list, fmt.Sprintf(
			"the clock of node %s is %v %s, so the node uses the time of the others; synchronize it with NTP",
			n.Name, n.ClockOffset.Abs().Round(time.Second), direction))
	}
	return list
}

// NodeState is a node's role in the cluster.
type NodeState string

// Node states.
const (
	NodeLeader      NodeState = "leader"      // leads the catalog or a data group
	NodeFollower    NodeState = "follower"    // voter that leads no group
	NodeCatchingUp  NodeState = "catching up" // leads no group and is fetching segments or log entries
	NodeLearner     NodeState = "learner"     // votes in no group
	NodeUnreachable NodeState = "unreachable" // has not answered a heartbeat for several seconds
	NodeRefused     NodeState = "refused"     // rejected because its data directory was rolled back
)

// ClusterNode describes a cluster member.
type ClusterNode struct {
	Name        string
	Address     string // cluster listener address
	Zone        string // empty if the node has none
	State       NodeState
	Draining    bool
	Low         bool // low on disk space
	Slow        bool // slow disk
	Version     string
	Listeners   map[string]string // client addresses by listener name
	Replicas    []ClusterReplica  // of the catalog and the data groups on this node
	Removal     *NodeRemoval      // nil unless the node is being removed
	Led, Stored Load              // of the data groups that it leads, and of those in which it votes

	// Mismatches describes each setting in which the node disagrees with the cluster.
	Mismatches []string
	// ClockOffset is by how much its system clock is ahead of the cluster's time, or 0 if that is unknown.
	ClockOffset time.Duration
}

// WrongClock reports whether the node's system clock disagrees with the cluster's time.
func (n *ClusterNode) WrongClock() bool { return n.ClockOffset.Abs() > ClockTolerance }

// StandbyState says what a standby is doing.
type StandbyState string

// States of a standby.
const (
	StandbyFollowing   StandbyState = "following" // has a whole copy, and advances it
	StandbyCopying     StandbyState = "copying"   // fetches checkpoints and segments, and keeps its last whole copy, if any
	StandbyUnreachable StandbyState = "unreachable"
)

// StandbyLagLimit is the lag from which a standby counts as behind.
const StandbyLagLimit = 10 * time.Second

// StandbyStatus describes a node that keeps a copy of the whole cluster, and serves no clients until it is promoted.
type StandbyStatus struct {
	Name, Address, Version string
	State                  StandbyState
	// Reached is the time of the state that a promotion would give. It is zero if there is no such state, or if the
	// standby has not answered since this node started.
	Reached  time.Time
	Waiting  string   // why Reached does not advance; may be empty
	Warnings []string // what else could harm a promotion
	Switch   string   // "sealed" or "handed over" while a planned switch stops the cluster's writes
}

// Lag returns the age of the state that a promotion would give, and false if that is unknown.
func (s *StandbyStatus) Lag() (time.Duration, bool) {
	if s.Reached.IsZero() {
		return 0, false
	}
	return max(Now().Sub(s.Reached), 0), true
}

// NodeRemoval is the progress of a node's removal.
type NodeRemoval struct {
	Groups       []uint32 // Raft groups that the node has yet to leave
	Lag          uint64   // log entries that its replacements have yet to apply
	MissingBytes int64    // segment bytes that its replacements have yet to fetch
	Blocked      string   // a failure that may hold up the removal; empty if none is known
}

// ClusterReplica is a node's part in a Raft group.
type ClusterReplica struct {
	Group           uint32
	Leads           bool
	Votes           bool
	FullyReplicated bool   // has every segment file
	Behind          bool   // the group's leader reports that it lags
	Applied         uint64 // index; 0 = not known
	Lag             uint64 // committed entries that it has yet to apply; 0 if the node is unreachable
	MissingBytes    int64  // size of the segment files that it has yet to fetch
}

// ClusterGroup is a Raft group as the node that was asked sees it.
type ClusterGroup struct {
	Group    uint32 // 0 is the catalog
	Leader   string // leader's node ID; empty if unknown
	Term     uint64
	Commit   uint64 // index
	Voters   []string
	Learners []string
	Lagging  []string // voters that are unreachable or not caught up
	Quorum   bool     // it has a leader, and a majority of its voters can store entries

	// The remaining fields are set only for data groups.
	Replicas  []string // node IDs that the catalog assigns; the first is the preferred leader
	Pinned    bool     // an administrator chose the preferred leader
	Ready     bool     // new topics may be placed on the group
	Dedicated bool     // it was split off for one topic
	Load      Load
}

// Serves reports whether clients may depend on the group. A data group that is still being
// created holds no data.
func (g *ClusterGroup) Serves() bool { return g.Group == 0 || g.Ready }

// Survives reports whether the group would keep a majority of caught-up voters if one caught-up voter stopped.
func (g *ClusterGroup) Survives() bool { return 2*(len(g.Voters)-len(g.Lagging)-1) > len(g.Voters) }

// GroupRecovery describes the replica from which a data group continues after a loss of quorum.
type GroupRecovery struct {
	Node  string // node ID
	Index uint64 // last index of its log
}

// ReplicaChecksum is a checksum of replicated state. Replicas at the same index have
// equal checksums.
type ReplicaChecksum struct {
	Catalog       bool   // a catalog checksum; only Index and Records are set
	Group         uint32 // data group
	Tenant, Topic string
	Kind          TopicKind
	Partition     uint64 // number within its data group; 0 = the group's tables and KV state
	Index         uint64 // applied log index
	Start, End    int64  // offsets
	Records       uint64 // checksum of the records, the tables and KV state, or the catalog
	Windows       uint64 // checksum of share group state
}
