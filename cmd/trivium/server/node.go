package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/backup"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/forward"
	"github.com/trivium-mq/trivium/protocols/admin"
	"github.com/trivium-mq/trivium/protocols/amqp"
)

// clusterName is shown in listings.
const clusterName = "trivium"

// frontEnd is one protocol's server.
type frontEnd interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
}

// process is a running process: the replicas, the listeners, and while it leads the
// service.
type process struct {
	config   *config.Config
	memory   config.Memory // its shares worked out
	log      zerolog.Logger
	replicas *broker.Supervisor
	sockets  *sockets
	fronts   []front
	registry *prometheus.Registry
	gate     *admin.Gateway
	there    atomic.Bool   // replicas are
	opened   chan struct{} // closed when clients are accepted

	ctx    context.Context // ends when the node stops
	stop   context.CancelFunc
	wg     sync.WaitGroup
	failed chan error // first failure
	edge   exchange

	door    *door
	links   *forward.Server     // serves clients of other nodes while this one serves
	lasting map[string]frontEnd // by protocol: their connections outlast a service

	tunnels sync.WaitGroup // acceptCarried, which ends with the replicas
}

// openNode binds every listener, opens the replicas and starts serving. A taken
// port or a locked data directory is a ConfigError. memory is the limit in bytes, 0
// = none. It returns when clients are served, here or by another node, or when that
// takes long because other nodes are missing. A node that waits to be let into a
// cluster gives up when ctx ends (context.Canceled); ctx means nothing later.
func openNode(ctx context.Context, loaded *config.Loaded, memory int64, log zerolog.Logger) (_ *process, err error) {
	c := &loaded.Config
	n := &process{config: c, memory: c.Memory.Shared(memory), log: log, failed: make(chan error, 1), opened: make(chan struct{})}
	n.ctx, n.stop = context.WithCancel(context.Background())
	n.edge.init()
	defer func() {
		if err != nil {
			n.abandon()
		}
	}()
	if err := n.bind(); err != nil {
		return n, ConfigError{err}
	}
	n.registry = prometheus.NewRegistry()
	n.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		&frontMetrics{n.fronts, n.sockets.certificates})
	n.gate = n.newGate()
	n.acceptFronts("http") // a node that waits to be let in is alive, and not ready
	n.replicas, err = broker.NewSupervisor(ctx, broker.Config{
		Limits:  n.limits(memory),
		DataDir: c.Node.Data, NodeID: strconv.Itoa(c.Node.ID), Version: Version, Logger: log,
		Registerer: n.registry, Cluster: n.cluster(loaded.Several()), Settings: c.Settings(), Tables: amqp.Tables{},
		Admin: access.Admin{User: c.Admin.User, Password: c.Admin.Password, PasswordHash: c.Admin.PasswordHash},
	})
	if err != nil {
		return n, Classify(err)
	}
	n.there.Store(true)
	if err := n.openDoor(); err != nil {
		return n, ConfigError{err}
	}
	n.replicas.OnYield(func(ctx context.Context) { _ = n.endService(ctx, false) })
	if err := n.start(); err != nil {
		if n.replicas.Refused() != nil { // while it was starting
			return n, ConfigError{err}
		}
		return n, err
	}
	n.awaitVote(ctx)
	n.warnOpenAccess()
	return n, nil
}

// warnOpenAccess logs each way in which the node can be used without a secret.
func (n *process) warnOpenAccess() {
	defaultPassword, anonymous := n.replicas.GuestAccess()
	if defaultPassword {
		n.log.Warn().Msg("user guest has the default password; any local process or client of a local proxy can log in; set admin.user to disable guest")
	}
	if anonymous {
		n.log.Warn().Msg("local clients without credentials, including clients of a local proxy, act as guest; set access.anonymous to false to refuse them")
	}
	if c := &n.config.Cluster; !c.Listen.Off() && c.Certificates() == nil {
		n.log.Warn().Msg("cluster listener has no certificates; any local process can join and read all data; set cluster.ca, cluster.cert and cluster.key")
	}
}

// voteWait is how long a new node waits for its vote before it says that it has started.
const voteWait = 5 * time.Second

// awaitVote waits for that: it is a second or so, unless there is much to fetch.
func (n *process) awaitVote(ctx context.Context) {
	select {
	case <-n.replicas.Joined():
	case <-ctx.Done():
	case <-time.After(voteWait):
		n.log.Warn().Err(n.ready()).Msg("the node is not ready yet")
	}
}

// limits are the kernel's share of the memory, and of the disk.
func (n *process) limits(memory int64) broker.Limits {
	l := n.config.Limits()
	l.MemoryBytes, l.CacheBytes, l.RetainedMemory = memory, int64(n.memory.Cache), int64(n.memory.Retained)
	l.Placement.InFlightBytes, l.Placement.VolatileBytes = int64(n.memory.InFlight), int64(n.memory.Volatile)
	l.Placement.VolatilePartitionBytes = max(l.Placement.VolatileBytes/4, 1)
	l.Placement.DiskFloor = int64(n.config.Disk.Low)
	l.Placement.ScrubEvery, l.Placement.ScrubRate = n.config.Storage.ScrubInterval, int64(n.config.Storage.ScrubRate)
	return l
}

// bind binds the listeners that are on; the cluster's is the broker's own.
func (n *process) bind() (err error) {
	if n.sockets, err = newSockets(n.config, n.log); err != nil {
		return err
	}
	for _, s := range n.config.Sockets() {
		if s.Address.Off() || s.Protocol == "cluster" {
			continue
		}
		l, err := n.sockets.bind(s)
		if err != nil {
			return err
		}
		n.fronts = append(n.fronts, front{Socket: s, l: l})
	}
	return nil
}

