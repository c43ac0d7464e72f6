// Package node opens a process's Raft replicas, joins them to the cluster and
// moves leadership between nodes. It knows nothing about clients.
package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/backup"
	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// Config configures a Node. All callbacks are required and may run before Open returns.
type Config struct {
	DataDir    string    // created if missing
	FS         vfs.FS    // nil means the operating system's
	KV         *kv.Store // nil opens a store that the node owns
	NodeID     string    // empty means the stored ID, or a random one
	Version    string
	Cluster    Cluster
	Limits     placement.Limits
	CacheBytes int64            // memory for records not yet flushed to segments
	Now        func() time.Time // nil means kernel.Now

	Logger     zerolog.Logger
	Registerer prometheus.Registerer // may be nil
	Traffic    prometheus.Collector  // client metrics, exported with the node's own
	Discards   *kernel.Discards

	Serving      func() bool // reports whether a broker is running on this node
	OnLeadership func()      // called after a leadership change in either group
	OnFailure    func(error) // called when the replicas fail permanently

	// Callbacks of the durable data group.
	OnDeadLetters func(*placement.DeadLetterBatch)
	OnKV          func(index uint64, written []placement.KV)
	OnCorruption  func(kernel.TopicID, int32, placement.CorruptRange)
}

// Cluster configures communication between nodes.
type Cluster struct {
	// Listen is the cluster listener's host:port. Empty or "off" disables clustering.
	Listen string
	// Advertise is the address given to peers; empty means the listener's.
	Advertise string
	// Join lists seed addresses that a new node asks for admission.
	Join []string
	// MultiNode marks the node as part of a multi-node cluster even without Join. An empty
	// node then listens briefly for an existing cluster before it bootstraps one.
	MultiNode bool
	// TLS secures traffic between nodes. It may be nil only on loopback.
	TLS *cluster.TLS
	// Listeners maps listener names to the addresses advertised to clients.
	Listeners map[string]string
	// Rejoin makes a member with a corrupt log or checkpoint rejoin as a new node instead
	// of refusing to start.
	Rejoin bool
	// Heartbeat is how long followers wait for the leader before an election; 0 means 1 s.
	Heartbeat time.Duration
}

// Node holds a process's replicas of the catalog and the data group, which share one
// WAL. The node that leads both groups serves clients. Node is safe for concurrent use.
type Node struct {
	cfg      Config
	log      zerolog.Logger
	now      func() time.Time
	Identity datadir.Identity
	Alarms   *alarm.Monitor
	Discards *kernel.Discards

	replicas                         // in the order of opening
	walRef   atomic.Pointer[wal.WAL] // same as WAL, but safe to read during Open

	caughtUp   chan struct{} // closed when the catalog has caught up after startup
	backupMu   sync.Mutex    // held by the running backup
	background sync.WaitGroup
	yield      func(context.Context) // see OnYield; may be nil
	onClose    func()                // unregisters metrics
	ctx        context.Context       // ends when Close begins
	cancel     context.CancelFunc

	mu      sync.Mutex
	terms   Terms
	leader  string        // data group leader; empty if unknown
	changed chan struct{} // closed and replaced when terms, leader or failed changes
	failed  error
	closed  bool
}

// Terms holds the term in which this node leads each group; 0 if it does not.
type Terms struct{ Catalog, Data uint64 }

func (l Terms) LeadsBoth() bool { return l.Catalog != 0 && l.Data != 0 }

// Open opens the replicas in a data directory; they catch up in the background. A new
// node that joins a cluster waits until it is admitted or ctx ends. Errors are those of
// package datadir and the storage packages, or a *cluster.Refusal.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	n := &Node{
		cfg: cfg, log: cfg.Logger, Discards: cfg.Discards,
		now: cfg.Now, Alarms: alarm.NewMonitor(cfg.Logger), changed: make(chan struct{}), caughtUp: make(chan struct{}),
	}
	if n.now == nil {
		n.now = kernel.Now
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	err := n.openReplicas(ctx)
	if err == nil {
		err = n.register()
	}
	if err != nil {
		n.cancel()
		n.background.Wait()
		return nil, errors.Join(n.advise(err), n.replicas.close())
	}
	return n, nil
}

func (n *Node) Terms() (l Terms, changed <-chan struct{}, failed error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.failed != nil:
		failed = n.failed
	case n.closed:
		failed = StoppingError()
	}
	return n.terms, n.changed, failed
}

