package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// ErrNotEmpty means that the restore target already contains files.
var ErrNotEmpty = errors.New("the data directory is not empty")

// Target is where Restore puts a backup.
type Target struct {
	FS     vfs.FS
	Dir    string // new or empty
	NodeID string
	// Objects, if not nil, receives the segments that were in tiered storage, under the new
	// cluster's ID. With FromBucket it must be the same store. If nil, they become local files.
	Objects objectstore.Store
	// Progress, if not nil, is called with the bytes copied and their total.
	Progress func(done, total int64)
	// AcceptLoss restores an incomplete backup. The node then gives up the records that it lacks.
	AcceptLoss bool
	// Adjust, if not nil, returns changes to the restored catalog.
	Adjust func(*catalog.State) []catalog.Op
	Now    func() time.Time // nil means time.Now
}

// restoreJob holds the state of a running restore.
type restoreJob struct {
	Target
	from    *contents
	node    datadir.Identity
	meter   meter
	objects []string // keys that it has written
}

// Restore creates the data directory of a new single-node cluster from a backup, verifying each
// file's checksum, and returns the new cluster's ID. The directory is left empty after an error.
// Errors match ErrBackup, ErrNoBackup, ErrNotEmpty, version.ErrUnsupported or datadir.ErrLocked, or
// are I/O errors or that of Summary.Incomplete.
func Restore(ctx context.Context, origin Origin, to Target) (s Summary, clusterID string, err error) {
	from, err := origin(ctx)
	if err != nil {
		return s, "", err
	}
	defer from.close()

	if err := from.manifest.summary().Incomplete(); err != nil && !to.AcceptLoss {
		return s, "", err
	}
	if err := checkEmpty(to.FS, to.Dir); err != nil {
		return s, "", err
	}
	if err := to.FS.MkdirAll(to.Dir); err != nil {
		return s, "", fmt.Errorf("data directory: %w", err)
	}

	lock, err := datadir.Lock(to.FS, to.Dir)
	if err != nil {
		return s, "", err
	}

	s = from.manifest.summary()
	r := &restoreJob{
		Target: to,
		from:   from,
		meter:  meter{ctx: ctx, report: to.Progress, total: s.Bytes},
		node: datadir.Identity{
			ClusterVersion: from.manifest.ClusterVersion,
			Node:           to.NodeID,
			Incarnation:    cluster.NewIncarnation(),
		},
	}
	r.node.Bootstrap()
	if err := r.run(); err != nil {
		return s, "", errors.Join(err, lock.Close(), datadir.ClearDir(to.FS, to.Dir), r.deleteObjects())
	}
	return s, r.node.Cluster, lock.Close()
}

// deleteObjects removes what a failed restore has written to the object store.
func (r *restoreJob) deleteObjects() error {
	for _, key := range r.objects {
		if err := r.Objects.Delete(context.WithoutCancel(r.meter.ctx), key); err != nil {
			return fmt.Errorf("delete the folder %s of the bucket by hand: %w", r.node.Cluster, err)
		}
	}
	return nil
}

// checkEmpty returns an error if dir contains anything but the lock file.
func checkEmpty(fsys vfs.FS, dir string) error {
	names, err := datadir.Contents(fsys, dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("data directory: %w", err)
	}
	for _, name := range names {
		if name != datadir.LockFileName {
			return fmt.Errorf("%s: %w: found %s", dir, ErrNotEmpty, name)
		}
	}
	return nil
}

