package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

const (
	groupDirPrefix = "group-"
	// dropSuffix follows a group's directory name in the file that marks a deletion in progress.
	dropSuffix = ".drop"
)

// GroupDir returns the subdirectory of a data group's replica.
func GroupDir(id uint32) string { return groupDirPrefix + strconv.FormatUint(uint64(id), 10) }

// ParseGroupDir is the inverse of GroupDir.
func ParseGroupDir(name string) (id uint32, ok bool) {
	n, err := strconv.ParseUint(strings.TrimPrefix(name, groupDirPrefix), 10, 32)
	return uint32(n), err == nil && n > 0 && name == GroupDir(uint32(n))
}

// groupsWithSuffix returns the sorted IDs of the groups that have an entry in dir named
// GroupDir plus suffix.
func groupsWithSuffix(fsys vfs.FS, dir, suffix string) (ids []uint32, err error) {
	names, err := fsys.List(dir)
	for _, name := range names {
		name, found := strings.CutSuffix(name, suffix)
		if id, ok := ParseGroupDir(name); ok && found {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids, err
}

// groupDirs returns the sorted IDs of the data groups that have a directory.
func groupDirs(fsys vfs.FS, dir string) ([]uint32, error) { return groupsWithSuffix(fsys, dir, "") }

// hasFiles reports whether a group has checkpoints or segments.
func hasFiles(fsys vfs.FS, dir string, id uint32) (bool, error) {
	for _, sub := range []string{"checkpoints", "segments"} {
		names, err := fsys.List(path.Join(dir, GroupDir(id), sub))
		if len(names) > 0 || (err != nil && !errors.Is(err, fs.ErrNotExist)) {
			return len(names) > 0, err
		}
	}
	return false, nil
}

// StoredGroups returns the sorted IDs of the data groups that have log entries or files.
func StoredGroups(fsys vfs.FS, dir string, w *wal.WAL) (ids []uint32, err error) {
	all, err := groupDirs(fsys, dir)
	if err != nil {
		return nil, err
	}

	all = append(all, w.Groups()...)
	slices.Sort(all)
	for _, id := range slices.Compact(all) {
		files, err := hasFiles(fsys, dir, id)
		if err != nil {
			return nil, err
		}
		if last, _ := w.Group(id).LastIndex(); id != metasvc.CatalogGroup && (files || last > 0) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// dropMark is the content of the file that marks a deletion in progress. It holds the arguments of raftgroup.Retire,
// and the epoch to which they belong.
type dropMark struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
	Epoch uint32 `json:"epoch"`
	// Unfinished marks a replica that CreateGroup is writing. It was never open, so nothing is retired.
	Unfinished bool `json:"unfinished,omitempty"`
}

func (m dropMark) retire(log *wal.Group) error {
	if m.Unfinished {
		return nil
	}
	if err := raftgroup.Retire(log, m.Term, m.Index); err != nil {
		return err
	}
	return raftgroup.SetEpoch(log, m.Epoch)
}

// DropGroup deletes the log and the files of a closed replica, and passes term and index to
// raftgroup.Retire. After a crash or an error, either nothing has changed or FinishDrop
// completes the deletion.
func DropGroup(fsys vfs.FS, dir string, log *wal.Group, epoch uint32, term, index uint64) error {
	if err := writeDropMark(fsys, dir, log.ID(), dropMark{Term: term, Index: index, Epoch: epoch}); err != nil {
		return fmt.Errorf("delete the replica of data group %d: %w", log.ID(), err)
	}
	return FinishDrop(fsys, dir, log)
}

func writeDropMark(fsys vfs.FS, dir string, id uint32, mark dropMark) error {
	return statefile.Write(fsys, path.Join(dir, GroupDir(id)+dropSuffix), mark)
}

// CreateGroup creates the replica of a group that is split off, by calling write with its directory. It
// does nothing if the node has or had a replica: one that has voted must not be replaced. The replica
// must not be open. After a crash or an error, either it is complete or FinishDrop removes it.
func CreateGroup(fsys vfs.FS, dir string, log *wal.Group, write func(dir string, log *wal.Group) error) error {
	if err := FinishDrop(fsys, dir, log); err != nil {
		return err
	}
	if term, index := raftgroup.Retired(log); term > 0 || index > 0 {
		return fsys.SyncDir(dir) // an earlier call may have failed to sync it
	}
	if err := writeDropMark(fsys, dir, log.ID(), dropMark{Unfinished: true}); err != nil {
		return err
	}

	groupDir := path.Join(dir, GroupDir(log.ID()))
	if err := write(groupDir, log); err != nil {
		return err
	}
	if err := fsys.Remove(groupDir + dropSuffix); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// FinishDrop completes an interrupted DropGroup, and removes what an interrupted CreateGroup has left.
func FinishDrop(fsys vfs.FS, dir string, log *wal.Group) error {
	name := path.Join(dir, GroupDir(log.ID())+dropSuffix)
	var mark dropMark
	err := statefile.Read(fsys, name, &mark)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, step := range []func() error{
		func() error { return eraseGroup(fsys, dir, log) },
		func() error { return mark.retire(log) },
		func() error { return fsys.Remove(name) },
		func() error { return fsys.SyncDir(dir) },
	} {
		if err == nil {
			err = step()
		}
	}
	if err != nil {
		return fmt.Errorf("delete the replica of data group %d: %w", log.ID(), err)
	}
	return nil
}

// StartEpoch makes a closed replica the only member of its group; see raftgroup.StartEpoch.
func StartEpoch(fsys vfs.FS, dir string, log *wal.Group, raftID string, epoch uint32) error {
	newest, err := newestCheckpoint(fsys, path.Join(dir, GroupDir(log.ID()), "checkpoints"))
	if err == nil {
		err = raftgroup.StartEpoch(log, newest, raftID, epoch)
	}
	if err != nil {
		return fmt.Errorf("recover data group %d: %w", log.ID(), err)
	}
	return nil
}

// AdoptEpoch raises the epoch of a replica that has no data yet. It leaves other replicas alone.
func AdoptEpoch(fsys vfs.FS, dir string, log *wal.Group, epoch uint32) error {
	if last, _ := log.LastIndex(); last > 0 || epoch <= raftgroup.Epoch(log) { // LastIndex never fails
		return nil
	}
	if files, err := hasFiles(fsys, dir, log.ID()); files || err != nil {
		return err
	}
	term, _ := raftgroup.Retired(log)
	if err := raftgroup.Retire(log, term, 0); err != nil { // the new epoch may not reach an index of the old one
		return err
	}
	return raftgroup.SetEpoch(log, epoch)
}

// finishDrops calls FinishDrop for all groups.
func finishDrops(fsys vfs.FS, dir string, w *wal.WAL) error {
	ids, err := groupsWithSuffix(fsys, dir, dropSuffix)
	for _, id := range ids {
		err = errors.Join(err, FinishDrop(fsys, dir, w.Group(id)))
	}
	return err
}

// eraseGroup deletes a group's files, log and stable store.
func eraseGroup(fsys vfs.FS, dir string, log *wal.Group) error {
	if err := removeAll(fsys, path.Join(dir, GroupDir(log.ID()))); err != nil {
		return err
	}
	if err := fsys.SyncDir(dir); err != nil {
		return err
	}
	return log.Drop()
}

// groupName describes a Raft group in reports.
func groupName(id uint32) string {
	if id == metasvc.CatalogGroup {
		return "catalog (topics, queues, bindings, users)"
	}
	return fmt.Sprintf("messages and sessions of data group %d", id)
}
