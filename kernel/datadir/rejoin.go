package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// rejoinName is the file of a node that joins its cluster again because of damage,
	// until it is in; then it lies beside what was set aside.
	RejoinName = "rejoin.json"
	// asidePrefix begins the names of directories with what was damaged.
	AsidePrefix = "damaged-"
	// maxRejoin bounds the file in bytes.
	maxRejoin = 64 << 10
	// maxFound bounds the text about the damage in it, in bytes.
	maxFound = 8 << 10
)

// ErrRejoined: a member of a cluster joins it again because of damage once only, until
// somebody has looked at what was set aside then.
var ErrRejoined = errors.New("the node has joined its cluster again because of damage before, and what was damaged then is still there")

// rejoin is how a member of a cluster comes back whose log or checkpoints are damaged: as
// another node under the same number, which begins empty. Nothing is touched before the
// others have let it in, and what it was has left. The file is written first, so that a
// node which stops in between asks under the same name again.
type Rejoin struct {
	Raft        string         `json:"raft"`        // that it joins with
	Incarnation string         `json:"incarnation"` // likewise
	Former      cluster.Former `json:"former"`      // what it was
	Aside       string         `json:"aside"`       // directory that gets what is damaged
	Found       string         `json:"found"`       // damage
}

// planRejoin writes down that the node is to join again.
func PlanRejoin(fsys vfs.FS, dir string, was Identity, found error, now time.Time) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if strings.HasPrefix(name, AsidePrefix) {
			return fmt.Errorf("%w: find out whether the disk is good, remove %s, and start again", ErrRejoined, path.Join(dir, name))
		}
	}
	text := found.Error()
	r := Rejoin{
		Incarnation: NewIncarnation(), Found: text[:min(len(text), maxFound)], Aside: fmt.Sprintf("%s%d", AsidePrefix, now.Unix()),
		Former: cluster.Former{Raft: was.RaftID(), Incarnation: was.Incarnation, Cluster: was.Cluster},
	}
	r.Raft = cluster.RaftName(was.Node, r.Incarnation)
	data, err := json.Marshal(r)
	if err == nil {
		err = vfs.ReplaceFile(fsys, path.Join(dir, RejoinName), append(data, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", RejoinName, err)
	}
	return nil
}

// readRejoin returns nil if there is no file.
func ReadRejoin(fsys vfs.FS, dir string) (*Rejoin, error) {
	f, err := fsys.Open(path.Join(dir, RejoinName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.NewSectionReader(f, 0, maxRejoin))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	r := &Rejoin{}
	if err := json.Unmarshal(data, r); err != nil {
		return nil, fmt.Errorf("%s: %w", RejoinName, err)
	}
	if !strings.HasPrefix(r.Aside, AsidePrefix) || strings.ContainsAny(r.Aside, `/\`) {
		return nil, fmt.Errorf("%s: %q is no place for what is damaged", RejoinName, r.Aside)
	}
	return r, nil
}

// former is the member that the node was; nil if r is.
func (r *Rejoin) Previous() *cluster.Former {
	if r == nil {
		return nil
	}
	return &r.Former
}

// settle makes the directory that of the new node, once that is let in. It may be
// repeated after a crash: the node file is replaced when all that it is not for has gone.
func (r *Rejoin) Complete(fsys vfs.FS, dir string, file Identity) error {
	aside := path.Join(dir, r.Aside)
	if err := fsys.MkdirAll(aside); err != nil {
		return fmt.Errorf("set the damaged data aside: %w", err)
	}
	if err := copyFile(fsys, path.Join(dir, NodeFileName), path.Join(aside, NodeFileName)); err != nil {
		return fmt.Errorf("set the damaged data aside: %w", err)
	}
	for _, sub := range []string{WALDir, CatalogDir, StoreDir} { // the log first: without it nothing starts
		if err := moveTree(fsys, path.Join(dir, sub), path.Join(aside, sub)); err != nil {
			return fmt.Errorf("set the damaged data aside: %w", err)
		}
	}
	if err := fsys.SyncDir(aside); err != nil {
		return err
	}
	if err := WriteIdentity(fsys, dir, file); err != nil {
		return err
	}
	return r.Archive(fsys, dir)
}

// shelve puts the file to what was damaged: the node has joined.
func (r *Rejoin) Archive(fsys vfs.FS, dir string) error {
	aside := path.Join(dir, r.Aside)
	if err := fsys.MkdirAll(aside); err != nil { // somebody has been quick to clean up
		return err
	}
	return errors.Join(fsys.Rename(path.Join(dir, RejoinName), path.Join(aside, RejoinName)), fsys.SyncDir(aside), fsys.SyncDir(dir))
}
