package api

import (
	"net/http"

	"github.com/trivium-mq/trivium/kernel"
)

// The operations for the cluster.
var (
	GetCluster = declare[NoParameters, *Cluster](sectionCluster, Declaration{
		Route:   "GET /api/cluster",
		Summary: "Get the nodes and data groups of the cluster",
		Role:    RoleNodeMonitoring,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	GetClusterVersion = declare[NoParameters, *ClusterVersion](sectionCluster, Declaration{
		Route:   "GET /api/cluster/version",
		Summary: "Get the cluster version and the version of each node",
		Role:    RoleNodeMonitoring,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	FinalizeUpgrade = declare[NoParameters, *ClusterVersion](sectionCluster, Declaration{
		Route:   "POST /api/cluster/finalize",
		Summary: "Finalize an upgrade",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	GetChecksums = declare[NoParameters, *Checksums](sectionCluster, Declaration{
		Route:   "GET /api/cluster/checksums",
		Summary: "Compute the checksums of this node's replicas",
		Role:    RoleNodeAdministrator,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	RemoveNode = declare[ChangeNodeRequest, *Removal](sectionCluster, Declaration{
		Route:    "DELETE /api/cluster/nodes/{node}",
		Summary:  "Remove a node from the cluster",
		Role:     RoleNodeAdministrator,
		Audit:    AuditChange,
		Needs:    NeedsOpenNode,
		Statuses: []int{http.StatusAccepted, http.StatusNoContent},

		Discards: true,
	})

	StartRemoval = declare[ChangeNodeRequest, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/cluster/nodes/{node}/removal",
		Summary: "Start to remove a node",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,

		Discards: true,
	})

	CancelRemoval = declare[NodePath, NoContent](sectionCluster, Declaration{
		Route:   "DELETE /api/cluster/nodes/{node}/removal",
		Summary: "Cancel the removal of a node",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	DrainNode = declare[ChangeNodeRequest, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/cluster/nodes/{node}/drain",
		Summary: "Drain a node",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	UndrainNode = declare[NodePath, NoContent](sectionCluster, Declaration{
		Route:   "DELETE /api/cluster/nodes/{node}/drain",
		Summary: "End the drain of a node",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	MoveLeader = declare[MoveLeaderRequest, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/cluster/data-groups/{group}/leader",
		Summary: "Move the leader of a data group",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	RecoverGroup = declare[RecoverGroupRequest, *GroupRecovery](sectionCluster, Declaration{
		Route:   "POST /api/cluster/data-groups/{group}/force-quorum",
		Summary: "Recover a data group that has lost its quorum",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	PutIntendedSize = declare[PutIntendedSizeRequest, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/cluster/intended-size",
		Summary: "Record how many nodes the cluster is meant to have",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	GetClusterSettings = declare[NoParameters, map[string]string](sectionCluster, Declaration{
		Route:   "GET /api/cluster/settings",
		Summary: "Get the settings of the cluster",
		Role:    RoleNodeAdministrator,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	PutClusterSettings = declare[PutClusterSettingsRequest, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/cluster/settings",
		Summary: "Change settings of the cluster",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})
)

// ChangeNodeRequest drains or removes a node.
type ChangeNodeRequest struct {
	NodePath
	Force bool `query:"force"` // Proceeds even if a data group loses its quorum or its data.
}

// DataGroupPath names a data group.
type DataGroupPath struct {
	Group uint32 `path:"group"`
}

// MoveLeaderRequest moves the leader of a data group.
type MoveLeaderRequest struct {
	DataGroupPath
	Body LeaderSettings
}

// LeaderSettings is the body of a MoveLeaderRequest.
type LeaderSettings struct {
	Node string `json:"node"`
}

// RecoverGroupRequest recovers a data group that has lost its quorum.
type RecoverGroupRequest struct {
	DataGroupPath
	Body RecoverySettings
}

// RecoverySettings is the body of a RecoverGroupRequest.
type RecoverySettings struct {
	AcceptLoss bool `json:"accept_loss,omitempty"`
	StartEmpty bool `json:"start_empty,omitempty"` // gives up a data group that has lost all its replicas
}

// GroupRecovery names the replica from which a data group was recovered.
type GroupRecovery struct {
	Group uint32 `json:"data_group"`
	Index uint64 `json:"index"` // the index of the replica's last log entry
	Node  string `json:"node"`
}

// PutClusterSettingsRequest changes the settings that its body names.
type PutClusterSettingsRequest struct {
	Body map[string]any
}

// PutIntendedSizeRequest records the size to which a cluster was shrunk.
type PutIntendedSizeRequest struct {
	Body IntendedSize
}

// IntendedSize is the body of a PutIntendedSizeRequest.
type IntendedSize struct {
	Size int `json:"size"` // applies until a node joins or a backup is restored
}

// Checksums holds the checksums of a node's replicas.
type Checksums struct {
	Checksums []Checksum `json:"checksums"`
}

// Cluster is the response of GET /api/cluster.
type Cluster struct {
	Cluster string         `json:"cluster"`
	Node    string         `json:"node"`
	Refused string         `json:"refused,omitempty"`
	Version ClusterVersion `json:"version"`
	Nodes   []ClusterNode  `json:"nodes"`
	Groups  []ClusterGroup `json:"groups"`

	ReplicationFactor int       `json:"replication_factor"`
	Rebalance         Rebalance `json:"rebalance"`

	ClockProblems []string `json:"clock_problems,omitempty"`
	// Standbys has at most one element. A standby is not among the nodes.
	Standbys []Standby `json:"standbys,omitempty"`
}

// Standby describes a node that keeps a copy of the whole cluster.
type Standby struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Version string `json:"version"`
	// State is following, copying or unreachable.
	State string `json:"state"`
	// Behind is the age of the state that a promotion would give, or -1 if there is none or it is unknown.
	Behind int64 `json:"behind_ms"`
	// Waiting says why that state does not advance.
	Waiting  string   `json:"waiting,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// Switch is "sealed" or "handed over" while a planned switch stops the cluster's writes.
	Switch string `json:"switch,omitempty"`
}

// ClusterNode describes a member of the cluster.
type ClusterNode struct {
	Name      string            `json:"name"`
	State     kernel.NodeState  `json:"state"`
	Address   string            `json:"address"`
	Zone      string            `json:"zone"`
	Draining  bool              `json:"draining"`
	Low       bool              `json:"disk_low"`
	Slow      bool              `json:"disk_slow"`
	Version   string            `json:"version"`
	Listeners map[string]string `json:"listeners"`
	Leads     []uint32          `json:"leads"`
	Replicas  []ClusterReplica  `json:"replicas"`
	Removal   *Removal          `json:"removal,omitempty"`
	Load      Load              `json:"load"` // the load of the data groups that the node leads
	Stored    int64             `json:"stored_bytes"`

	Mismatches  []string `json:"settings_mismatches,omitempty"`
	ClockOffset int64    `json:"clock_offset_ms"`
}

// Removal is the progress of a node's removal; see kernel.NodeRemoval.
type Removal struct {
	Groups       []uint32 `json:"data_groups"`
	Lag          uint64   `json:"lag"`
	MissingBytes int64    `json:"missing_bytes"`
	Blocked      string   `json:"blocked,omitempty"`
}

// ClusterReplica describes a node's replica of a data group.
type ClusterReplica struct {
	Group           uint32 `json:"data_group"`
	Leads           bool   `json:"leader"`
	Votes           bool   `json:"voter"`
	FullyReplicated bool   `json:"fully_replicated"`
	Behind          bool   `json:"behind"`
	Applied         uint64 `json:"applied"`
	Lag             uint64 `json:"lag"`
	MissingBytes    int64  `json:"missing_bytes"`
}

// ClusterGroup describes a data group, or the catalog.
type ClusterGroup struct {
	Group    uint32   `json:"data_group"`
	Leader   string   `json:"leader"`
	Term     uint64   `json:"term"`
	Commit   uint64   `json:"commit"`
	Voters   []string `json:"voters"`
	Learners []string `json:"learners"`
	Lagging  []string `json:"lagging"`
	Quorum   bool     `json:"quorum"`
	Replicas []string `json:"replicas"` // the assigned nodes; the first is the preferred leader
	Pinned   bool     `json:"pinned"`   // an operator chose the preferred leader
	Ready    bool     `json:"ready"`

	Dedicated bool `json:"dedicated"`
	Load      Load `json:"load"`
}

// Checksum holds the checksums of a partition, in hexadecimal. An empty topic stands
// for the data group's tables and KV state, or for the catalog.
type Checksum struct {
	Catalog   bool   `json:"catalog,omitempty"`
	Group     uint32 `json:"data_group,omitempty"`
	Vhost     string `json:"vhost"`
	Topic     string `json:"topic"`
	Partition uint64 `json:"partition"`
	Index     uint64 `json:"index"`
	Start     int64  `json:"start"`
	End       int64  `json:"end"`
	Records   string `json:"records"`
	Windows   string `json:"share_groups"`
}

// ClusterVersion is the response of GET /api/cluster/version.
type ClusterVersion struct {
	Current   uint32        `json:"cluster_version"`
	Available uint32        `json:"available"` // the highest cluster version that all nodes support
	Nodes     []NodeVersion `json:"nodes"`
}

// NodeVersion holds the versions that a node supports.
type NodeVersion struct {
	Name    string `json:"name"`
	Version string `json:"version"` // the version of the program
	Min     uint32 `json:"min_cluster_version"`
	Max     uint32 `json:"max_cluster_version"`
}
