// Package status reports the state of the whole cluster to operators, from any node.
//
// Definitions come from the local catalog replica. Statistics come from their owners: a data
// group's leader knows its share groups and topics, and a process knows its clients. Each owner
// samples its own counters, so that all nodes report the same rates. A query asks the owners in
// parallel, waits briefly, and marks what is missing.
//
// Nothing here checks permissions, except Browse and Find.
package status

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/delivery/deadletter"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Clients gives access to this node's connections. It must be safe for concurrent use.
type Clients interface {
	// Count returns the number of connections, except those of API requests.
	Count() int64
	// Connections lists the connections in any order.
	Connections() []Connection
	// CloseConnection asks a connection to close, without waiting. Errors: CodeNotFound.
	CloseConnection(id kernel.ConnectionID, reason string) error
	// Usage returns this node's part of the figures that quotas limit.
	Usage(tenant, user string, withinTenant bool) *statuspb.UsageCounts
}

// Connection is a connection of this node.
type Connection struct {
	*topology.Client
	Consumers *consume.Set
	Connected time.Time
	Closing   bool
}

// Config holds the dependencies of a Service. All are required.
type Config struct {
	Node        *node.Node
	View        *metacache.View
	Router      *rpc.Router
	Groups      *datagroup.Client
	Host        *leader.Host
	Users       *users.Manager
	Publish     *publish.Service
	DeadLetters *deadletter.Service
	Retained    *retained.Service
	Sessions    *session.Service
	Inboxes     *inbox.Service
	Route       func(tenant, name string, at kernel.Location) RouteProgress
	Traffic     *kernel.Traffic
	Clients     Clients
	Events      *clientevent.Log
	Tracer      *packettrace.Tracer
	Diagnose    Diagnose // may be nil
	Logger      zerolog.Logger
}

// Service answers queries about the cluster. It is also the prometheus.Collector of this node's
// connections, replicas and led groups. It is safe for concurrent use.
type Service struct {
	cfg     Config
	name    string // the node.id setting
	process *processServer
	totals  totalsCache
	history history
	figures atomic.Pointer[func() *statuspb.NodeFigures]
	failing sync.Map // Raft IDs of the nodes whose last call failed

	redeliveries struct {
		sync.Mutex
		total uint64
		last  map[*store.Replica]uint64
	}

	searchSlots *semaphore.Weighted

	stop    context.CancelFunc
	running sync.WaitGroup

	led *leader.Terms[*leaderServer]

	sampling kernel.DutyCycle // only sample uses it
}

// New registers the services and starts sampling. Call it before the Host runs leaders.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, name: cfg.Node.Identity.Node}
	s.process = &processServer{s: s, started: time.Now()}
	s.searchSlots = newSearchSlots()
	s.led = leader.NewTerms(cfg.Host, leader.TermConfig[*leaderServer]{InMemory: true, Open: s.open})
	var ctx context.Context
	ctx, s.stop = context.WithCancel(context.Background())
	s.running.Go(func() { every(ctx, s.sample) })
	s.running.Go(func() { every(ctx, func(now time.Time) time.Duration { return s.recordHistory(ctx, now) }) })
	return s
}

// Close stops sampling.
func (s *Service) Close() {
	s.stop()
	s.running.Wait()
}

// open serves the statistics of a data group for one term.
func (s *Service) open(ctx context.Context, l *leader.Leader) *leaderServer {
	server, loc := &leaderServer{s: s, l: l}, l.Location()
	s.cfg.Router.Register(ctx, loc, &statuspb.Leader_ServiceDesc, server)
	s.cfg.Router.Register(ctx, loc, &statuspb.Search_ServiceDesc, &searchServer{
		groups:   s.cfg.Groups,
		view:     s.cfg.View,
		leader:   l,
		location: loc,
		slots:    s.searchSlots,
	})
	if loc.IsProcess() {
		s.cfg.Router.Register(ctx, loc, &statuspb.Process_ServiceDesc, s.process)
	}
	return server
}

// leaders returns the servers of the data groups that this node leads, including the one in memory.
func (s *Service) leaders() []*leaderServer { return slices.Collect(s.led.All()) }

// Leads reports whether this node serves loc.
func (s *Service) Leads(loc kernel.Location) bool {
	_, local, _ := s.cfg.Router.Locate(loc)
	return local
}

// Placement returns the names of the node that serves loc and, sorted, of the nodes that hold
// its replicas. leader is empty if there is none.
func (s *Service) Placement(loc kernel.Location) (leader string, members []string) {
	if id, _, _ := s.cfg.Router.Locate(loc); id != "" {
		leader = s.cfg.Node.NodeName(id)
	}
	if g, ok := s.cfg.View.State().DataGroup(loc.Group); ok {
		for _, id := range g.Replicas {
			members = append(members, s.cfg.Node.NodeName(id))
		}
	}
	if len(members) == 0 && leader != "" { // a process, or the group of a single node
		members = []string{leader}
	}
	slices.Sort(members)
	return leader, members
}
