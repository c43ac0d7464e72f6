package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/tier"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wakeup"
	"github.com/trivium-mq/trivium/storage/wal"
)

// resources holds the node's resources in the order they are opened.
type resources struct {
	lock    io.Closer
	rejoin  *datadir.Rejoin  // set while rejoining after corruption or removal
	Cluster *cluster.Manager // nil without a cluster listener
	WAL     *wal.WAL
	kv      *kv.Store
	ownKV   bool
	Catalog *metasvc.Catalog
	cache   *log.Cache
	bucket  *tier.Bucket // nil without an object store
	logUnit int64        // see datadir.LogUnit

	startedAlone bool // see Node.StartedAlone
}

// openDir opens the replicas. After an error the caller must close them.
func (n *Node) openDir(ctx context.Context, fsys vfs.FS) (err error) {
	dir := n.cfg.DataDir
	gate := make(chan struct{})
	n.gate, n.openGate = gate, sync.OnceFunc(func() { close(gate) })
	join := n.clustered() && (len(n.cfg.Cluster.Join) > 0 || n.cfg.Cluster.MultiNode)
	if n.Identity, n.lock, err = datadir.Open(fsys, dir, n.cfg.NodeID, join); err != nil {
		return err
	}
	if n.Identity.IsStandby() != (n.cfg.Standby != nil) {
		return fmt.Errorf("%s: %w", dir, datadir.ErrRole)
	}
	if err := cluster.CheckFence(fsys, dir, n.Identity.Cluster); err != nil {
		return err
	}
	if err := datadir.RemoveScratch(fsys, dir); err != nil {
		return err
	}
	if err := n.resumeRejoin(fsys, dir); err != nil {
		return err
	}

	if n.clustered() {
		err = n.openCluster(ctx, fsys, dir)
	} else if n.Identity.Cluster == "" { // the first start ended before joining, and clustering is now off
		err = n.bootstrapAlone(fsys, dir)
	}
	if err != nil {
		return err
	}

	unit := datadir.LogUnit(fsys, dir)
	n.logUnit, n.cache = unit, log.NewCache(n.cfg.CacheBytes)
	n.cache.LimitReaders(n.cfg.ReaderBytes)
	n.Packer = pack.New(n.cfg.Compression, n.PeersKnowPacks)
	n.bucket = n.openBucket()
	if n.WAL, err = datadir.OpenLog(fsys, dir, n.Identity, wal.Options{
		FileSize:  unit,
		OnFailure: n.Fail,
		SlowWrite: 2 * n.Heartbeat() / 5,
	}); err != nil {
		return err
	}

	n.walRef.Store(n.WAL)
	for _, t := range n.WAL.Recovery().Truncations {
		n.log.Warn().Str("file", t.File).Int64("offset", t.Offset).Int64("bytes", t.Bytes).
			Str("saved_as", t.SavedAs).AnErr("save_error", t.SaveErr).
			Msg("truncated the write-ahead log at an incomplete or corrupt frame; " +
				"confirmed messages may be lost if the cause is disk corruption")
	}

	if err := n.awaitDurableLog(ctx); err != nil {
		return err
	}
	if err := n.openKV(fsys, dir, unit); err != nil {
		return err
	}
	n.Catalog, err = metasvc.Open(metasvc.Config{
		WAL: n.WAL,
		FS:  fsys,
		Dir: path.Join(dir,
			datadir.CatalogDir),
		NodeID:      n.ID(),
		Bootstrap:   n.bootstrapServers(!n.Identity.Joined()),
		Transport:   n.transport(metasvc.CatalogGroup),
		Timing:      n.timing(),
		ApplyLimits: n.cfg.ApplyLimits,
		OnApply:     n.onCatalog,
		OnLead: func(l raftgroup.Leadership) {
			n.leaders.SetLocal(metasvc.CatalogGroup, l)
		},
		OnFailure: n.Fail,
		Logger:    n.log,
		Tasks:     n.cfg.Tasks,
	})
	if err != nil {
		return err
	}

	groups, err := n.openStored()
	if err != nil {
		return err
	}
	if err := n.checkClusterListener(); err != nil {
		return err
	}

	// No other node can join before attach.
	n.startedAlone = n.Catalog.Raft().Alone()
	n.attach(groups)
	return nil
}

