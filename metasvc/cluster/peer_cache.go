package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	peerCacheName = "peers.json"
)

// peer is another member, as persisted across restarts.
type peer struct {
	Node        string `json:"node"`
	Raft        string `json:"raft"`
	Incarnation string `json:"incarnation,omitempty"`
	Address     string `json:"address"`
}

// peerCache persists the addresses of the other members, because a starting node has no
// catalog yet. It is only a hint: the catalog decides membership. Before the node has joined,
// it records the first member that the node has met, which forbids a bootstrap.
type peerCache struct {
	fs  vfs.FS
	dir string

	mu      sync.Mutex
	cluster string
	peers   []peer // sorted by node ID
}

// peerCacheFile is the JSON layout of peers.json.
type peerCacheFile struct {
	Cluster string `json:"cluster"`
	Peers   []peer `json:"peers"`
}

// openPeerCache loads the cache. A malformed file, or one from another cluster, is
// ignored: the seeds and the Raft configurations also provide addresses. A node that belongs to
// no cluster keeps any peers, because it may have stopped in the middle of a join.
func openPeerCache(fsys vfs.FS, dir, cluster string) (*peerCache, error) {
	c := &peerCache{fs: fsys, dir: dir, cluster: cluster}
	if fsys == nil {
		return c, nil
	}
	file, err := readPeerCache(fsys, dir)
	if err != nil {
		return nil, fmt.Errorf("cluster: %s: %w", peerCacheName, err)
	}
	if file.Cluster == cluster || cluster == "" {
		c.peers = file.Peers
	}
	return c, nil
}

// readPeerCache reads peers.json. A missing or corrupt file yields an empty result.
func readPeerCache(fsys vfs.FS, dir string) (file peerCacheFile, err error) {
	err = readFile(fsys, dir, peerCacheName, &file)
	return file, err
}

// Others returns the IDs of the other cluster members recorded in the data directory of a
// stopped node.
func Others(fsys vfs.FS, dir string) (names []string) {
	file, err := readPeerCache(fsys, dir)
	if err != nil {
		return nil
	}
	for _, p := range file.Peers {
		names = append(names, p.Node)
	}
	return names
}

// HasOnlyStandby reports whether the only other member that the data directory of a stopped node records is a standby.
func HasOnlyStandby(fsys vfs.FS, dir string) bool {
	file, err := readPeerCache(fsys, dir)
	return err == nil && len(file.Peers) == 1 && file.Peers[0].isStandby()
}

// countFullNodes returns the number of peers other than a standby.
func (c *peerCache) countFullNodes() int { return len(slices.DeleteFunc(c.list(), peer.isStandby)) }

func (c *peerCache) list() []peer {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.peers)
}

func (c *peerCache) address(raftID string) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.peers {
		if p.Raft == raftID && p.Address != "" {
			return p.Address, true
		}
	}
	return "", false
}

// set replaces the peer list and persists it if it changed.
func (c *peerCache) set(cluster string, peers []peer) error {
	slices.SortFunc(peers, func(x, y peer) int { return strings.Compare(x.Node, y.Node) })
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.cluster == cluster && slices.Equal(c.peers, peers) {
		return nil
	}
	c.cluster, c.peers = cluster, peers
	if c.fs == nil {
		return nil
	}
	if err := c.write(); err != nil {
		return fmt.Errorf("cluster: write %s: %w", peerCacheName, err)
	}
	return nil
}

// meet records a member of an existing cluster, unless one is known.
func (c *peerCache) meet(p peer) error {
	if c.hasMet() {
		return nil
	}
	return c.set("", []peer{p})
}

// hasMet reports whether any member is known.
func (c *peerCache) hasMet() bool { return len(c.list()) > 0 }

func (c *peerCache) write() error {
	return writeFile(c.fs, c.dir, peerCacheName, peerCacheFile{c.cluster, c.peers})
}

// writeFile atomically replaces a state file.
func writeFile(fsys vfs.FS, dir, base string, v any) error {
	return statefile.Write(fsys, path.Join(dir, base), v)
}

// readFile decodes a state file into v. A missing or corrupt file leaves v unchanged, because the node
// learns its content again from the cluster.
func readFile(fsys vfs.FS, dir, base string, v any) error {
	err := statefile.Read(fsys, path.Join(dir, base), v)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, statefile.ErrCorrupt) {
		return nil
	}
	return err
}

// Forget deletes the peer cache and the peer watermarks from the data directory of a
// stopped node.
func Forget(fsys vfs.FS, dir string) error {
	for _, name := range []string{peerCacheName, watermarkFileName} {
		if err := fsys.Remove(path.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cluster: %s: %w", name, err)
		}
	}
	return fsys.SyncDir(dir)
}
