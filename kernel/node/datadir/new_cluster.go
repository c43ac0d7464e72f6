package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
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
	Catalog  uint64            // last index of the catalog log
	Messages map[uint32]uint64 // last index of each data group's log
	Lacks    []Finding         // segments and data groups that only other nodes had

	preview   bool       // nothing is changed
	promotion *Promotion // nil unless the node is a standby
}

// ForceNewCluster makes a stopped node the only member of a new cluster, keeping its
// log. Data held only by other nodes is lost. With accept, corrupt data is first
// discarded as by Recover, and data groups without a replica on this node restart empty.
// Without accept, a missing segment or replica is an error, and the result lists it.
// It can be retried after an error or crash; the node does not
// serve clients in between. Errors match ErrSingleNode, ErrRole, ErrLocked or ErrIncomplete, or
// report corruption.
func ForceNewCluster(fsys vfs.FS, dir string, accept bool, now time.Time) (NewCluster, error) {
	var c NewCluster
	err := c.lockAndForce(fsys, dir, accept, now)
	return c, err
}

// PreviewNewCluster returns what ForceNewCluster would keep and give up, and leaves the node in its cluster.
func PreviewNewCluster(fsys vfs.FS, dir string) (NewCluster, error) {
	c := NewCluster{preview: true}
	err := c.lockAndForce(fsys, dir, false, time.Time{})
	return c, err
}

func (c *NewCluster) lockAndForce(fsys vfs.FS, dir string, accept bool, now time.Time) error {
	if _, err := fsys.List(dir); err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if id, _ := ReadIdentity(fsys, dir); id.IsStandby() { // force reports an unreadable identity
		return fmt.Errorf("%w: %s belongs to a standby; use `trivium promote`", ErrRole, dir)
	}
	lock, err := Lock(fsys, dir)
	if err != nil {
		return err
	}

	err = c.force(fsys, dir, accept, now)
	switch {
	case err == nil:
	case NeedsRecovery(err) && !accept:
		err = fmt.Errorf("%s: %w; add --accept-loss to --force-new-cluster to discard the corrupt or missing data and list the losses",
			dir, err)
	default:
		err = fmt.Errorf("%s: %w", dir, err)
	}
	return errors.Join(err, lock.Close())
}

// force does the work of ForceNewCluster in a locked directory.
func (c *NewCluster) force(fsys vfs.FS, dir string, accept bool, now time.Time) (err error) {
	if accept {
		r := &recovery{fs: fsys, dir: dir, work: path.Join(dir, scratchDir), now: now}
		if err = r.dryRun(); err == nil && len(r.out.Findings) > 0 {
			err = r.repair()
		}
		c.Recovery = r.out
	}
	if err != nil {
		return err
	}
	return c.isolate(fsys, dir, accept, now)
}

// atCut reports whether a standby is promoted with a state of which it has every segment.
func (c *NewCluster) atCut() bool { return c.promotion != nil && c.promotion.Truncate != nil }

// succeed gives the node the identity of the new cluster's first member.
func (c *NewCluster) succeed(file *Identity, state *catalog.State) {
	if file.IsStandby() {
		file.PromotedFrom = file.Cluster
		file.Drill = c.promotion != nil && c.promotion.Drill != nil
	}

	record, listed := state.Node(file.Node)
	removed := state.Removed(file.RaftID()) || (listed && record.Leaving)
	if !file.Drill && !removed {
		file.Replaces = append(file.Replaces, cluster.Former{Raft: file.RaftID(), Incarnation: file.Incarnation, Cluster: file.Cluster})
	}

	file.FormerClusters = append(file.FormerClusters, file.Cluster)
	file.Cluster, file.Incarnation = "", ""
	file.Bootstrap()
	file.Used, c.Cluster = true, file.Cluster
}

func (c *NewCluster) isolate(fsys vfs.FS, dir string, accept bool, now time.Time) error {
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
	return errors.Join(c.rewrite(fsys, dir, file, w, accept, now), w.Close())
}

