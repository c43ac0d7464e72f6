package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"

	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/kv"
	slog "github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// replicas are what a node holds of its groups, in the order of opening.
type replicas struct {
	lock    io.Closer
	again   *datadir.Rejoin // joins its cluster again because of damage; nil = it does not
	Cluster *cluster.Node   // nil without a cluster listener
	WAL     *wal.WAL
	kv      *kv.Store
	ownKV   bool
	Catalog *metasvc.Catalog
	Store   *placement.Group
}

// openDir opens the replicas on the data directory. After an error they are to be closed.
func (n *Node) openDir(ctx context.Context, fsys vfs.FS) (err error) {
	dir := n.cfg.DataDir
	join := n.clustered() && (len(n.cfg.Cluster.Join) > 0 || n.cfg.Cluster.Several)
	if n.Identity, n.lock, err = datadir.Open(fsys, dir, n.cfg.NodeID, join); err != nil {
		return err
	}
	if err := n.resume(fsys, dir); err != nil {
		return err
	}
	if n.clustered() {
		err = n.meet(ctx, fsys, dir)
	} else if n.Identity.Cluster == "" { // a first start has ended before it knew, and now nobody can let it in
		n.Identity.Bootstrap()
		err = datadir.WriteIdentity(fsys, dir, n.Identity)
	}
	if err != nil {
		return err
	}
	unit := datadir.LogUnit(fsys, dir)
	if n.WAL, err = datadir.OpenLog(fsys, dir, n.Identity, wal.Options{FileSize: unit, OnFailure: n.Fail, SlowWrite: 2 * n.cfg.Cluster.Heartbeat}); err != nil {
		return err
	}
	n.paced.Store(n.WAL)
	for _, t := range n.WAL.Recovery().Truncations {
		n.log.Warn().Str("file", t.File).Int64("offset", t.Offset).Int64("bytes", t.Bytes).
			Str("saved_as", t.SavedAs).AnErr("save_error", t.SaveErr).
			Msg("truncated the write-ahead log at an incomplete or corrupt frame; confirmed messages may be lost if the cause is disk corruption")
	}
	if err := n.openKeyed(fsys, dir, unit); err != nil {
		return err
	}
	n.Catalog, err = metasvc.Open(metasvc.Config{
		WAL: n.WAL, FS: fsys, Dir: path.Join(dir, datadir.CatalogDir), NodeID: n.ID(), Bootstrap: n.founders(),
		Transport: n.transport(metasvc.CatalogGroup), Timing: n.timing(), OnLead: n.onCatalog, OnFailure: n.Fail, Logger: n.log,
	})
	if err != nil {
		return err
	}
	if n.Store, err = placement.Open(n.placement(fsys, dir, unit)); err != nil {
		return err
	}
	if err := n.checkClusterListener(); err != nil {
		return err
	}
	n.attach()
	return nil
}

// placement is what the placement group is opened with.
func (n *Node) placement(fsys vfs.FS, dir string, unit int64) placement.Config {
	limits := n.cfg.Limits
	if limits.SealBytes == 0 {
		limits.SealBytes = unit
	}
	return placement.Config{
		ID: datadir.DataGroup, FS: fsys, Dir: path.Join(dir, datadir.StoreDir),
		WAL: n.WAL.Group(datadir.DataGroup), KV: n.kv, Cache: slog.NewCache(n.cfg.CacheBytes),
		Raft: placement.Raft{
			NodeID: n.ID(), Bootstrap: n.founders(),
			Transport: n.transport(datadir.DataGroup), Source: n.source(), Timing: n.timing(),
			KeepBytes: 1, // the log from the older checkpoint on is enough
		},
		Logger: n.log, Now: n.cfg.Now, Limits: limits, Bury: n.cfg.OnDeadLetters, Watch: n.cfg.OnKV, OnFailure: n.Fail,
		OnDisk: n.Alarms.SetDisk, OnDamage: n.cfg.OnCorruption, Hold: n.Alarms.PublishError, OnLead: n.onPlacement, Discards: n.Discards,
	}
}

// founders are the first members of the groups, for the node that has founded the
// cluster; others are added by who leads.
func (n *Node) founders() []raftgroup.Server {
	if n.Identity.Joined() {
		return nil
	}
	return []raftgroup.Server{{ID: n.ID(), Address: n.ID()}}
}