const (
	// rewritePause is the time between attempts to make the log durable on a full disk.
	rewritePause = time.Second
	// rewriteLogInterval is the time between the log messages about it.
	rewriteLogInterval = time.Minute
)

// awaitDurableLog waits while the disk has no space to rewrite the end of the log. The replicas must stay
// closed meanwhile, because a follower acknowledges entries that it already has without writing.
func (n *Node) awaitDurableLog(ctx context.Context) error {
	var logged time.Time
	for {
		err := n.WAL.FinishRecovery()
		if !errors.Is(err, vfs.ErrNoSpace) {
			return err
		}

		if time.Since(logged) >= rewriteLogInterval {
			logged = time.Now()
			n.log.Error().Err(err).Msg(
				"failed to make the write-ahead log durable; the node confirms nothing until its disk has free space")
		}
		if !wakeup.Sleep(ctx, rewritePause) {
			return fmt.Errorf("%w (%w)", ctx.Err(), err)
		}
	}
}

// bootstrapAlone makes a node that has not joined a cluster a single node, unless it has met a member.
func (n *Node) bootstrapAlone(fsys vfs.FS, dir string) error {
	if members := cluster.Others(fsys, dir); len(members) > 0 {
		return fmt.Errorf("%w: %s is waiting to join the cluster of node %s, but cluster.listen is off: "+
			"start with --cluster and --join, or empty the directory to run a single node", datadir.ErrCluster, dir, members[0])
	}
	n.Identity.Bootstrap()
	return datadir.WriteIdentity(fsys, dir, n.Identity)
}

// bootstrapServers returns the initial Raft configuration of a group that this node
// bootstraps, and nil otherwise.
func (n *Node) bootstrapServers(bootstrap bool) []raftgroup.Server {
	if !bootstrap {
		return nil
	}
	return []raftgroup.Server{{ID: n.ID(), Address: n.ID()}}
}

// closeResources closes the replicas and the open resources in reverse order.
func (n *Node) closeResources() error {
	n.openGate()
	if n.Cluster != nil {
		n.Cluster.Detach()
	}
	if n.bucket != nil {
		n.bucket.Close() // a compaction may be waiting for it
	}

	var closing sync.WaitGroup
	for _, r := range n.Replicas() {
		closing.Go(r.Store.Close)
	}

	closing.Wait()
	var errs []error
	r := &n.resources
	if r.Catalog != nil {
		errs = append(errs, r.Catalog.Close())
	}
	if r.kv != nil && r.ownKV {
		errs = append(errs, r.kv.Close())
	}
	if r.Cluster != nil {
		errs = append(errs, r.Cluster.Close())
	}

	if r.WAL != nil {
		errs = append(errs, r.WAL.Close())
	}
	if r.lock != nil {
		errs = append(errs, r.lock.Close())
	}
	return errors.Join(errs...)
}

// advise adds recovery instructions to a corruption error.
func (n *Node) advise(err error) error {
	fsys := n.fs
	switch {
	case !datadir.NeedsRecovery(err):
		return err
	case len(cluster.Others(fsys, n.cfg.DataDir)) > 0:
		return fmt.Errorf("%w; %w", err, datadir.MemberAdvice(fsys, n.cfg.DataDir))
	}
	return fmt.Errorf("%w; run `trivium recover --check` to list the losses", err)
}

