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
	"github.com/trivium-mq/trivium/protocols/kafka"
)

// clusterName is shown in listings.
const clusterName = "trivium"

// protocolServer serves one client protocol. It keeps its connections across leader
// changes.
type protocolServer interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
}

// process is a running node: its replicas, listeners and protocol servers.
type process struct {
	config   *config.Config
	memory   config.Memory // with defaults applied
	log      zerolog.Logger
	replicas *broker.Supervisor
	binder   *binder
	bound    []boundListener
	registry *prometheus.Registry
	http     *admin.Gateway
	started  atomic.Bool   // replicas has been set
	opened   chan struct{} // closed when clients are accepted

	ctx    context.Context // canceled when the node stops
	stop   context.CancelFunc
	wg     sync.WaitGroup
	failed chan error // first failure
	leader localLeader

	gateway *gateway
	kafka   *kafka.Server
	links   *forward.Server           // handles the clients of other nodes while this node is the leader
	servers map[string]protocolServer // by protocol

	dials    dialLimiter
	tunneled atomic.Int64   // open HTTP connections tunneled from other nodes
	tunnels  sync.WaitGroup // acceptTunnels, which returns when the replicas close
}

// openNode binds the listeners, opens the replicas and starts accepting clients. memory is
// the memory limit in bytes, or 0 for none. A port in use or a locked data directory is a
// ConfigError. openNode returns once the cluster has an active leader, or after
// startTimeout without a quorum. Canceling ctx aborts a pending join with context.Canceled
// and has no effect after openNode returns.
func openNode(ctx context.Context, loaded *config.Loaded, memory int64, log zerolog.Logger) (_ *process, err error) {
	c := &loaded.Config
	n := &process{config: c, memory: c.Memory.WithDefaults(memory), log: log, failed: make(chan error, 1), opened: make(chan struct{})}
	n.ctx, n.stop = context.WithCancel(context.Background())
	n.leader.changed, n.dials = make(chan struct{}), newDialLimiter()
	defer func() {
		if err != nil {
			n.abortStart()
		}
	}()
	if err := n.bind(); err != nil {
		return n, ConfigError{err}
	}
	n.registry = prometheus.NewRegistry()
	n.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		&listenerMetrics{n.bound, n.binder.certificates})
	n.http = n.newHTTP()
	n.acceptClients("http") // health checks must work while the node waits to join
	n.replicas, err = broker.NewSupervisor(ctx, broker.Config{
		Limits:  n.limits(memory),
		DataDir: c.Node.Data, NodeID: strconv.Itoa(c.Node.ID), Version: Version, Logger: log,
		Registerer: n.registry, Cluster: n.cluster(loaded.MultiNode()), Settings: c.Settings(), Tables: amqp.Tables{},
		Admin: access.Admin{User: c.Admin.User, Password: c.Admin.Password, PasswordHash: c.Admin.PasswordHash},
	})
	if err != nil {
		return n, Classify(err)
	}
	n.started.Store(true)
	if err := n.openGateway(); err != nil {
		return n, ConfigError{err}
	}
	n.replicas.OnYield(func(ctx context.Context) { _ = n.endTerm(ctx, false) })
	if err := n.start(); err != nil {
		if n.replicas.Refused() != nil { // the cluster rejected this node during startup
			return n, ConfigError{err}
		}
		return n, err
	}
	n.awaitPromotion(ctx)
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

// promotionTimeout is how long a new node delays its startup message until it becomes a
// voter.
const promotionTimeout = 5 * time.Second

// awaitPromotion waits until the node has finished joining. That takes about a second
// unless there is much data to replicate.
func (n *process) awaitPromotion(ctx context.Context) {
	select {
	case <-n.replicas.Joined():
	case <-ctx.Done():
	case <-time.After(promotionTimeout):
		n.log.Warn().Err(n.ready()).Msg("node is not ready yet; continuing to catch up in the background")
	}
}

// limits returns the broker's memory and disk limits.
func (n *process) limits(memory int64) broker.Limits {
	l := n.config.Limits()
	l.MemoryBytes, l.CacheBytes, l.RetainedMemory = memory, int64(n.memory.Cache), int64(n.memory.Retained)
	l.Placement.InFlightBytes, l.Placement.VolatileBytes = int64(n.memory.InFlight), int64(n.memory.Volatile)
	l.Placement.VolatilePartitionBytes = max(l.Placement.VolatileBytes/4, 1)
	l.Placement.DiskFloor = int64(n.config.Disk.Low)
	l.Placement.ScrubEvery, l.Placement.ScrubRate = n.config.Storage.ScrubInterval, int64(n.config.Storage.ScrubRate)
	return l
}

// bind binds the enabled client listeners. The replicas bind the cluster listener.
func (n *process) bind() (err error) {
	if n.binder, err = newBinder(n.config, n.log); err != nil {
		return err
	}
	for _, s := range n.config.Sockets() {
		if s.Address.Off() || s.Protocol == "cluster" {
			continue
		}
		l, err := n.binder.bind(s)
		if err != nil {
			return err
		}
		n.bound = append(n.bound, boundListener{Socket: s, l: l})
	}
	return nil
}

// startTimeout is how long a cluster member delays its startup message while there is no
// leader.
const startTimeout = 3 * time.Second

