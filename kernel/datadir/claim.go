package datadir

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wal"
)

// FormatVersion is the version of the data directory as a whole. Every file in
// it has a version of its own besides.
const FormatVersion = 4

var (
	// ErrLocked: another process uses the data directory.
	ErrLocked = errors.New("the data directory is in use by another process")
	// ErrFormat: the data directory belongs to another version.
	ErrFormat = errors.New("the data directory has another format version")
	// ErrIdentity: the data directory belongs to another node.
	ErrIdentity = errors.New("the data directory belongs to another node")
	// ErrIncomplete: something of the data directory is missing without which it
	// would be taken for an empty one.
	ErrIncomplete = errors.New("the data directory is incomplete")
	// ErrCluster: the cluster listener cannot be opened at that address.
	ErrCluster = errors.New("cluster listener")
)

// nodeFile says whose data directory it is. It is the first thing in it, and is
// written a second time once there is a write-ahead log: from then on a directory
// without one has lost it.
type Identity struct {
	Format int    `json:"format"`
	Node   string `json:"node"`
	// Raft is the node's name in its Raft groups, empty in the directory of a founder,
	// whose name is Node. That of a node that has joined is never used again.
	Raft string `json:"raft,omitempty"`
	// Incarnation tells this directory from all others, also from one of the same
	// Node that was there before; drawn once.
	Incarnation string `json:"incarnation,omitempty"`
	// Cluster is the id of the cluster: drawn once by the node that has founded it,
	// empty until a node that is to join one is let in.
	Cluster string `json:"cluster,omitempty"`
	// Secret makes up the SCRAM keys of users that there are not, drawn once:
	// after a restart they are to look the same.
	Secret []byte `json:"secret,omitempty"`
	Used   bool   `json:"used,omitempty"`
}

const (
	NodeFileName = "node.json"
	LockFileName = "lock"
	maxNodeFile  = 4096
)

// raftID is the node's name in its Raft groups.
func (n *Identity) RaftID() string { return cmp.Or(n.Raft, n.Node) }

// joined reports whether the node is not the one that has founded its cluster.
func (n *Identity) Joined() bool { return n.Raft != "" }

// claimDir makes and locks a data directory and returns whose it is. A new one is a
// founder's, or with join that of a node that is to be let in somewhere.
func Open(fsys vfs.FS, dir, want string, join bool) (n Identity, lock io.Closer, err error) {
	if err := fsys.MkdirAll(dir); err != nil {
		return n, nil, fmt.Errorf("data directory: %w", err)
	}
	lock, err = Lock(fsys, dir)
	if err != nil {
		return n, nil, err
	}
	n, err = LoadIdentity(fsys, dir, want, join)
	if err != nil {
		return n, nil, errors.Join(fmt.Errorf("%s: %w", dir, err), lock.Close())
	}
	return n, lock, nil
}

// identify reads the node file, or writes it in a directory that is empty.
func LoadIdentity(fsys vfs.FS, dir, want string, join bool) (n Identity, err error) {
	f, err := fsys.Open(path.Join(dir, NodeFileName))
	if errors.Is(err, fs.ErrNotExist) {
		if err := Unused(fsys, dir); err != nil {
			return n, err
		}
		if want == "" {
			want = newNodeID()
		}
		n = Identity{Format: FormatVersion, Node: want, Incarnation: NewIncarnation()}
		if join {
			n.Raft = n.Node + "-" + n.Incarnation[:8]
		} else {
			n.Bootstrap()
		}
		return n, WriteIdentity(fsys, dir, n)
	} else if err != nil {
		return n, err
	}
	data, err := io.ReadAll(io.NewSectionReader(f, 0, maxNodeFile))
	if err = errors.Join(err, f.Close()); err != nil {
		return n, err
	}
	if err := json.Unmarshal(data, &n); err != nil {
		return n, fmt.Errorf("%s: %w", NodeFileName, err)
	}
	switch {
	case n.Format != FormatVersion:
		return n, fmt.Errorf("%w: %d, this program needs %d", ErrFormat, n.Format, FormatVersion)
	case n.Node == "":
		return n, fmt.Errorf("%s: it names no node", NodeFileName)
	case want != "" && want != n.Node:
		return n, fmt.Errorf("%w: %s, not %s", ErrIdentity, n.Node, want)
	}
	return n, nil
}

// found makes the node the founder of a cluster.
func (n *Identity) Bootstrap() {
	n.Raft = ""
	if n.Incarnation == "" {
		n.Incarnation = NewIncarnation()
	}
	if n.Cluster == "" {
		n.Cluster = newClusterID()
	}
	if len(n.Secret) == 0 {
		n.Secret = newSecret()
	}
}

// dirs of a data directory, in the order in which they are made.
const (
	WALDir     = "wal"
	KVDir      = "kv"
	CatalogDir = "catalog"
	StoreDir   = "placement-1"
)

// unused returns an error if something of a node is in a directory that does not
// say whose it is.
func Unused(fsys vfs.FS, dir string) error {
	for _, sub := range []string{WALDir, CatalogDir, StoreDir, KVDir} {
		if _, err := fsys.List(path.Join(dir, sub)); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(fmt.Errorf("%w: %s is missing, but %s is there", ErrIncomplete, NodeFileName, sub), err)
		}
	}
	return nil
}

// openLog opens the write-ahead log of a claimed directory. Only a directory that
// has never been used gets a new one.
func OpenLog(fsys vfs.FS, dir string, n Identity, opts wal.Options) (*wal.WAL, error) {
	opts.MustExist = n.Used
	for _, sub := range []string{CatalogDir, path.Join(StoreDir, "checkpoints"), path.Join(StoreDir, "segments")} {
		names, err := fsys.List(path.Join(dir, sub))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("data directory: %w", err)
		}
		opts.MustExist = opts.MustExist || len(names) > 0
	}
	log, err := wal.Open(fsys, path.Join(dir, WALDir), opts)
	if errors.Is(err, wal.ErrMissing) {
		return nil, fmt.Errorf("%s: %w: what was confirmed is in the write-ahead log: %w", dir, ErrIncomplete, err)
	}
	if err != nil || n.Used {
		return log, err
	}
	n.Used = true
	if err := WriteIdentity(fsys, dir, n); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", dir, err), log.Close())
	}
	return log, nil
}

func WriteIdentity(fsys vfs.FS, dir string, n Identity) error {
	data, err := json.Marshal(n)
	if err != nil {
		return err
	}
	if err := vfs.ReplaceFile(fsys, path.Join(dir, NodeFileName), append(data, '\n')); err != nil {
		return fmt.Errorf("write %s: %w", NodeFileName, err)
	}
	return nil
}

func newNodeID() string {
	var b [6]byte
	_, _ = rand.Read(b[:]) // never fails
	return "node-" + hex.EncodeToString(b[:])
}

func NewIncarnation() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}

func newSecret() []byte {
	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // never fails
	return secret
}

// newClusterID draws a UUID, written as Kafka's clients know it: 22 characters
// of base64url.
func newClusterID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(id[:])
}

// DataGroup is the Raft group ID of the durable data group.
const DataGroup = 1

// Lock takes the exclusive lock on an existing data directory. The error matches
// ErrLocked if another process holds it.
func Lock(fsys vfs.FS, dir string) (io.Closer, error) {
	l, err := fsys.Lock(path.Join(dir, LockFileName))
	if errors.Is(err, vfs.ErrLocked) {
		return nil, fmt.Errorf("%s: %w", dir, ErrLocked)
	} else if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	return l, nil
}
