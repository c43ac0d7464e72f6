package api

import "github.com/trivium-mq/trivium/kernel"

// The operations for balancing.
var (
	Isolate = declare[IsolateRequest, *Isolation](sectionCluster, Declaration{
		Route:   "POST /api/cluster/isolate",
		Summary: "Give a queue or topic a data group of its own",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	StartRebalance = declare[NoParameters, *Cluster](sectionCluster, Declaration{
		Route:   "POST /api/cluster/rebalance",
		Summary: "Start balancing",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	GetRebalancePlan = declare[NoParameters, *RebalancePlan](sectionCluster, Declaration{
		Route:   "GET /api/cluster/rebalance/plan",
		Summary: "Get the steps that balancing would take",
		Role:    RoleNodeAdministrator,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	PauseRebalance = declare[NoParameters, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/cluster/rebalance/pause",
		Summary: "Pause balancing",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	ResumeRebalance = declare[NoParameters, NoContent](sectionCluster, Declaration{
		Route:   "DELETE /api/cluster/rebalance/pause",
		Summary: "Resume balancing",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	WithdrawSplits = declare[NoParameters, NoContent](sectionCluster, Declaration{
		Route:   "DELETE /api/cluster/splits",
		Summary: "Withdraw the pending splits",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	RebalanceQueues = declare[NoParameters, NoContent](sectionCluster, Declaration{
		Route:   "POST /api/rebalance/queues",
		Summary: "Start balancing, under RabbitMQ's path",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
		Lenient: true,
	})
)

// IsolateRequest gives a queue or topic a data group of its own.
type IsolateRequest struct {
	Body ResourceName
}

// Isolation names the data group of an isolated queue or topic.
type Isolation struct {
	Group uint32 `json:"data_group"`
}

// RebalancePlan lists the steps that balancing would take.
type RebalancePlan struct {
	Held  string  `json:"held"` // why a step cannot run
	Steps []*Step `json:"steps"`
}

// Load is the load of a node or a data group; see kernel.Load.
type Load struct {
	Queues      int64 `json:"queues"`
	Partitions  int64 `json:"partitions"`
	Sessions    int64 `json:"sessions"`
	Bytes       int64 `json:"bytes"`
	MessageRate int64 `json:"message_rate"`
	ByteRate    int64 `json:"byte_rate"`
}

// Step is one change by which the cluster is balanced; see kernel.RebalanceStep.
type Step struct {
	Kind     kernel.RebalanceKind `json:"kind"`
	Group    uint32               `json:"data_group"`
	NewGroup uint32               `json:"new_data_group,omitempty"`
	From     string               `json:"from,omitempty"`
	To       string               `json:"to,omitempty"`
	Leader   string               `json:"leader,omitempty"`
	Load     Load                 `json:"load"`
}

// Rebalance is the state of the cluster's balancing; see kernel.Rebalancing.
type Rebalance struct {
	Paused    bool   `json:"paused"`
	Active    bool   `json:"active"`
	Waiting   string `json:"waiting,omitempty"`   // why no step can start, such as a node that is down
	Held      string `json:"held,omitempty"`      // why a useful step cannot run, such as a lack of disk space
	Imbalance string `json:"imbalance,omitempty"` // the most uneven load, if it is very uneven
	Step      *Step  `json:"step,omitempty"`      // the step in progress
	Steps     int    `json:"steps"`               // steps started since the cluster was last at rest
}
