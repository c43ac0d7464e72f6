package snapshot

import (
	"fmt"
	"io"
	"path"
	"slices"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wal"
)

// Split is what a flush needs to create the new group of a split.
type Split struct {
	Group   uint32
	Epoch   uint32
	Members []raftgroup.Server
	Keys    []kvstate.Selector
	Omitted []uint64 // segments
	// Partitions are those that the new group gets. The state machine sets them.
	Partitions []uint64
}

// CreateFunc creates this node's replica of a group that is split off. It calls write with an empty
// directory and log, unless the node has or had a replica of the group. After an error or a crash, the
// replica is either complete or absent.
type CreateFunc func(group uint32, write func(dir string, log *wal.Group) error) error

// SetSplit makes a flush create the new group of a split. It must precede Reached, and the caller holds
// the Machine's lock.
func (j *Job) SetSplit(s *Split) {
	j.split = s
	j.writer.splitAt.Store(j.index)
}

// Splitting reports whether an applied split still lacks its checkpoint.
func (w *Writer) Splitting() bool { return w.splitAt.Load() != 0 }

// splitAwaitsSegments reports whether a split must wait for segments that are being fetched.
//
// The new group gets its segments only from the replicas that carry out the split. A replica that installs a later
// checkpoint skips the split, and all replicas but one may do so. Therefore no replica writes the checkpoint of a split
// while it may still fetch a segment, and the first to write it gives the new group every segment that is not lost. A
// replica that writes it later may have evicted some segments, which the new group then fetches.
func (w *Writer) splitAwaitsSegments() bool {
	lacksFile := w.Fetcher.Recoverable()
	if lacksFile {
		w.Fetcher.Prioritize()
	}
	return lacksFile && !w.OnlyCopy()
}

// writeSplit creates the new group's replica and then removes the keys that it takes. The group's own
// checkpoint follows, so the split is replayed after a crash unless both are done.
func (w *Writer) writeSplit(j *Job, meta checkpoint.Meta) error {
	s := j.split
	if members := w.membersOf(j); members != nil {
		first := checkpoint.Meta{Index: j.index, Term: meta.Term, Configuration: members, ConfigurationIndex: j.index}
		err := w.Create(s.Group, func(dir string, log *wal.Group) error {
			if err := w.writeReplica(j, dir, first); err != nil {
				return err
			}
			return raftgroup.BeginSplit(log, meta.Term, s.Epoch)
		})
		if err != nil {
			return fmt.Errorf("create data group %d: %w", s.Group, err)
		}
	}

	return w.Keys.Remove(s.Keys, j.index)
}

// membersOf returns the encoded configuration of the new group, or nil if this node is not in it.
func (w *Writer) membersOf(j *Job) []byte {
	switch members := j.split.Members; {
	case j.index <= w.FormerIndex: // only this node is left
		return raftgroup.SoleConfiguration(w.NodeID)
	case slices.ContainsFunc(members, func(m raftgroup.Server) bool { return m.ID == w.NodeID }):
		return raftgroup.EncodeServers(members)
	}
	return nil
}

// writeReplica writes the new group's first checkpoint and its files. The checkpoint has the tables and
// windows of both groups; each drops those of the other when it loads them.
func (w *Writer) writeReplica(j *Job, dir string, meta checkpoint.Meta) error {
	s := j.split
	manifest, err := j.plan.Manifest()
	if err != nil {
		return err
	}

	manifest = w.Machine.Log().Without(manifest, s.Omitted, s.Partitions)
	if err := w.Machine.Log().LinkSegments(path.Join(dir, SegmentDir), manifest); err != nil {
		return err
	}

	chain, err := w.Keys.Export(s.Keys, dir, j.index)
	if err != nil {
		return err
	}

	store, err := checkpoint.Open(w.FS, path.Join(dir, CheckpointDir))
	if err != nil {
		return err
	}
	return store.Write(meta, func(out io.Writer) error { return j.write(out, manifest, chain) })
}

// splitWaste sets when a segment that both groups of a split share is rewritten: once more than 1/splitWaste of it is
// dead.
const splitWaste = 32

// chooseSplitMerge chooses adjacent segments to rewrite among those from before the split at splitIndex. It accepts far
// less gain than ChooseMerge. Both groups of the split hard-link those segments, so a file is freed only when both have
// rewritten it, even if one of them needs most of it.
func chooseSplitMerge(list []log.SegmentStat, excluded map[uint64]bool, splitIndex uint64, unit, room int64) (ids []uint64) {
	var written int64
	for _, st := range list {
		if st.Runs == 0 && !st.Missing {
			continue
		}

		local := !st.Missing && !st.Remote && !st.Evicted && !excluded[st.ID]
		wasteful := st.ID <= splitIndex && st.RawSize-st.LiveBytes > max(st.RawSize/splitWaste, unit/256)
		cost := mergeCost(&st, st.LiveBytes, unit)
		if local && wasteful && written+cost <= min(2*unit, room) && len(ids) < MaxMerge {
			ids = append(ids, st.ID)
			written += cost
		} else if len(ids) > 0 {
			break
		}
	}
	return ids
}
