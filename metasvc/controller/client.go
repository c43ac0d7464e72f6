// Package controller commits catalog changes from any node and grants the nodes' leases.
//
// The controller is a service at the catalog's leader. A node computes a change from its own
// replica and names the locks that the change needs. The controller commits it unless a command
// with a conflicting lock was committed after the revision that the node read.
//
// A change completes when every process with a lease has applied it. A process with a lease
// therefore sees all completed changes in its own replica. The controller fences a process that
// does not renew its lease, and later ends it. docs/internals/cluster.md has the rules.
package controller

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// DefaultLease is the default of Config.Lease.
const DefaultLease = time.Second

// LeaseFor returns the lease duration for a Raft heartbeat timeout.
func LeaseFor(heartbeat time.Duration) time.Duration { return max(DefaultLease, 2*heartbeat) }

// Config configures a Client. Lease may differ between nodes only if the catalog has settings.
type Config struct {
	Catalog *metasvc.Catalog
	Router  *rpc.Router
	Node    string // this node's Raft ID
	Boot    uint64 // see catalog.Process.Boot
	// Lease is the duration of a lease. Zero selects the default.
	Lease time.Duration
	// PortClosed reports whether a majority finds the cluster port of a node closed. It must return
	// when ctx ends. It may be nil.
	PortClosed func(ctx context.Context, node string) bool
	// Crashed reports whether a process has certainly ended. Router.Changed must fire when the result becomes
	// true. It must not block. It may be nil.
	Crashed func(node string, boot uint64) bool
	// Slow reports whether this node's disk is slow. It must not block. It may be nil.
	Slow func() bool
	// AnySlow reports whether the disk of any node is slow. It must not block. It may be nil.
	AnySlow func() bool
	// OnEnded is called after the cluster has ended this node's process and the node has
	// registered as id, before it gets a lease again. It may be nil.
	OnEnded func(id kernel.ProcessID)
	Logger  zerolog.Logger
}

// clusterLease returns the lease duration for the heartbeat in the catalog. It differs from Lease
// after a change of that setting, until the node restarts.
func (cfg *Config) clusterLease() time.Duration {
	if settings, ok := cfg.Catalog.State().Settings(); ok {
		return LeaseFor(settings.Heartbeat)
	}
	return cfg.Lease
}

// ownLease returns the duration of this node's leases. It is at most any node's longestLease.
func (cfg *Config) ownLease() time.Duration { return min(cfg.Lease, cfg.clusterLease()) }

// longestLease returns how long the controller must assume that a lease lasts.
func (cfg *Config) longestLease() time.Duration { return max(cfg.Lease, cfg.clusterLease()) }

// outage returns the time after its last renewal at which a node becomes unavailable. It is longer
// than an election: a follower takes one heartbeat timeout to detect a failed leader, or up to three
// if its process was paused, and a split vote takes two more. Slow disks add about a dozen syncs.
func (cfg *Config) outage() time.Duration {
	shortest := 5 * time.Second
	if cfg.AnySlow != nil && cfg.AnySlow() {
		shortest = 20 * time.Second
	}
	return max(shortest, 3*cfg.Lease)
}

// nodeTimeout returns how long a process may be silent before it is ended. A long heartbeat
// extends it, so that it still exceeds an election.
func (cfg *Config) nodeTimeout() time.Duration {
	settings, _ := cfg.Catalog.State().Settings()
	return max(cmp.Or(settings.NodeTimeout, catalog.DefaultNodeTimeout), 5*cfg.longestLease())
}

// Client is a node's access to the controller. It also runs the controller while the node
// leads the catalog. It is safe for concurrent use.
type Client struct {
	cfg    Config
	remote controllerpb.ControllerClient
	locks  lockQueue     // keeps this node's commands from conflicting with each other
	synced atomic.Uint64 // a revision that every process with a lease has applied

	lease      lease
	process    atomic.Uint32
	registered atomic.Uint64 // the revision that registered the process

	mu         sync.Mutex      // held while the onProcess callbacks run
	processCtx context.Context // ends with the process; nil before the first registration
	onProcess  []func(context.Context, kernel.ProcessID)

	stopProcess, stopService func() // cancel a goroutine and wait for it
}

// New returns a Client that registers the process and keeps its lease in the background.
func New(cfg Config) *Client {
	cfg.Lease = cmp.Or(cfg.Lease, DefaultLease)
	c := &Client{cfg: cfg, remote: controllerpb.NewControllerClient(cfg.Router.At(kernel.Location{}))}
	c.lease.init(&c.cfg)
	c.stopService = spawn(c.serve)
	c.stopProcess = spawn(c.runProcesses)
	return c
}

// spawn runs fn in a goroutine. stop cancels its context and waits for it.
func spawn(fn func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { fn(ctx) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// serve runs a service for each term in which this node leads the catalog.
func (c *Client) serve(ctx context.Context) {
	for ctx.Err() == nil {
		lead, changed := c.cfg.Catalog.Leadership()
		stop := func() {}
		if lead.Leader {
			stop = spawn(func(ctx context.Context) { runService(ctx, &c.cfg, lead.Term) })
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
		stop()
	}
}

// State returns the catalog as this node has applied it.
func (c *Client) State() *catalog.State { return c.cfg.Catalog.State() }

// Changed returns a channel that is closed when State has changed.
func (c *Client) Changed() <-chan struct{} { return c.cfg.Catalog.Changed() }

// AwaitRevision waits until this node has applied a revision. The error is CodeUnavailable.
func (c *Client) AwaitRevision(ctx context.Context, revision uint64) error {
	for c.State().Revision() < revision {
		changed := c.Changed()
		if c.State().Revision() >= revision {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return kernel.NewError(kernel.CodeUnavailable, "this node's copy of the catalog is out of date")
		}
	}
	return nil
}

// closeTimeout limits the wait for a controller during a shutdown.
const closeTimeout = time.Second

// Close gives up the lease and ends the process, so that no change waits for this node. The
// catalog and the router must still be running. After an error the controller ends the process
// once its lease has expired.
func (c *Client) Close(ctx context.Context) error {
	defer c.stopService()
	c.stopProcess()
	id := c.Process()
	if id == 0 || c.State().ProcessEnded(id) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	_, err := c.do(ctx, false, catalog.EndProcess{ID: id})
	return err
}