// rewrite changes the identity first and then the Raft configurations, the catalog's last. A
// node with the new cluster ID and the old members cannot become leader.
func (c *NewCluster) rewrite(fsys vfs.FS, dir string, file Identity, w *wal.WAL, accept bool, now time.Time) error {
	if err := finishDrops(fsys, dir, w); err != nil {
		return err
	}

	if c.atCut() {
		if err := c.promotion.Truncate(w); err != nil {
			return err
		}
	}

	c.Node, c.Former = file.Node, file.Cluster
	catalogDir, catalogLog := path.Join(dir, CatalogDir), w.Group(metasvc.CatalogGroup)
	state, err := metasvc.Replay(fsys, catalogDir, catalogLog)
	if err != nil {
		return err
	}
	if _, c.Catalog, err = c.inspect(fsys, catalogDir, catalogLog, file); err != nil {
		return err
	}
	if c.Catalog == 0 {
		return fmt.Errorf("%w: no data for the %s", ErrIncomplete, groupName(metasvc.CatalogGroup))
	}

	kept, err := c.inspectGroups(fsys, dir, file, w, state, accept)
	if err != nil || c.preview {
		return err
	}

	c.succeed(&file, state)
	if err := WriteIdentity(fsys, dir, file); err != nil {
		return err
	}

	stored, err := groupDirs(fsys, dir)
	if err != nil {
		return err
	}

	for _, id := range append(stored, w.Groups()...) {
		if _, ok := kept[id]; !ok && id != metasvc.CatalogGroup {
			err = errors.Join(err, eraseGroup(fsys, dir, w.Group(id)))
		}
	}

	for _, id := range slices.Sorted(maps.Keys(kept)) {
		if err == nil {
			err = raftgroup.SetFormerIndex(w.Group(id), c.Messages[id])
		}
		if err == nil {
			_, err = raftgroup.Isolate(w.Group(id), kept[id], file.RaftID())
		}
		if _, known := state.DataGroup(id); err == nil && known {
			err = raftgroup.SetEpoch(w.Group(id), 0) // the next start takes the catalog's
		}
	}

	more := []catalog.Op{recordFormerClusters(state, file)}
	if c.promotion != nil && c.promotion.Drill != nil {
		more = append(more, c.promotion.Drill(state)...)
	}
	if c.atCut() && c.promotion.HandedOver {
		more = append(more, recordHandover(state, c.Former, c.Cluster))
	}
	if c.promotion != nil && c.promotion.Drill == nil {
		more = append(more, recordFormerSize(state)...)
	}
	if err == nil {
		err = metasvc.Isolate(fsys, catalogDir, catalogLog, state, file.RaftID(), now, more...)
	}

	if err != nil {
		return err
	}
	return cluster.Forget(fsys, dir)
}

// recordFormerClusters returns the op that adds the node's former cluster IDs to those in the catalog, where the nodes
// that join later find them.
func recordFormerClusters(state *catalog.State, file Identity) catalog.Op {
	ids := state.FormerClusters()
	for _, id := range file.FormerClusters {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return catalog.SetFormerClusters(ids)
}

// inspectGroups returns the newest checkpoint of each ready data group that this node has, and
// records what it lacks. That includes the groups of splits that its catalog has not finished.
func (c *NewCluster) inspectGroups(
	fsys vfs.FS,
	dir string,
	file Identity,
	w *wal.WAL,
	state *catalog.State,
	accept bool,
) (map[uint32]checkpoint.Meta, error) {
	var ready, missing []uint32
	state.DataGroups(func(g *catalog.DataGroup) {
		if g.Ready {
			ready = append(ready, g.ID)
		}
	})
	stored, err := StoredGroups(fsys, dir, w)
	if err != nil {
		return nil, err
	}

	ready = append(ready, slices.DeleteFunc(stored, func(id uint32) bool {
		return state.SplitDone(id) || !raftgroup.SplitOff(w.Group(id))
	})...)
	c.Messages = map[uint32]uint64{}
	kept, lacks := map[uint32]checkpoint.Meta{}, &recovery{dir: dir, work: dir}
	for _, id := range ready {
		home := path.Join(dir, GroupDir(id))
		in := new(store.Inspection)
		if !c.atCut() { // Inspect reads every segment
			in, err = store.Inspect(fsys, id, home, path.Join(home, "segments"))
		}
		if err != nil {
			return nil, err
		}

		newest, last, err := c.inspect(fsys, path.Join(home, "checkpoints"), w.Group(id), file)
		switch {
		case err != nil:
			return nil, err
		case last == 0:
			missing = append(missing, id)
			lacks.found(home, "this node has no replica of the group", groupName(id)+": everything")
		default:
			kept[id], c.Messages[id] = newest, last
		}

		for _, s := range in.Segments { // they can no longer be fetched from a peer
			lacks.found(s.File, s.Err.Error(), lostIn(s, state))
		}
	}

	c.Lacks = lacks.out.Findings
	switch {
	case len(c.Others) == 0 && c.promotion == nil: // a repeated promotion does every step again
		return nil, ErrSingleNode
	case len(missing) > 0 && !accept:
		return nil, fmt.Errorf("%w: this node has no replica of the data groups %v, whose queues and topics would restart empty",
			ErrIncomplete, missing)
	case len(c.Lacks) > 0 && !accept:
		return nil, fmt.Errorf("%w: segment files are missing or corrupt on this node (%d)", ErrIncomplete, len(c.Lacks))
	}
	return kept, nil
}

// recordFormerSize returns the ops that make the size of the replaced cluster the intended size, so that a promoted
// node reports its missing replicas. A repeated promotion finds no members, and keeps the recorded size.
func recordFormerSize(state *catalog.State) []catalog.Op {
	members := 0
	state.Nodes(func(n *catalog.Node) {
		if !n.Leaving {
			members++
		}
	})

	if members < 2 {
		return nil
	}
	return []catalog.Op{cluster.SetIntendedSize(members)}
}

// inspect adds the other members of a group to Others, and returns its newest checkpoint and
// its last index.
func (c *NewCluster) inspect(
	fsys vfs.FS,
	checkpoints string,
	log *wal.Group,
	file Identity,
) (newest checkpoint.Meta, last uint64, err error) {
	if newest, err = newestCheckpoint(fsys, checkpoints); err != nil {
		return newest, 0, err
	}
	if last, _, _, err = raftgroup.End(log, newest); err != nil {
		return newest, 0, err
	}
	names, err := raftgroup.Members(log, newest)
	for _, name := range names {
		if name != file.RaftID() && !slices.Contains(c.Others, name) {
			c.Others = append(c.Others, name)
		}
	}
	return newest, last, err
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
