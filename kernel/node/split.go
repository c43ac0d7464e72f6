package node

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/wal"
)

// splitPatience limits the wait for a local split. Normally the node's replica of the source group creates the replica
// of the new group. If the new group has a leader, the node waits this long at most, and then gets the data from that
// leader instead.
const splitPatience = time.Minute

// newGroups keeps a split from creating a replica that the node is opening or has opened. It is safe for concurrent
// use.
type newGroups struct {
	mu      sync.Mutex
	opened  map[uint32]bool      // since the process started
	awaited map[uint32]time.Time // when awaitsSplit first held a replica back

	creating sync.Mutex // held while a replica is created; acquired before mu
}

// markOpened forbids a split to create the replica of a group from now on. It waits for a creation in progress.
func (g *newGroups) markOpened(id uint32) {
	g.creating.Lock()
	defer g.creating.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened == nil {
		g.opened = make(map[uint32]bool)
	}
	g.opened[id] = true
	delete(g.awaited, id)
}

// createReplica implements store.Config.CreateReplica.
func (n *Node) createReplica(id uint32, write func(dir string, log *wal.Group) error) error {
	g := &n.newGroups
	g.creating.Lock()
	defer g.creating.Unlock()
	g.mu.Lock()
	opened := g.opened[id]
	g.mu.Unlock()
	if opened {
		return nil
	}
	return datadir.CreateGroup(n.fs, n.cfg.DataDir, n.WAL.Group(id), write)
}

// awaitsSplit implements cluster.Replicas.AwaitsSplit.
func (n *Node) awaitsSplit(d *catalog.DataGroup) bool {
	source, ok := n.Replica(d.Source)
	if !ok {
		return false
	}
	if last, _, pending := source.LastSplit(); last >= d.ID && !pending {
		return false
	}

	g := &n.newGroups
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.awaited == nil {
		g.awaited = make(map[uint32]time.Time)
	}
	if g.awaited[d.ID].IsZero() {
		g.awaited[d.ID] = time.Now()
	}
	leader, _ := n.Leader(d.ID)
	return !g.opened[d.ID] && (leader == "" || time.Since(g.awaited[d.ID]) < splitPatience)
}
