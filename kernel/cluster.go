package kernel

// ClusterStatus is one node's view of its cluster.
type ClusterStatus struct {
	Cluster string // cluster ID
	Node    string // the node that answered
	Refused string // why the cluster rejected that node; empty if it did not
	Nodes   []ClusterNode
	Groups  []ClusterGroup
}

// NodeState is a node's role in the cluster.
type NodeState string

// Node states.
const (
	NodeLeader        NodeState = "leader"         // leads all groups and serves all clients
	NodePartialLeader NodeState = "partial leader" // leads some groups; the others are being transferred
	NodeFollower      NodeState = "follower"       // voter that can take over
	NodeCatchingUp    NodeState = "catching up"    // voter that is fetching segments or log entries
	NodeLearner       NodeState = "learner"        // non-voting member
	NodeUnreachable   NodeState = "unreachable"    // no heartbeat for several seconds
	NodeRefused       NodeState = "refused"        // rejected because its data directory was rolled back
)

// ClusterNode describes a cluster member.
type ClusterNode struct {
	Name      string
	Address   string // cluster listener address
	State     NodeState
	Draining  bool
	Low       bool // low on disk space
	Slow      bool // slow disk
	Version   string
	Listeners map[string]string // client addresses by listener name
	Replicas  []ClusterReplica
}

// ClusterReplica is a node's part in a Raft group.
type ClusterReplica struct {
	Group           uint32
	Leads           bool
	Votes           bool
	FullyReplicated bool   // has every segment file
	Applied         uint64 // index; 0 = not known
}

// ClusterGroup is a Raft group as the node that was asked sees it.
type ClusterGroup struct {
	Group    uint32
	Leader   string // leader's node ID; empty if unknown
	Term     uint64
	Commit   uint64 // index
	Voters   []string
	Learners []string
}

// ReplicaChecksum is a checksum of replicated state. Replicas at the same index have
// equal checksums.
type ReplicaChecksum struct {
	Catalog       bool // a catalog checksum; only Index and Records are set
	Tenant, Topic string
	Kind          TopicKind
	Partition     uint64 // number inside its placement group; 0 = the group's tables and keyed state
	Index         uint64 // applied log index
	Start, End    int64  // offsets
	Records       uint64 // checksum of the records, the tables and KV state, or the catalog
	Windows       uint64 // checksum of share group state
}

// MaxVoters is how many nodes vote on the data, once there are as many; others are learners.
const MaxVoters = 3