// close closes what is open, in reverse.
func (r *replicas) close() error {
	var errs []error
	if r.Store != nil {
		r.Store.Close()
	}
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

// advise adds to an error of damage what to do about it.
func (n *Node) advise(err error) error {
	fsys := n.cfg.FS
	if fsys == nil {
		fsys = vfs.OS()
	}
	switch {
	case !datadir.NeedsRecovery(err):
		return err
	case len(cluster.Others(fsys, n.cfg.DataDir)) > 0:
		return fmt.Errorf("%w; %w", err, datadir.ErrMember)
	}
	return fmt.Errorf("%w; `trivium recover --check` tells what is lost", err)
}

// openKeyed opens the store of the keyed state. What is in it is filled in anew
// at each start, so on a full disk it is kept in memory: a node that could not
// start could not drain either.
func (n *Node) openKeyed(fsys vfs.FS, dir string, unit int64) (err error) {
	if n.kv = n.cfg.KV; n.kv != nil {
		return nil
	}
	n.ownKV = true
	free, err := fsys.Free(dir)
	if low := err == nil && free < kv.Room+unit; n.cfg.FS != nil || low {
		if low {
			n.log.Warn().Int64("free", free).Msg("the disk is low: sessions and offsets are kept in memory besides the log until the next start")
		}
		n.kv, err = kv.OpenMemory()
		return err
	}
	n.kv, err = kv.Open(path.Join(dir, datadir.KVDir), func() (int64, error) { return fsys.Free(dir) })
	return err
}

// openReplicas opens all that the node holds. A member of a cluster that finds damage
// joins it again, if that is wanted.
func (n *Node) openReplicas(ctx context.Context) error {
	fsys := n.cfg.FS
	if fsys == nil {
		fsys = vfs.OS()
	}
	err := n.openDir(ctx, fsys)
	if err == nil || !n.rejoins(fsys, err) {
		return err
	}
	if perr := datadir.PlanRejoin(fsys, n.cfg.DataDir, n.Identity, err, n.now()); perr != nil {
		return errors.Join(err, perr)
	}
	if cerr := n.replicas.close(); cerr != nil {
		n.log.Warn().Err(cerr).Msg("the damaged data were not closed in good order")
	}
	n.replicas, n.Identity = replicas{}, datadir.Identity{}
	n.turn(func(w *Terms) { *w, n.leader = Terms{}, "" })
	return n.openDir(ctx, fsys)
}

// rejoins reports whether a member with such an error is to join its cluster again.
func (n *Node) rejoins(fsys vfs.FS, err error) bool {
	return n.cfg.Cluster.Rejoin && n.clustered() && datadir.IsCorrupt(err) && n.Identity.Cluster != "" && n.Failed() == nil &&
		len(cluster.Addresses(fsys, n.cfg.DataDir, n.Identity.Cluster)) > 0
}

// resume reads whether the node joins again, and then makes it the new one; the directory
// is claimed.
func (n *Node) resume(fsys vfs.FS, dir string) error {
	if !n.clustered() {
		return nil
	}
	r, err := datadir.ReadRejoin(fsys, dir)
	switch {
	case err != nil || r == nil:
		return err
	case r.Raft == n.Identity.RaftID(): // it stopped when all but this was done
		return r.Archive(fsys, dir)
	case r.Former.Raft != n.Identity.RaftID() || r.Former.Incarnation != n.Identity.Incarnation || r.Former.Cluster != n.Identity.Cluster:
		n.log.Warn().Str("file", datadir.RejoinName).Msg("a file of another node is removed")
		return errors.Join(fsys.Remove(path.Join(dir, datadir.RejoinName)), fsys.SyncDir(dir))
	case !n.cfg.Cluster.Rejoin:
		return nil
	}
	n.log.Warn().Str("damage", r.Found).Str("was", r.Former.Raft).Str("is", r.Raft).Msg("the data of this node are damaged: it asks the other nodes " +
		"to go on without what it was, and to let it in as a new one, which gets all from them; nothing is changed here before")
	n.again = r
	n.Identity = datadir.Identity{Format: datadir.FormatVersion, Node: n.Identity.Node, Raft: r.Raft, Incarnation: r.Incarnation}
	return nil
}
