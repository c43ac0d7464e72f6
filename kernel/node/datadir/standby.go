package datadir

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// ErrRole means that a command is meant for a standby and was given a full node, or the reverse.
var ErrRole = errors.New("the data directory has the wrong role")

var errHasStandby = errors.New("the node has a standby, which may have the data: run `trivium promote --accept-loss` there; " +
	"or give up the corrupt data and the standby with `trivium recover --force-new-cluster --accept-loss`")

// MemberAdvice returns the error that says how a corrupt node with other members gets its data back.
func MemberAdvice(fsys vfs.FS, dir string) error {
	if cluster.HasOnlyStandby(fsys, dir) {
		return errHasStandby
	}
	return ErrMember
}

// IsStandby reports whether the node is a standby.
func (id *Identity) IsStandby() bool { return transport.IsStandby(id.Raft) }

// ReadIdentity reads node.json, also of a running node. Unlike LoadIdentity, it creates and checks nothing.
func ReadIdentity(fsys vfs.FS, dir string) (Identity, error) {
	file, err := readNodeFile(fsys, dir)
	return file.Identity, err
}

// MakeStandby gives a directory that belongs to no cluster the identity of a standby. It leaves the directory of a
// standby alone, also after its promotion. For any other the error matches ErrRole.
func MakeStandby(fsys vfs.FS, dir, node string) error {
	id, lock, err := Open(fsys, dir, node, true)
	if err != nil {
		return err
	}

	switch {
	case id.IsStandby() || id.PromotedFrom != "":
	case id.Cluster == "":
		id.Raft += transport.StandbySuffix
		err = WriteIdentity(fsys, dir, id)
	default:
		err = fmt.Errorf("%w: --standby needs an empty data directory, but %s belongs to a full node", ErrRole, dir)
	}
	return errors.Join(err, lock.Close())
}

// Promotion holds the options of Promote.
type Promotion struct {
	// Truncate shortens the logs to a state of which the directory has every segment. If it is nil, all entries are
	// kept, the segments are verified, and what is missing or corrupt is given up.
	Truncate func(*wal.WAL) error
	// HandedOver is set if the state that Truncate leaves has all that the cluster has committed, as after a planned switch.
	HandedOver bool
	// Drill is nil, unless the directory is a copy whose cluster goes on. It returns further changes of the catalog.
	Drill func(*catalog.State) []catalog.Op
}

// Promote makes a stopped standby the only member of a new cluster, as ForceNewCluster does with a full node. The caller
// holds the lock of dir. After an error or a crash it must call Promote again before the node starts.
func Promote(fsys vfs.FS, dir string, p Promotion, now time.Time) (NewCluster, error) {
	c := NewCluster{promotion: &p}
	err := c.force(fsys, dir, p.Truncate == nil, now)
	return c, err
}

// replicaNames returns the entries of dir that hold its replicas.
func replicaNames(fsys vfs.FS, dir string) (list []string, err error) {
	names, err := fsys.List(dir)
	for _, name := range names {
		if _, isGroup := ParseGroupDir(strings.TrimSuffix(name, dropSuffix)); isGroup || name == WALDir || name == CatalogDir {
			list = append(list, name)
		}
	}
	return list, err
}

// walkReplicas calls fn for each file and directory of the replicas in dir, with its path relative to dir. A directory
// follows its content.
func walkReplicas(fsys vfs.FS, dir string, fn func(name string, isDir bool) error) error {
	var visit func(parent string, names []string) error
	visit = func(parent string, names []string) error {
		for _, name := range names {
			name = path.Join(parent, name)
			content, notDir := fsys.List(path.Join(dir, name))
			if err := visit(name, content); err != nil {
				return err
			}
			if err := fn(name, notDir == nil); err != nil {
				return err
			}
		}
		return nil
	}

	names, err := replicaNames(fsys, dir)
	if err != nil {
		return err
	}
	return visit("", names)
}

// isImmutable reports whether a file is a finished segment, one of its links or its summary. These never change.
func isImmutable(name string) bool {
	if owner, isLink := segment.LinkOwner(name); isLink {
		name = owner
	}
	return path.Ext(name) == ".seg" || path.Ext(name) == ".runs"
}

// CopySize returns about how many bytes CopyReplicas needs on the same volume. The node may be running.
func CopySize(fsys vfs.FS, dir string) (total int64, err error) {
	err = walkReplicas(fsys, dir, func(name string, isDir bool) error {
		if !isDir && !isImmutable(name) {
			size, _ := fsys.Size(path.Join(dir, name)) // it may have been deleted
			total += size
		}
		return nil
	})
	return total, err
}

// CopyReplicas durably copies the replicas of a stopped node to a directory that has none. Segments become hard links
// where that is possible.
func CopyReplicas(fsys vfs.FS, from, to string) error {
	return transferReplicas(fsys, from, to, func(source, target string) error {
		if isImmutable(source) && vfs.Link(fsys, source, target) == nil {
			return nil
		}
		return copyFile(fsys, source, target)
	})
}

// MoveReplicas durably moves the files of stopped replicas to another directory. It can be repeated after a crash.
func MoveReplicas(fsys vfs.FS, from, to string) error {
	return transferReplicas(fsys, from, to, fsys.Rename)
}

func transferReplicas(fsys vfs.FS, from, to string, transfer func(source, target string) error) error {
	err := walkReplicas(fsys, from, func(name string, isDir bool) error {
		target := path.Join(to, name)
		if isDir {
			return errors.Join(fsys.MkdirAll(target), fsys.SyncDir(target))
		}
		if err := fsys.MkdirAll(path.Dir(target)); err != nil {
			return err
		}
		return transfer(path.Join(from, name), target)
	})
	if err != nil {
		return err
	}
	return fsys.SyncDir(to)
}

// RemoveReplicas durably deletes the stopped replicas in a directory.
func RemoveReplicas(fsys vfs.FS, dir string) error {
	if err := walkReplicas(fsys, dir, func(name string, _ bool) error { return fsys.Remove(path.Join(dir, name)) }); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// RemoveDir deletes a directory and its content, if it exists.
func RemoveDir(fsys vfs.FS, dir string) error { return removeAll(fsys, dir) }