// run restores the files. node.json comes last, so that a node cannot start on a partial
// restore.
func (r *restoreJob) run() error {
	dirs := map[string]bool{}
	for _, f := range r.from.manifest.Files {
		dir := path.Join(r.Dir, path.Dir(f.Name))
		if !dirs[dir] {
			if err := r.FS.MkdirAll(dir); err != nil {
				return fmt.Errorf("data directory: %w", err)
			}
			dirs[dir] = true
		}

		restore := r.file
		if f.Object != "" && r.Objects != nil && !slices.Contains(r.from.manifest.Corrupt, f.Name) {
			restore = r.remoteSegment
		}
		if err := retryOutage(&r.meter, func() error { return restore(f) }); err != nil {
			return err
		}
	}

	// These segments were corrupt or missing at the source already, so their loss is accepted.
	for _, name := range r.from.manifest.Corrupt {
		if err := log.MarkLost(r.FS, path.Join(r.Dir, name)); err != nil {
			return fmt.Errorf("data directory: %w", err)
		}
	}

	// The files must be durable before node.json says that the restore is complete.
	for dir := range dirs {
		if err := r.FS.SyncDir(dir); err != nil {
			return fmt.Errorf("data directory: %w", err)
		}
	}

	w, err := wal.Open(r.FS, path.Join(r.Dir, datadir.WALDir), wal.Options{MustExist: true})
	if err != nil {
		return r.invalid(err)
	}
	if err := errors.Join(r.isolate(w), w.Close()); err != nil {
		return err
	}
	r.node.Used = true
	return datadir.WriteIdentity(r.FS, r.Dir, r.node)
}

// file copies a file to the data directory.
func (r *restoreJob) file(f backupFile) error {
	name := path.Join(r.Dir, f.Name)
	_ = r.FS.Remove(name) // an earlier attempt may have left it
	w, err := createFile(r.FS, name)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	return errors.Join(r.from.read(&r.meter, w, f), w.Close())
}

// invalid wraps corruption errors in ErrBackup.
func (r *restoreJob) invalid(err error) error {
	for _, target := range []error{
		wal.ErrCorrupt, wal.ErrMissing, wal.ErrVersion, raftgroup.ErrCorrupt,
		checkpoint.ErrCorrupt, checkpoint.ErrNone, checkpoint.ErrVersion,
	} {
		if errors.Is(err, target) {
			return fmt.Errorf("%s: %w: %w", r.from.name, ErrBackup, err)
		}
	}
	return err
}

// isolate makes the node the only member of all groups.
func (r *restoreJob) isolate(w *wal.WAL) error {
	dir, log := path.Join(r.Dir, datadir.CatalogDir), w.Group(metasvc.CatalogGroup)
	state, err := metasvc.Replay(r.FS, dir, log)
	if err == nil {
		err = metasvc.Isolate(r.FS, dir, log, state, r.node.RaftID(), r.now(), r.changes(state)...)
	}
	for _, g := range r.from.manifest.Groups {
		if err == nil && g.Group != metasvc.CatalogGroup {
			err = r.isolateGroup(w.Group(g.Group), g)
		}
	}
	return r.invalid(err)
}

func (r *restoreJob) now() time.Time {
	if r.Now != nil {
		return r.Now()
	}
	return time.Now()
}

// changes returns what a restore changes in the catalog, besides the members.
func (r *restoreJob) changes(state *catalog.State) []catalog.Op {
	location := catalog.PutValue{Key: catalog.ObjectLocationKey}
	if len(r.objects) > 0 {
		location.Value = []byte(r.Objects.Location())
	}
	ops := []catalog.Op{
		location,
		catalog.SetFormerClusters(nil), // a restored cluster has its own objects
		cluster.ClearIntendedSize(),
		state.AddRestore(r.from.manifest.Begun.UnixMilli(), r.now().UnixMilli()),
	}
	if r.Adjust != nil {
		ops = append(ops, r.Adjust(state)...)
	}
	return ops
}

func (r *restoreJob) isolateGroup(log *wal.Group, g backupGroup) error {
	store, err := checkpoint.Open(r.FS, path.Join(r.Dir, datadir.GroupDir(g.Group), "checkpoints"))
	if err != nil {
		return err
	}

	meta, payload, err := store.Latest()
	if err != nil {
		return err
	}

	meta.Configuration = raftgroup.SoleConfiguration(r.node.RaftID())
	err = store.Write(meta, func(w io.Writer) error {
		_, err := io.Copy(w, payload)
		return err
	})
	if err = errors.Join(err, payload.Close()); err != nil {
		return err
	}

	last, _, _, err := raftgroup.End(log, meta)
	if err == nil && (g.Checkpoint != meta.Index || g.Last != last) {
		err = fmt.Errorf("%w: checkpoint %d and log to %d, not %d and %d",
			raftgroup.ErrCorrupt, meta.Index, last, g.Checkpoint, g.Last)
	}
	return err
}
