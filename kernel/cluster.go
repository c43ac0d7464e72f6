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
	NodeLeader      NodeState = "leader"      // leads the catalog or a data group
	NodeFollower    NodeState = "follower"    // voter that leads no group
	NodeCatchingUp  NodeState = "catching up" // leads no group and is fetching segments or log entries
	NodeLearner     NodeState = "learner"     // votes in no group
	NodeUnreachable NodeState = "unreachable" // no heartbeat for several seconds
	NodeRefused     NodeState = "refused"     // rejected because its data directory was rolled back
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
	Replicas  []ClusterReplica  // of the catalog and the data groups on this node
}

// ClusterReplica is a node's part in a Raft group.
type ClusterReplica struct {
	Group           uint32
	Leads           bool
	Votes           bool
	FullyReplicated bool   // has every segment file
	Behind          bool   // the group's leader reports that it lags
	Applied         uint64 // index; 0 = not known
}

// ClusterGroup is a Raft group as the node that was asked sees it.
type ClusterGroup struct {
	Group    uint32 // 0 is the catalog
	Leader   string // leader's node ID; empty if unknown
	Term     uint64
	Commit   uint64 // index
	Voters   []string
	Learners []string

	// The remaining fields are set only for data groups.
	Replicas []string // node IDs that the catalog assigns; the first is the preferred leader
	Pinned   bool     // an administrator chose the preferred leader
	Ready    bool     // new topics may be placed on the group
}

// ReplicaChecksum is a checksum of replicated state. Replicas at the same index have
// equal checksums.
type ReplicaChecksum struct {
	Catalog       bool   // a catalog checksum; only Index and Records are set
	Group         uint32 // data group
	Tenant, Topic string
	Kind          TopicKind
	Partition     uint64 // number within its data group; 0 = the group's tables and keyed state
	Index         uint64 // applied log index
	Start, End    int64  // offsets
	Records       uint64 // checksum of the records, the tables and KV state, or the catalog
	Windows       uint64 // checksum of share group state
}
