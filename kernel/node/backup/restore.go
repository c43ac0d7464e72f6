package backup

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// ErrNotEmpty means that the restore target already contains files.
var ErrNotEmpty = errors.New("the data directory is not empty")

// Restored is the result of Restore.
type Restored struct {
	Node, Cluster string // of the new cluster
	From          string // the node that was backed up
	Begun         time.Time
	Files         int
	Bytes         int64
	Corrupt       []string // segments that were corrupt or missing when the backup was made
}

// restoreJob holds the state of a running restore.
type restoreJob struct {
	fs       vfs.FS
	from, to string
	node     datadir.Identity
	manifest *backupManifest
	progress progress
}

// Restore creates the data directory of a new single-node cluster from a backup,
// verifying each file's checksum. dir must be new or empty, and is left empty after an
// error. Errors match ErrBackup, ErrNotEmpty, datadir.ErrFormat or datadir.ErrLocked, or
// are I/O errors. report, if not nil, is called with the bytes copied and their total.
func Restore(fsys vfs.FS, from, dir, nodeID string, report func(done, total int64)) (Restored, error) {
	var out Restored
	m, err := readManifest(fsys, from)
	if err != nil {
		return out, err
	}
	if err := checkEmpty(fsys, dir); err != nil {
		return out, err
	}
	if err := fsys.MkdirAll(dir); err != nil {
		return out, fmt.Errorf("data directory: %w", err)
	}
	lock, err := datadir.Lock(fsys, dir)
	if err != nil {
		return out, err
	}
	r := &restoreJob{fs: fsys, from: from, to: dir, manifest: m, node: datadir.Identity{Format: datadir.FormatVersion, Node: nodeID, Incarnation: cluster.NewIncarnation()}}
	r.node.Bootstrap()
	r.progress.report = report
	for _, f := range m.Files {
		r.progress.total += f.Size
	}
	if err := r.run(); err != nil {
		return out, errors.Join(err, lock.Close(), datadir.ClearDir(fsys, dir))
	}
	out = Restored{Node: nodeID, Cluster: r.node.Cluster, From: m.Node, Begun: m.Begun, Files: len(m.Files), Bytes: r.progress.total, Corrupt: m.Corrupt}
	return out, lock.Close()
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
	for _, f := range r.manifest.Files {
		dir := path.Join(r.to, path.Dir(f.Name))
		if !dirs[dir] {
			if err := r.fs.MkdirAll(dir); err != nil {
				return fmt.Errorf("data directory: %w", err)
			}
			dirs[dir] = true
		}
		if err := r.file(f); err != nil {
			return err
		}
	}
	for dir := range dirs {
		if err := r.fs.SyncDir(dir); err != nil {
			return fmt.Errorf("data directory: %w", err)
		}
	}
	w, err := wal.Open(r.fs, path.Join(r.to, datadir.WALDir), wal.Options{MustExist: true})
	if err != nil {
		return r.invalid(err)
	}
	if err := errors.Join(r.isolate(w), w.Close()); err != nil {
		return err
	}
	r.node.Used = true
	return datadir.WriteIdentity(r.fs, r.to, r.node)
}

// file copies a file and compares it with its checksum.
func (r *restoreJob) file(f backupFile) error {
	name := path.Join(r.from, f.Name)
	in, err := r.fs.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s is missing", ErrBackup, name)
	} else if err != nil {
		return err
	}
	out, err := r.fs.Create(path.Join(r.to, f.Name))
	if err != nil {
		return errors.Join(fmt.Errorf("data directory: %w", err), in.Close())
	}
	sum := sha256.New()
	size, err := copyFrom(io.NewSectionReader(in, 0, math.MaxInt64), out, sum, &r.progress, nil)
	if err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close(), in.Close()); err != nil {
		return fmt.Errorf("copy %s: %w", name, err)
	}
	if size != f.Size || hex.EncodeToString(sum.Sum(nil)) != f.Sum {
		return fmt.Errorf("%w: %s is corrupt: checksum mismatch", ErrBackup, name)
	}
	return nil
}

// invalid wraps corruption errors in ErrBackup.
func (r *restoreJob) invalid(err error) error {
	for _, target := range []error{wal.ErrCorrupt, wal.ErrMissing, wal.ErrVersion, raftgroup.ErrCorrupt, checkpoint.ErrCorrupt, checkpoint.ErrNone, checkpoint.ErrVersion} {
		if errors.Is(err, target) {
			return fmt.Errorf("%s: %w: %w", r.from, ErrBackup, err)
		}
	}
	return err
}

// isolate makes the node the only member of all groups.
func (r *restoreJob) isolate(w *wal.WAL) error {
	dir, log := path.Join(r.to, datadir.CatalogDir), w.Group(metasvc.CatalogGroup)
	state, err := metasvc.Replay(r.fs, dir, log)
	if err == nil {
		err = metasvc.Isolate(r.fs, dir, log, state, r.node.RaftID())
	}
	for _, g := range r.manifest.Groups {
		if err == nil && g.Group != metasvc.CatalogGroup {
			err = r.isolateGroup(w.Group(g.Group), g)
		}
	}
	return r.invalid(err)
}

func (r *restoreJob) isolateGroup(log *wal.Group, g backupGroup) error {
	store, err := checkpoint.Open(r.fs, path.Join(r.to, datadir.GroupDir(g.Group), "checkpoints"))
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
		err = fmt.Errorf("%w: checkpoint %d and log to %d, not %d and %d", raftgroup.ErrCorrupt, meta.Index, last, g.Checkpoint, g.Last)
	}
	return err
}
