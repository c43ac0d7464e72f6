package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/storage/raftgroup"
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
		if len(names) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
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

// dropMark holds the arguments of raftgroup.Retire.
type dropMark struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// DropShareGroup deletes the log and the files of a closed replica, and passes term and index to
// raftgroup.Retire. After a crash or an error, either nothing has changed or FinishDrop
// completes the deletion.
func DropGroup(fsys vfs.FS, dir string, log *wal.Group, term, index uint64) error {
	data, err := json.Marshal(dropMark{term, index})
	if err == nil {
		err = vfs.ReplaceFile(fsys, path.Join(dir, GroupDir(log.ID())+dropSuffix), data)
	}
	if err != nil {
		return fmt.Errorf("delete the replica of data group %d: %w", log.ID(), err)
	}
	return FinishDrop(fsys, dir, log)
}

// FinishDrop completes an interrupted DropShareGroup, if there is one.
func FinishDrop(fsys vfs.FS, dir string, log *wal.Group) error {
	name := path.Join(dir, GroupDir(log.ID())+dropSuffix)
	f, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var mark dropMark
	err = errors.Join(json.NewDecoder(io.NewSectionReader(f, 0, maxNodeFile)).Decode(&mark), f.Close())
	for _, step := range []func() error{
		func() error { return eraseGroup(fsys, dir, log) },
		func() error { return raftgroup.Retire(log, mark.Term, mark.Index) },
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
