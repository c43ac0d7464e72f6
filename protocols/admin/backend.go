package admin

import (
	"context"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/problem"
	"github.com/trivium-mq/trivium/protocols/bridge"
)

// backend holds the parts of the broker that the API uses. Changes to queues, exchanges and
// messages go through a broker.Conn, which enforces the user's permissions.
type backend struct {
	id          string // the node.id setting
	broker      *broker.Broker
	topology    *topology.Service
	status      *status.Service
	bridges     *bridge.Services
	problems    *problem.Service
	definitions *definitions.Cluster

	// Tests replace the remaining fields with fakes.
	waitReady   func(context.Context) error
	logins      authenticator
	refused     *atomic.Uint64 // counts failed logins
	node        localNode
	writeBackup func(context.Context, backup.Request) (backup.Report, error)
	cluster     clusterAdmin // nil without a cluster listener
}

func newBackend(b *broker.Broker, bridges *bridge.Services, problems *problem.Service) backend {
	be := backend{
		id:          b.Node.Identity.Node,
		broker:      b,
		topology:    b.Topology,
		status:      b.Status,
		bridges:     bridges,
		problems:    problems,
		definitions: &definitions.Cluster{Broker: b, Shovels: bridges.Shovels},
		waitReady:   b.WaitReady,
		logins:      b,
		refused:     &b.Counters(protocol).Refused,
		node:        b.Node,
		writeBackup: b.Backups.Write,
	}
	if b.Node.Cluster != nil {
		be.cluster = b.Node.Cluster
	}
	return be
}

// localNode is the part of node.Node that the API uses. It works without a quorum.
type localNode interface {
	CurrentAlarms() *alarm.Snapshot
	Nodes() []kernel.ClusterNode
	Checksums(ctx context.Context) ([]kernel.ReplicaChecksum, error)
}

// clusterAdmin is the part of cluster.Manager that the API uses.
type clusterAdmin interface {
	Status() kernel.ClusterStatus
	Remove(
		ctx context.Context,
		node string,
		force bool,
		report func(*kernel.NodeRemoval),
	) (pending *kernel.NodeRemoval, err error)
	StartRemoval(ctx context.Context, node string, force bool) error
	CancelRemoval(ctx context.Context, node string) error
	Drain(ctx context.Context, node string, force bool) error
	Undrain(ctx context.Context, node string) error
	Move(ctx context.Context, group uint32, node string) error
	rebalancer
	Recover(ctx context.Context, group uint32, acceptLoss, startEmpty bool) (kernel.GroupRecovery, error)
	Settings() map[string]string
	Configure(ctx context.Context, values map[string]string) error
}
