package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/backup"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/wal"
)

// Node is what a process holds of its cluster: a replica of the catalog and of the
// placement group, on one log. Of all nodes the one that leads both serves clients;
// it does so through a Broker, which is made anew for each time that it leads, so
// that nothing of an earlier one survives. Safe for concurrent use.
type Node struct {
	cfg      Config
	log      zerolog.Logger
	now      func() time.Time
	Identity datadir.Identity
	Alarms   *alarm.Monitor
	Discards *kernel.Discards

	replicas                         // in the order of opening
	paced    atomic.Pointer[wal.WAL] // the same as wal, for those who ask before it is open

	abreast chan struct{} // closed when the catalog has what had been committed at the start
	backing sync.Mutex    // held by the backup that is under way
	aligner sync.WaitGroup
	yield   func(context.Context) // see OnYield; may be nil
	onClose func()                // undoes what was done outside: metrics
	ctx     context.Context       // ends when Close begins
	cancel  context.CancelFunc

	mu      sync.Mutex
	terms   Terms
	leader  string        // of the placement group, "" = nobody
	changed chan struct{} // closed and replaced when one of these or failed changes
	failed  error
	closed  bool
}

// lead is where a node leads: in which term of each group, 0 = it does not.
type Terms struct{ Catalog, Data uint64 }

func (l Terms) LeadsBoth() bool { return l.Catalog != 0 && l.Data != 0 }

// OpenNode opens the replicas on a data directory. What they lack comes in the
// background. A new node that is to join a cluster waits until it is let in, or ctx
// ends. Errors as for Open, and a *cluster.Refusal.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	n := &Node{
		cfg: cfg, log: cfg.Logger, Discards: cfg.Discards,
		now: cfg.Now, Alarms: alarm.NewMonitor(cfg.Logger), changed: make(chan struct{}), abreast: make(chan struct{}),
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
		n.aligner.Wait()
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

// Changed returns a channel that is closed when others lead than before, as far as
// the node knows, its catalog is Abreast, or it has failed.
func (n *Node) Changed() <-chan struct{} {
	_, changed, _ := n.Terms()
	return changed
}

// turn notes a change of who leads, and ends the facade of a leadership that is over.
func (n *Node) turn(fn func(*Terms)) {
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

func (n *Node) onCatalog(l raftgroup.Leadership) { n.turn(func(w *Terms) { w.Catalog = term(l) }) }

func (n *Node) onPlacement(l raftgroup.Leadership) {
	n.turn(func(w *Terms) {
		w.Data = term(l)
		n.leader = l.LeaderID
	})
}

// fail notes that the replicas cannot go on.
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

// Failed returns why the replicas cannot go on, or nil.
func (n *Node) Failed() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failed
}

// ClusterID returns the id of the cluster, 22 characters of base64url: no two
// clusters have the same, and it stays over restarts.
func (n *Node) ClusterID() string { return n.Identity.Cluster }

// ID returns the node's name in its Raft groups.
func (n *Node) ID() string { return n.Identity.RaftID() }

// Close closes the replicas, after the facade, which is the caller's to close.
// Idempotent.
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
	n.backing.Lock() // the last backup has ended, and there is none after it
	n.aligner.Wait()
	if n.onClose != nil {
		n.onClose()
	}
	if err := n.replicas.close(); err != nil {
		return fmt.Errorf("close the node: %w", err)
	}
	return nil
}

// Backup writes a copy of all that this node's replicas hold into a directory, of which
// Restore makes a data directory. What was confirmed before the call is in it, and some of what came
// later; clients are served meanwhile. First come the messages and then the catalog:
// one that is newer than the data is brought in line with it at the start. Errors:
// CodePrecondition (the directory is not new or empty), CodeInvalid, CodeLimit
// (another one is under way), CodePressure, CodeUnavailable. What has been written
// is removed then.
func (n *Node) Backup(ctx context.Context, order kernel.BackupRequest) (kernel.BackupReport, error) {
	if !n.backing.TryLock() {
		return kernel.BackupReport{}, kernel.Errorf(kernel.CodeLimit, "", "", "another backup of this node is under way")
	}
	defer n.backing.Unlock()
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
func (n *Node) Notify() { n.turn(func(*Terms) {}) }
