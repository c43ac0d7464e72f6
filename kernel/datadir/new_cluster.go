package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// ErrSingleNode means that the node is already the only member of its cluster.
var ErrSingleNode = errors.New("the node is already the only member of its cluster")

// NewCluster is the result of ForceNewCluster.
type NewCluster struct {
	Recovery        // corruption that was repaired, if data loss was accepted
	Node     string // the remaining node
	Cluster  string // new cluster ID
	Former   string // previous cluster ID
	Others   []string
	Catalog  uint64 // last index of the catalog log
	Messages uint64 // last index of the data log
	Lacks    []Finding
}

// ForceNewCluster makes a stopped node the only member of a new cluster, keeping its
// log. Data held only by other nodes is lost. With accept, corrupt data is first
// discarded as by Recover. It can be retried after an error or crash; the node does not
// serve clients in between. Errors match ErrSingleNode, ErrLocked or ErrIncomplete, or
// report corruption.
func ForceNewCluster(fsys vfs.FS, dir string, accept bool, now time.Time) (NewCluster, error) {
	var out NewCluster
	if _, err := fsys.List(dir); err != nil {
		return out, fmt.Errorf("data directory: %w", err)
	}
	lock, err := Lock(fsys, dir)
	if err != nil {
		return out, err
	}
	if accept {
		r := &recovery{fs: fsys, dir: dir, work: path.Join(dir, scratchDir), now: now}
		if err = r.dryRun(); err == nil && len(r.out.Findings) > 0 {
			err = r.repair()
		}
		out.Recovery = r.out
	}
	if err == nil {
		err = out.isolate(fsys, dir)
	}
	switch {
	case err == nil:
	case NeedsRecovery(err) && !accept:
		err = fmt.Errorf("%s: %w; add --accept-loss to --force-new-cluster to discard the corrupt data and list the losses", dir, err)
	default:
		err = fmt.Errorf("%s: %w", dir, err)
	}
	return out, errors.Join(err, lock.Close())
}

func (out *NewCluster) isolate(fsys vfs.FS, dir string) error {
	f, err := fsys.Open(path.Join(dir, NodeFileName))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s is missing", ErrIncomplete, NodeFileName)
	}
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		return err
	}
	file, err := LoadIdentity(fsys, dir, "", false)
	if err != nil {
		return err
	}
	if file.Cluster == "" {
		return fmt.Errorf("%w: the node never joined a cluster", ErrIncomplete)
	}
	w, err := wal.Open(fsys, path.Join(dir, WALDir), wal.Options{FileSize: LogUnit(fsys, dir), MustExist: true})
	if err != nil {
		return err
	}
	return errors.Join(out.rewrite(fsys, dir, file, w), w.Close())
}

// rewrite changes the identity first and then the Raft configurations. A node with the
// new cluster ID and the old members cannot become leader.
func (out *NewCluster) rewrite(fsys vfs.FS, dir string, file Identity, w *wal.WAL) error {
	in, err := placement.Inspect(fsys, path.Join(dir, StoreDir), path.Join(dir, StoreDir, "segments"))
	if err != nil {
		return err
	}
	data, err := newestCheckpoint(fsys, path.Join(dir, StoreDir, "checkpoints"))
	if err != nil {
		return err
	}
	meta, err := newestCheckpoint(fsys, path.Join(dir, CatalogDir))
	if err != nil {
		return err
	}
	if err := out.inspect(w, file, map[uint32]checkpoint.Meta{metasvc.CatalogGroup: meta, DataGroup: data}); err != nil {
		return err
	}
	out.Node, out.Former = file.Node, file.Cluster
	file.Cluster, file.Incarnation = "", ""
	file.Bootstrap()
	file.Used, out.Cluster = true, file.Cluster
	if err := WriteIdentity(fsys, dir, file); err != nil {
		return err
	}
	state, last, err := metasvc.Isolate(fsys, path.Join(dir, CatalogDir), w.Group(metasvc.CatalogGroup), file.RaftID())
	if err != nil {
		return err
	}
	out.Catalog = last
	out.recordBadSegments(dir, in.Segments, state)
	if out.Messages, _, _, err = raftgroup.End(w.Group(DataGroup), data); err != nil {
		return err
	}
	if _, err := raftgroup.Isolate(w.Group(DataGroup), data, file.RaftID()); err != nil {
		return err
	}
	return cluster.Forget(fsys, dir)
}

// inspect lists the other members and checks that both groups can start from local data.
func (out *NewCluster) inspect(w *wal.WAL, file Identity, newest map[uint32]checkpoint.Meta) error {
	for _, group := range []uint32{metasvc.CatalogGroup, DataGroup} {
		g := w.Group(group)
		last, _, _, err := raftgroup.End(g, newest[group])
		if err != nil {
			return err
		}
		if last == 0 {
			return fmt.Errorf("%w: no data for the %s", ErrIncomplete, groupNames[group])
		}
		names, err := raftgroup.Members(g, newest[group])
		if err != nil {
			return err
		}
		for _, name := range names {
			if name != file.RaftID() && !slices.Contains(out.Others, name) {
				out.Others = append(out.Others, name)
			}
		}
	}
	if len(out.Others) == 0 {
		return ErrSingleNode
	}
	return nil
}

// recordBadSegments lists missing or corrupt segments, which can no longer be fetched
// from a peer.
func (out *NewCluster) recordBadSegments(dir string, bad []placement.BadSegment, names *catalog.State) {
	r := &recovery{dir: dir, work: dir}
	for _, s := range bad {
		r.found(s.File, s.Err.Error(), lostIn(s, names))
	}
	out.Lacks = r.out.Findings
}

// newestCheckpoint returns the newest intact checkpoint of a stopped group.
func newestCheckpoint(fsys vfs.FS, dir string) (checkpoint.Meta, error) {
	store, err := checkpoint.Open(fsys, dir)
	if err != nil {
		return checkpoint.Meta{}, err
	}
	meta, payload, err := store.Latest()
	if errors.Is(err, checkpoint.ErrNone) {
		return checkpoint.Meta{}, nil
	}
	if err != nil {
		return meta, err
	}
	return meta, payload.Close()
}
