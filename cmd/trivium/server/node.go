package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/protocols/admin"
	"github.com/trivium-mq/trivium/protocols/kafka"
	"github.com/trivium-mq/trivium/protocols/remote"
)

// clusterName is shown in listings.
const clusterName = "trivium"

// protocolServer serves one client protocol.
type protocolServer interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
}

// process is a running node: its broker, listeners and protocol servers.
type process struct {
	config    *config.Config
	memory    config.Memory // with defaults applied
	log       zerolog.Logger
	audit     *auditLog
	broker    *broker.Broker
	binder    *binder
	clientCAs *clientCAs // nil if none is configured
	bound     []boundListener
	issuers   []*oidc.Issuer
	keyFiles  []*keysReloader
	registry  *prometheus.Registry
	http      *admin.Server
	kafka     *kafka.Server
	servers   map[string]protocolServer // by protocol
	started   atomic.Bool               // clients are accepted
	importing atomic.Bool               // definitions.file is being loaded
	wasReady  atomic.Bool               // see starting

	ctx    context.Context // canceled when the node stops
	stop   context.CancelFunc
	wg     sync.WaitGroup
	failed chan error // first failure
}

// openNode binds the listeners, opens the broker and starts accepting clients. memory is the
// memory limit in bytes, or 0 for none. A port in use or a locked data directory is a
// ConfigError. openNode returns once the broker is ready, or after startTimeout without a
// quorum. Canceling ctx aborts the start with context.Canceled and has no effect after
// openNode returns.
func openNode(ctx context.Context, loaded *config.Loaded, memory int64, log zerolog.Logger, recent *recentLog) (_ *process, err error) {
	c := &loaded.Config
	n := &process{config: c, memory: c.Memory.WithDefaults(memory), log: log, failed: make(chan error, 1)}
	n.ctx, n.stop = context.WithCancel(context.Background())
	defer func() {
		if err != nil {
			n.abortStart()
		}
	}()
	if n.audit, err = openAuditLog(c, log); err != nil {
		return n, ConfigError{err}
	}
	if err := n.bind(); addressMissing(err) {
		return n, err
	} else if err != nil {
		return n, ConfigError{err}
	}
	bucket, err := c.ObjectStore.Open()
	if err != nil {
		return n, ConfigError{err}
	}
	chain, err := n.authenticators()
	if err != nil {
		return n, ConfigError{err}
	}
	n.registry = prometheus.NewRegistry()
	n.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		&listenerMetrics{n.bound, n.binder.certificates}, n.readyMetric(), n.audit)
	n.registry.MustRegister(n.issuerMetrics()...)
	if n.clientCAs != nil {
		n.registry.MustRegister(n.clientCAs)
	}
	n.http = n.newHTTP()
	n.acceptClients("http") // health checks must work while the node waits to join
	n.broker, err = broker.Open(ctx, broker.Config{
		Limits: n.limits(memory), ObjectStore: bucket, Backups: c.Backup.Schedule(),
		Audit:   n.audit.Log,
		Tier:    c.TieredStorage.Settings(),
		DataDir: c.Node.Data, NodeID: strconv.Itoa(c.Node.ID), Version: Version, Starting: n.starting, Logger: log,
		Registerer: n.registry, Cluster: n.cluster(loaded), Settings: c.Settings(),
		Admin:        n.administrator(),
		GroupMembers: kafka.GroupMembers, Remote: remote.Dialer{}, Authenticators: chain,
		Diagnose: (&diagnostics{settings: loaded, metrics: n.registry, log: recent}).collect,
	})
	if err != nil {
		return n, Classify(err)
	}
	if err := n.openServers(); err != nil {
		return n, ConfigError{err}
	}
	if err := n.start(ctx); err != nil {
		if n.broker.Node.Refused() != nil { // the cluster rejected this node during startup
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
	defaultPassword, anonymous := n.broker.GuestAccess()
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
	case <-n.broker.Node.Joined():
	case <-ctx.Done():
	case <-time.After(promotionTimeout):
		n.log.Warn().Err(n.ready()).Msg("node is not ready yet; continuing to catch up in the background")
	}
}

// limits returns the broker's memory and disk limits.
func (n *process) limits(memory int64) broker.Limits {
	l := n.config.Limits()
	l.MemoryBytes = memory
	l.CacheBytes = int64(n.memory.Cache)
	l.Retained.Memory = int64(n.memory.Retained)
	l.Store.InFlightBytes, l.Store.VolatileBytes = int64(n.memory.InFlight), int64(n.memory.Volatile)
	l.Store.DiskFloor = int64(n.config.Disk.Low)
	l.Store.FlushBytes = int64(n.config.Storage.FlushSize)
	l.Store.ScrubEvery, l.Store.ScrubRate = n.config.Storage.ScrubInterval, int64(n.config.Storage.ScrubRate)
	return l
}