// Changed returns a channel that is closed when leadership changes, the catalog catches
// up, or the node fails.
func (n *Node) Changed() <-chan struct{} {
	_, changed, _ := n.Terms()
	return changed
}

// updateTerms records a leadership change and calls OnLeadership.
func (n *Node) updateTerms(fn func(*Terms)) {
	n.mu.Lock()
	fn(&n.terms)
	close(n.changed)
	n.changed = make(chan struct{})
	n.mu.Unlock()
	n.cfg.OnLeadership()
}

func term(l raftgroup.Leadership) uint64 {
	if l.Leader {
		return l.Term
	}
	return 0
}

func (n *Node) onCatalog(l raftgroup.Leadership) {
	n.updateTerms(func(w *Terms) { w.Catalog = term(l) })
}

func (n *Node) onPlacement(l raftgroup.Leadership) {
	n.updateTerms(func(w *Terms) {
		w.Data = term(l)
		n.leader = l.LeaderID
	})
}

// Fail records a fatal error of the replicas.
func (n *Node) Fail(err error) {
	n.mu.Lock()
	first := n.failed == nil
	if first {
		n.failed = FailedError(err)
		close(n.changed)
		n.changed = make(chan struct{})
	}
	n.mu.Unlock()
	n.cfg.OnFailure(err)
	if first && !n.cfg.Serving() {
		n.log.Error().Err(err).Msg("the node has failed")
	}
}

// Failed returns the fatal error of the replicas, or nil.
func (n *Node) Failed() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failed
}

// ClusterID returns the unique, persistent cluster ID as 22 base64url characters.
func (n *Node) ClusterID() string { return n.Identity.Cluster }

// ID returns the node's name in its Raft groups.
func (n *Node) ID() string { return n.Identity.RaftID() }

// Close closes the replicas. The caller must close the broker first. Close is
// idempotent.
func (n *Node) Close() error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return nil
	}
	n.closed = true
	close(n.changed)
	n.changed = make(chan struct{})
	n.mu.Unlock()
	n.cancel()
	n.backupMu.Lock() // wait for a running backup and block new ones
	n.background.Wait()
	if n.onClose != nil {
		n.onClose()
	}
	if err := n.replicas.close(); err != nil {
		return fmt.Errorf("close the node: %w", err)
	}
	return nil
}

// Backup copies this node's replicas to a directory while clients keep running. The copy
// contains everything confirmed before the call. Messages are captured before the
// catalog, because startup can reconcile a catalog that is newer than the data.
//
// Errors: CodePrecondition (directory not empty), CodeInvalid, CodeLimit (a backup is
// running), CodePressure, CodeUnavailable. Partial output is removed.
func (n *Node) Backup(ctx context.Context, order kernel.BackupRequest) (kernel.BackupReport, error) {
	if !n.backupMu.TryLock() {
		return kernel.BackupReport{}, kernel.Errorf(kernel.CodeLimit, "", "", "another backup of this node is in progress")
	}
	defer n.backupMu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	source := &backup.Source{
		FS: n.cfg.FS, DataDir: n.cfg.DataDir, Version: n.cfg.Version, Identity: n.Identity,
		Catalog: n.Catalog, Store: n.Store, Barrier: n.barrier, Now: n.now, Log: n.log,
	}
	return source.Write(ctx, order)
}

func FailedError(err error) error {
	return kernel.Errorf(kernel.CodeInternal, "", "", "the node has failed: %v", err)
}

func StoppingError() error {
	return kernel.Errorf(kernel.CodeUnavailable, "", "", "the node is stopping")
}

// Notify wakes everything that waits on Changed.
func (n *Node) Notify() { n.updateTerms(func(*Terms) {}) }

// DiskUsage returns the absolute path of the data directory, and the total and free
// bytes of its volume. A size that cannot be determined is -1.
func (n *Node) DiskUsage() (dir string, total, free int64) {
	fsys, dir := n.cfg.FS, n.cfg.DataDir
	if fsys == nil {
		fsys = vfs.OS()
	}
	total, err := fsys.Capacity(dir)
	if err != nil {
		total = -1
	}
	if free, err = fsys.Free(dir); err != nil {
		free = -1
	}
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	return dir, total, free
}