// start launches the background goroutines, waits for a leader and accepts clients.
func (n *process) start() error {
	if n.binder.certificates != nil {
		n.wg.Go(func() { n.certReloader().run(n.ctx) })
	}
	first := make(chan error, 1)
	n.wg.Go(func() { n.lead(first) })
	n.wg.Go(n.watchLeader)
	if err := n.awaitLeader(first); err != nil {
		return err
	}
	close(n.opened)
	n.acceptClients("amqp", "mqtt", "kafka")
	n.tunnels.Go(n.acceptTunnels)
	return nil
}

// acceptClients starts accepting on the listeners of the given protocols.
func (n *process) acceptClients(protocols ...string) {
	for i := range n.bound {
		f := &n.bound[i]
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

// awaitLeader waits until this or another node is the active leader.
func (n *process) awaitLeader(first <-chan error) error {
	var wait <-chan time.Time
	if !n.replicas.Alone() {
		wait = time.After(startTimeout)
	}
	for {
		local, remote := n.leader.change(), n.replicas.Changed()
		if n.available() == nil {
			return nil
		}
		select {
		case err := <-first:
			if err != nil && n.replicas.Alone() {
				return err
			}
		case err := <-n.failed:
			return err
		case <-local:
		case <-remote:
		case <-wait:
			n.log.Warn().Err(n.available()).Msg("no leader yet; clients cannot be served until a quorum of nodes is reachable")
			return nil
		}
	}
}

// fail records the first fatal error, which stops the process.
func (n *process) fail(err error) {
	select {
	case n.failed <- err:
	default:
	}
}

func (n *process) certReloader() certReloader { return certReloader{n.binder.certificates, n.log} }

// reload reloads the TLS certificates, the only settings that can change at run time.
func (n *process) reload() {
	if n.binder.certificates == nil {
		n.log.Info().Msg("nothing to reload: no listener uses TLS")
		return
	}
	n.certReloader().reload()
}

// Classify wraps errors that the operator must fix in a ConfigError.
func Classify(err error) error {
	for _, target := range []error{datadir.ErrLocked, datadir.ErrFormat, datadir.ErrIdentity, datadir.ErrCluster, backup.ErrNotEmpty, datadir.ErrSingleNode} {
		if errors.Is(err, target) {
			return ConfigError{err}
		}
	}
	if _, refused := errors.AsType[*cluster.Refusal](err); refused {
		return ConfigError{err}
	}
	return err
}

// newHTTP creates the node's HTTP server.
func (n *process) newHTTP() *admin.Gateway {
	return admin.NewGateway(admin.GatewayConfig{
		Ready: n.ready, Opened: n.opened, Forward: n.tunnel, Cluster: n.clusterAdmin(), Backups: func() admin.Backups { return n.replicas.NodeAdmin() },
		Sessions: func() admin.Sessions { return n.replicas.NodeAdmin() },
		Local:    func() admin.Local { return n.replicas.NodeAdmin() },
		Gatherer: n.registry, Log: n.log.With().Str("listener", "http").Logger(),
	})
}

// newAdmin creates the management API handler for one leadership term.
func (n *process) newAdmin(b *broker.Broker, log zerolog.Logger) *admin.Server {
	return admin.NewServer(b, admin.Config{Cluster: clusterName, Peers: n.replicas.Nodes, Mapper: amqp.Mapper{}, Listeners: n.listeners, Gatherer: n.registry, Log: log,
		OpenFiles: openFiles, KafkaGroupSize: n.kafka.GroupSize, KafkaMembers: kafka.GroupMembers})
}

// listeners describes the client listeners for the management API.
func (n *process) listeners() []admin.Listener {
	var out []admin.Listener
	for _, f := range n.bound {
		out = append(out, admin.Listener{Protocol: f.Name, Address: f.l.Addr()})
	}
	return out
}

// addresses returns the address of every listener by name.
func (n *process) addresses() map[string]string {
	out := map[string]string{}
	for _, f := range n.bound {
		out[f.Name] = f.l.Addr().String()
	}
	if listen := n.config.Cluster.Listen; !listen.Off() {
		out["clustering"] = string(listen)
	}
	return out
}

// errShutdown is the close reason sent to clients. The text matches RabbitMQ's.
var errShutdown = errors.New("shutdown")

// abortStart releases the resources of a failed start.
func (n *process) abortStart() {
	n.stop()
	for _, f := range n.bound {
		_ = f.l.Close()
	}
	if n.http != nil {
		now, cancel := context.WithCancel(context.Background())
		cancel()
		_ = n.http.Shutdown(now)
	}
	n.wg.Wait()
	if n.links != nil {
		n.links.Close()
	}
	if n.replicas != nil {
		_ = n.replicas.Close()
	}
}

// close drains the clients, transfers leadership if there is another node, and closes the
// replicas.
func (n *process) close(ctx context.Context) error {
	drain, cancel := context.WithTimeout(ctx, n.config.Node.DrainTimeout)
	defer cancel()
	for _, f := range n.bound {
		_ = f.l.Close()
	}
	n.gateway.Shut(errShutdown) // calls that wait for a leader would delay the shutdown
	waitForClients := n.shutdownServers(drain)
	err := n.endTerm(drain, true)
	waitForClients()
	_ = n.http.Shutdown(drain) // requests still running at the deadline are aborted, which is not an error
	n.stop()
	n.wg.Wait()
	n.links.Close()
	err = errors.Join(err, n.replicas.Close())
	n.tunnels.Wait()
	return err
}