// bind binds the enabled client listeners. The broker binds the cluster listener.
func (n *process) bind() (err error) {
	if n.binder, err = newBinder(n.config, limitMemory(int64(n.config.Memory.Limit)), n.log); err != nil {
		return err
	}
	if n.clientCAs, err = openClientCAs(n.config.ClientCAs(), n.audit.Log, n.log); err != nil {
		return err
	}
	if n.clientCAs != nil {
		n.binder.clientCertificates = n.clientCAs.verifier
		n.wg.Go(func() { n.clientCAs.run(n.ctx) })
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
// quorum.
const startTimeout = 3 * time.Second

// start waits for the broker and accepts clients.
func (n *process) start(ctx context.Context) error {
	if n.binder.certificates != nil {
		n.wg.Go(func() { n.certReloader().run(n.ctx) })
	}
	prepared := make(chan error, 1)
	n.importing.Store(n.config.Definitions.File != "")
	n.wg.Go(func() { prepared <- n.prepare() })
	var timeout <-chan time.Time
	if !n.broker.Node.Alone() {
		timeout = time.After(startTimeout)
	}
	for waiting := true; waiting; {
		select {
		case err := <-prepared:
			if err != nil {
				return err
			}
			waiting = false
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			err := n.broker.Ready()
			waiting = err == nil // the definitions come before the clients
			timeout = time.After(startTimeout)
			if err != nil {
				n.log.Warn().Err(err).Msg("no leader yet; clients cannot be served until a quorum of nodes is reachable")
			}
		}
	}
	n.started.Store(true)
	n.http.Open(n.broker)
	n.acceptClients("amqp", "mqtt", "kafka")
	return nil
}

// prepare waits until the broker is ready and loads the definitions file.
func (n *process) prepare() error {
	for n.broker.WaitReady(n.ctx) != nil {
		if err := cmp.Or(n.broker.Node.Failed(), n.ctx.Err()); err != nil {
			return err
		}
	}
	defer n.importing.Store(false)
	err := n.loadDefinitions()
	if err != nil && !n.broker.Node.Alone() { // a cluster must not lose a node to a bad file
		n.log.Error().Err(err).Msg("failed to load definitions; serving without them")
		return nil
	}
	return err
}

// Readiness errors of a node that has not finished joining.
var (
	errStarting   = errors.New("the node is starting or waiting to join its cluster; see its log")
	errImporting  = errors.New("the node is loading definitions.file")
	errCatchingUp = errors.New("the node has joined and is catching up before it becomes a voter")
)

// ready returns nil if the node serves clients and has finished joining. Once all nodes are
// ready, the cluster tolerates the loss of any one.
func (n *process) ready() error {
	if !n.started.Load() {
		return errStarting
	}
	if err := n.broker.Ready(); err != nil {
		return err
	}
	if n.importing.Load() {
		return errImporting
	}
	select {
	case <-n.broker.Node.Joined():
		return nil
	default:
		return errCatchingUp
	}
}

// starting reports whether the node has not been ready yet.
func (n *process) starting() bool {
	if !n.wasReady.Load() && n.ready() == nil {
		n.wasReady.Store(true)
	}
	return !n.wasReady.Load()
}

// readyMetric exports the result of ready.
func (n *process) readyMetric() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "trivium_ready", Help: "1 while /health/ready succeeds."}, func() float64 {
		if n.ready() != nil {
			return 0
		}
		return 1
	})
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

// fail records the first fatal error, which stops the process.
func (n *process) fail(err error) {
	select {
	case n.failed <- err:
	default:
	}
}

func (n *process) certReloader() certReloader { return certReloader{n.binder.certificates, n.log} }

// Classify wraps errors that the operator must fix in a ConfigError.
func Classify(err error) error {
	if addressMissing(err) {
		return err
	}
	for _, target := range []error{datadir.ErrLocked, version.ErrUnsupported, datadir.ErrIdentity, datadir.ErrCluster, backup.ErrNotEmpty, datadir.ErrSingleNode, fs.ErrPermission} {
		if errors.Is(err, target) {
			return ConfigError{err}
		}
	}
	if _, refused := errors.AsType[*cluster.Refusal](err); refused {
		return ConfigError{err}
	}
	return err
}

// addressMissing reports whether a listen address does not exist or resolve. That may pass, because at
// boot the network can be configured after the node has started.
func addressMissing(err error) bool {
	_, unresolved := errors.AsType[*net.DNSError](err)
	return unresolved || errors.Is(err, syscall.EADDRNOTAVAIL)
}

// newHTTP creates the node's HTTP server.
func (n *process) newHTTP() *admin.Server {
	return admin.NewServer(admin.Config{
		Cluster: clusterName, Version: Version, Ready: n.ready, Listeners: n.listeners, Gatherer: n.registry,
		OpenFiles: openFiles, KafkaMembers: kafka.GroupMembers, KafkaGroupType: kafka.GroupType,
		Audit: n.audit.Log, Forwarding: n.config.Proxy.Forwarding(), Issuers: n.issuers, TLSListeners: n.tlsListeners,
		Memory: int64(n.memory.HTTP), Log: n.log.With().Str("listener", "http").Logger(),
	})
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

// abortStart releases the resources of a failed start.
func (n *process) abortStart() {
	n.stop()
	for _, f := range n.bound {
		_ = f.l.Close()
	}
	now, cancel := context.WithCancel(context.Background())
	cancel()
	if n.http != nil {
		_ = n.http.Shutdown(now)
	}
	for _, s := range n.servers {
		_ = s.Shutdown(now)
	}
	if n.broker != nil {
		_ = n.broker.Close(now)
	}
	n.wg.Wait()
	if n.audit != nil {
		n.audit.close()
	}
}

// close disconnects the clients, transfers leadership if there is another node, and closes the
// broker.
func (n *process) close(ctx context.Context) error {
	drain, cancel := context.WithTimeout(ctx, n.config.Node.DrainTimeout)
	defer cancel()
	for _, f := range n.bound {
		_ = f.l.Close()
	}
	n.stop()
	n.broker.Drain()
	waitForClients := n.shutdownServers(drain)
	now, expire := context.WithCancel(drain)
	expire() // shutdownServers has waited for the clients that matter
	err := n.broker.Close(now)
	waitForClients()
	n.wg.Wait()
	n.audit.close()
	return err
}