// openKV opens the KV index, which is rebuilt at each start. On a full disk it is kept
// in memory, because a node that cannot start cannot be drained.
func (n *Node) openKV(fsys vfs.FS, dir string, unit int64) (err error) {
	n.kv = n.cfg.KV
	if n.kv != nil {
		return nil
	}

	n.ownKV = true
	free, err := fsys.Free(dir)
	if low := err == nil && free < kv.MinFreeBytes+unit; n.cfg.FS != nil || low {
		if low {
			n.log.Warn().Int64("free", free).
				Msg("low disk space; keeping the session and offset index in memory until the next start")
		}
		n.kv, err = kv.OpenMemory()
		return err
	}

	space := &freeSpace{measure: func() (int64, error) { return fsys.Free(dir) }}
	n.kv, err = kv.Open(path.Join(dir, datadir.KVDir), space.bytes)
	return err
}

// IndexFiles returns how many files the KV index keeps open for its content. It is safe for concurrent use.
func (n *Node) IndexFiles() int { return n.kv.TableFiles() }

// openReplicas opens the replicas. If enabled, a node that finds corruption or was removed
// rejoins.
func (n *Node) openReplicas(ctx context.Context) error {
	fsys := n.fs
	err := n.openDir(ctx, fsys)
	if err == nil || (!n.shouldRejoin(fsys, err) && !n.removedEarlier(err)) {
		return err
	}
	if perr := datadir.PlanRejoin(fsys, n.cfg.DataDir, n.Identity, err, n.now()); perr != nil {
		return errors.Join(err, perr)
	}

	if cerr := n.closeResources(); cerr != nil {
		n.log.Warn().Err(cerr).Msg("failed to close the former replicas cleanly; continuing with the rejoin")
	}
	n.resources, n.Identity = resources{}, datadir.Identity{}
	n.replicas.Store(nil)
	n.leaders = cluster.Leaders{}
	n.updateDisk(func(d *diskState) { clear(d.low) })
	return n.openDir(ctx, fsys)
}

// shouldRejoin reports whether err calls for a rejoin.
func (n *Node) shouldRejoin(fsys vfs.FS, err error) bool {
	return n.cfg.Cluster.Rejoin && n.clustered() && datadir.IsCorrupt(err) && n.Identity.Cluster != "" && n.Failed() == nil &&
		len(cluster.Addresses(fsys, n.cfg.DataDir, n.Identity.Cluster)) > 0
}

// resumeRejoin adopts the new identity if a rejoin is in progress. The directory must be
// locked.
func (n *Node) resumeRejoin(fsys vfs.FS, dir string) error {
	if !n.clustered() {
		return nil
	}

	r, err := datadir.ReadRejoin(fsys, dir)
	switch {
	case err != nil || r == nil:
		return err
	case r.Raft == n.Identity.RaftID(): // only the last step was left
		return r.Archive(fsys, dir)
	case r.Former.Raft != n.Identity.RaftID() ||
		r.Former.Incarnation != n.Identity.Incarnation || r.Former.Cluster != n.Identity.Cluster:
		n.log.Warn().Str("file", datadir.RejoinName).Msg("removing a rejoin file that belongs to another node")
		return errors.Join(fsys.Remove(path.Join(dir, datadir.RejoinName)), fsys.SyncDir(dir))
	case r.AfterRemoval():
		n.log.Warn().Str("was", r.Former.Raft).Str("is", r.Raft).
			Msg("this node was removed and has a new cluster.instance; rejoining the cluster as an empty node")
	case !n.cfg.Cluster.Rejoin:
		return nil
	default:
		n.log.Warn().Str("corruption", r.Found).Str("was", r.Former.Raft).Str("is", r.Raft).
			Msg("local data is corrupt; rejoining the cluster as an empty node; " +
				"local files stay untouched until the node is admitted")
	}

	n.rejoin = r
	n.Identity = datadir.Identity{
		ClusterVersion: n.Identity.ClusterVersion,
		Node:           n.Identity.Node,
		Raft:           r.Raft,
		Incarnation:    r.Incarnation,
		PromotedFrom:   n.Identity.PromotedFrom, // its configuration may still say cluster.standby
		Replaces:       n.Identity.Replaces,
	}
	return nil
}