// startWait is how long a node that does not find the others waits for them before
// it says that it has started.
const startWait = 3 * time.Second

// start begins to serve, and waits until somebody does.
func (n *process) start() error {
	if n.sockets.certificates != nil {
		n.wg.Go(func() { n.renewal().run(n.ctx) })
	}
	first := make(chan error, 1)
	n.wg.Go(func() { n.lead(first) })
	n.wg.Go(n.watchDoor)
	if err := n.await(first); err != nil {
		return err
	}
	close(n.opened)
	n.acceptFronts("amqp", "mqtt", "kafka")
	n.tunnels.Go(n.acceptCarried)
	return nil
}

// acceptFronts has the listeners of protocols taken from.
func (n *process) acceptFronts(protocols ...string) {
	for i := range n.fronts {
		f := &n.fronts[i]
		if !slices.Contains(protocols, f.Protocol) {
			continue
		}
		n.wg.Go(func() {
			if err := n.accept(f); err != nil && !errors.Is(err, net.ErrClosed) {
				n.fail(fmt.Errorf("%s: %w", f.Name, err))
			}
		})
	}
}

// await waits until clients are served.
func (n *process) await(first <-chan error) error {
	var wait <-chan time.Time
	if !n.replicas.Alone() {
		wait = time.After(startWait)
	}
	for {
		here, there := n.edge.change(), n.replicas.Changed()
		if n.served() == nil {
			return nil
		}
		select {
		case err := <-first:
			if err != nil && n.replicas.Alone() {
				return err
			}
		case err := <-n.failed:
			return err
		case <-here:
		case <-there:
		case <-wait:
			n.log.Warn().Err(n.served()).Msg("nobody serves yet: waiting for a majority of the nodes")
			return nil
		}
	}
}

// fail notes the first failure, which ends the process.
func (n *process) fail(err error) {
	select {
	case n.failed <- err:
	default:
	}
}

func (n *process) renewal() renewal { return renewal{n.sockets.certificates, n.log} }

// reload takes what may change while the node runs: certificates.
func (n *process) reload() {
	if n.sockets.certificates == nil {
		n.log.Info().Msg("nothing to reload: no listener with TLS")
		return
	}
	n.renewal().now()
}

// Classify makes what the user can mend a usage error.
func Classify(err error) error {
	for _, mendable := range []error{datadir.ErrLocked, datadir.ErrFormat, datadir.ErrIdentity, datadir.ErrCluster, backup.ErrNotEmpty, datadir.ErrSingleNode} {
		if errors.Is(err, mendable) {
			return ConfigError{err}
		}
	}
	if _, refused := errors.AsType[*cluster.Refusal](err); refused {
		return ConfigError{err}
	}
	return err
}

// newGate makes the HTTP server of the node.
func (n *process) newGate() *admin.Gateway {
	return admin.NewGateway(admin.GatewayConfig{
		Ready: n.ready, Opened: n.opened, Forward: n.tunnel, Cluster: stewardOf(n), Backups: func() admin.Backups { return n.replicas.NodeAdmin() },
		Local:    func() admin.Local { return n.replicas.NodeAdmin() },
		Gatherer: n.registry, Log: n.log.With().Str("listener", "http").Logger(),
	})
}

// newAdmin makes what answers HTTP while the node leads.
func (n *process) newAdmin(b *broker.Broker, log zerolog.Logger) *admin.Server {
	return admin.NewServer(b, admin.Config{Cluster: clusterName, Peers: n.replicas.Nodes, Mapper: amqp.Mapper{}, Listeners: n.listeners, Gatherer: n.registry, Log: log})
}

// listeners describes the sockets for listings.
func (n *process) listeners() []admin.Listener {
	var out []admin.Listener
	for _, f := range n.fronts {
		out = append(out, admin.Listener{Protocol: f.Name, Address: f.l.Addr()})
	}
	return out
}

// addresses returns the address of every listener by name.
func (n *process) addresses() map[string]string {
	out := map[string]string{}
	for _, f := range n.fronts {
		out[f.Name] = f.l.Addr().String()
	}
	if listen := n.config.Cluster.Listen; !listen.Off() {
		out["clustering"] = string(listen)
	}
	return out
}

// errShutdown is the reason that clients are told, in RabbitMQ's words.
var errShutdown = errors.New("shutdown")

// abandon undoes a start that failed.
func (n *process) abandon() {
	n.stop()
	for _, f := range n.fronts {
		_ = f.l.Close()
	}
	if n.gate != nil {
		now, cancel := context.WithCancel(context.Background())
		cancel()
		_ = n.gate.Shutdown(now)
	}
	n.wg.Wait()
	if n.links != nil {
		n.links.Close()
	}
	if n.replicas != nil {
		_ = n.replicas.Close()
	}
}

// close drains the clients, hands over to another node if there is one, and closes
// the replicas.
func (n *process) close(ctx context.Context) error {
	drain, cancel := context.WithTimeout(ctx, n.config.Node.DrainTimeout)
	defer cancel()
	for _, f := range n.fronts {
		_ = f.l.Close()
	}
	n.door.Shut(errShutdown) // what waits for a node that serves would hold up the rest
	rest := n.shutLasting(drain)
	err := n.endService(drain, true)
	rest()
	_ = n.gate.Shutdown(drain) // requests under way are cut in the end; that is no failure
	n.stop()
	n.wg.Wait()
	n.links.Close()
	err = errors.Join(err, n.replicas.Close())
	n.tunnels.Wait()
	return err
}
