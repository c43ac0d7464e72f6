package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// RejoinName marks a rejoin in progress. Afterwards it moves to the directory of
	// corrupt data.
	RejoinName = "rejoin.json"
	// AsidePrefix starts the names of directories that hold corrupt data.
	AsidePrefix = "corrupt-"
	// RemovedPrefix starts the names of directories that hold the data of a removed node.
	RemovedPrefix = "removed-"
	// maxFound bounds the corruption description in bytes.
	maxFound = 8 << 10
)

// ErrRejoined prevents a second automatic rejoin until the operator has removed the data
// set aside by the first.
var ErrRejoined = errors.New("the node already rejoined once after corruption, and the corrupt data is still present")

// Rejoin is the plan by which a removed node, or a member with a corrupt log or checkpoint, returns as an
// empty node with the same node ID. No data is touched until the cluster has admitted
// the new identity and removed the old one. The plan is persisted first, so that a
// restart reuses the identity.
type Rejoin struct {
	Raft        string         `json:"raft"`        // new Raft ID
	Incarnation string         `json:"incarnation"` // new incarnation
	Former      cluster.Former `json:"former"`      // previous identity
	Aside       string         `json:"aside"`       // directory for the former data
	Found       string         `json:"found"`       // description of the cause
}

// PlanRejoin persists the decision to rejoin. found is the corruption, or the refusal of a removed node.
func PlanRejoin(fsys vfs.FS, dir string, was Identity, found error, now time.Time) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}

	prefix := AsidePrefix
	if cluster.Removed(found) {
		prefix = RemovedPrefix
	}
	for _, name := range names {
		if prefix == AsidePrefix && strings.HasPrefix(name, AsidePrefix) {
			return fmt.Errorf("%w: check the disk, remove %s and restart", ErrRejoined, path.Join(dir, name))
		}
	}

	text := found.Error()
	r := Rejoin{
		Incarnation: cluster.NewIncarnation(),
		Found:       text[:min(len(text), maxFound)],
		Aside: fmt.Sprintf("%s%d",
			prefix, now.Unix()),
		Former: cluster.Former{Raft: was.RaftID(), Incarnation: was.Incarnation, Cluster: was.Cluster},
	}
	r.Raft = cluster.RaftName(was.Node, r.Incarnation)
	if was.IsStandby() {
		r.Raft += transport.StandbySuffix
	}
	if err := statefile.Write(fsys, path.Join(dir, RejoinName), r); err != nil {
		return fmt.Errorf("write %s: %w", RejoinName, err)
	}
	return nil
}

// ReadRejoin returns the plan that PlanRejoin has persisted, or nil if no rejoin is in progress.
func ReadRejoin(fsys vfs.FS, dir string) (*Rejoin, error) {
	r := &Rejoin{}
	err := statefile.Read(fsys, path.Join(dir, RejoinName), r)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	if (!strings.HasPrefix(r.Aside, AsidePrefix) && !r.AfterRemoval()) || strings.ContainsAny(r.Aside, `/\`) {
		return nil, fmt.Errorf("%s: invalid directory %q for corrupt data", RejoinName, r.Aside)
	}
	return r, nil
}

// AfterRemoval reports whether the node rejoins because it was removed.
func (r *Rejoin) AfterRemoval() bool { return strings.HasPrefix(r.Aside, RemovedPrefix) }

// Previous returns the node's previous identity, or nil if r is nil.
func (r *Rejoin) Previous() *cluster.Former {
	if r == nil {
		return nil
	}
	return &r.Former
}

// Complete moves the old data aside and writes the new identity after admission. It can
// be repeated after a crash, because node.json is replaced last.
func (r *Rejoin) Complete(fsys vfs.FS, dir string, file Identity) error {
	aside := path.Join(dir, r.Aside)
	if err := fsys.MkdirAll(aside); err != nil {
		return fmt.Errorf("quarantine corrupt data: %w", err)
	}
	if err := copyFile(fsys, path.Join(dir, NodeFileName), path.Join(aside, NodeFileName)); err != nil {
		return fmt.Errorf("quarantine corrupt data: %w", err)
	}

	subs, err := subdirs(fsys, dir)
	if err != nil {
		return err
	}

	for _, sub := range subs { // the WAL first: the node cannot start without it
		if err := moveTree(fsys, path.Join(dir, sub), path.Join(aside, sub)); err != nil {
			return fmt.Errorf("quarantine corrupt data: %w", err)
		}
	}

	drops, err := groupsWithSuffix(fsys, dir, dropSuffix)
	for _, id := range drops { // they belong to the former identity
		err = errors.Join(err, fsys.Remove(path.Join(dir, GroupDir(id)+dropSuffix)))
	}
	if err = errors.Join(err, fsys.SyncDir(aside)); err != nil {
		return err
	}
	if err := WriteIdentity(fsys, dir, file); err != nil {
		return err
	}
	return r.Archive(fsys, dir)
}

// Archive moves the rejoin file next to the corrupt data, which ends the rejoin.
func (r *Rejoin) Archive(fsys vfs.FS, dir string) error {
	aside := path.Join(dir, r.Aside)
	if err := fsys.MkdirAll(aside); err != nil { // the operator may already have deleted it
		return err
	}
	return errors.Join(fsys.Rename(path.Join(dir, RejoinName), path.Join(aside, RejoinName)),
		fsys.SyncDir(aside), fsys.SyncDir(dir))
}
