package request

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/problem"
	"github.com/trivium-mq/trivium/protocols/bridge"
)

// Backend holds the parts of the broker that the API uses, and the state that a node's requests share. Changes to queues,
// exchanges and messages go through a broker.Conn, which enforces the user's permissions. It is safe for concurrent use.
type Backend struct {
	Config Config

	Searches  Limiter
	Watches   Limiter
	Importing chan struct{} // holds a token while a request imports definitions

	ssoLog    zerolog.Logger          // sampled, because anyone can fail to log in
	originLog zerolog.Logger          // sampled too
	ssoTurns  *auth.Turns[netip.Addr] // see exchangeCode

	opened chan struct{} // closed once Open has set the fields below

	NodeID      string // the node.id setting
	Broker      *broker.Broker
	Topology    *topology.Service
	Status      *status.Service
	Bridges     *bridge.Services
	Problems    *problem.Service
	Definitions *definitions.Cluster

	// Tests replace the remaining fields with fakes.
	WaitReady   func(context.Context) error
	Logins      Authenticator
	Refused     *atomic.Uint64 // counts failed logins
	Node        localNode
	WriteBackup func(context.Context, backup.Request) (backup.Report, error)
	Cluster     clusterAdmin // nil without a cluster listener
}

// NewBackend returns a Backend without a broker. Until Open is called, it serves only operations that need nothing.
func NewBackend(cfg Config) *Backend {
	return &Backend{
		Config:    cfg,
		Importing: make(chan struct{}, 1),
		ssoLog:    cfg.Log.Sample(&zerolog.BurstSampler{Burst: originWarnings, Period: time.Minute}),
		originLog: cfg.Log.Sample(&zerolog.BurstSampler{Burst: originWarnings, Period: time.Minute}),
		ssoTurns:  auth.NewTurns[netip.Addr](maxExchanges),
		opened:    make(chan struct{}),
	}
}

// Open attaches the broker b, which need not be ready yet, and lets the requests that wait for it go on. Call it once.
func (s *Backend) Open(b *broker.Broker, bridges *bridge.Services, problems *problem.Service) {
	s.NodeID = b.Node.Identity.Node
	s.Broker = b
	s.Topology = b.Topology
	s.Status = b.Status
	s.Bridges = bridges
	s.Problems = problems
	s.Definitions = &definitions.Cluster{Broker: b, Shovels: bridges.Shovels, CheckGroupConfig: s.Config.CheckGroupConfig}

	s.WaitReady = b.WaitReady
	s.Logins = b
	s.Refused = &b.Counters(Protocol).Refused
	s.Node = b.Node
	s.WriteBackup = b.Backups.Write
	if b.Node.Cluster != nil {
		s.Cluster = b.Node.Cluster
	}

	b.Status.SetFigures(s.figures)
	close(s.opened)
}

// IsOpen reports whether Open has been called.
func (s *Backend) IsOpen() bool {
	select {
	case <-s.opened:
		return true
	default:
		return false
	}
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

// rebalancer is the part of cluster.Manager that balances the cluster.
type rebalancer interface {
	Rebalance(ctx context.Context) error
	PreviewRebalance(ctx context.Context) (steps []kernel.RebalanceStep, held string, err error)
	WithdrawSplits(ctx context.Context) error
	PauseRebalance(ctx context.Context, paused bool) error
	Isolate(ctx context.Context, topic kernel.TopicID) (group uint32, err error)
}
