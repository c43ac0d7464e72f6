package raftsim

import (
	"cmp"
	"math/rand"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// SimNet simulates several replicas of a group without the Raft library, goroutines,
// sockets or timers. Time passes only in Advance and all randomness comes from one source,
// so a test can replay a history from a seed. The replicas persist their state in the
// write-ahead logs and checkpoint stores they are given.
//
// It provides only Raft's guarantees: a term has at most one leader, which has every
// committed entry; an entry is committed once a quorum has synced it; messages can be
// lost, delayed and reordered; and an uncommitted log tail may or may not survive. It also
// mirrors package raftgroup: Propose outcomes, Watch, the lease, Install, checkpoints
// for lagging followers, and a leader that sends entries before it has synced them. Membership is fixed.
//
// It is not safe for concurrent use.
type SimNet struct {
	rng   *rand.Rand
	ids   []string
	nodes []*SimNode // nil: not running
	now   time.Duration
	links [][]SimLink // from, to
	queue []simMessage
	count uint64 // messages sent; breaks ties in delivery order

	splitOff bool      // the group has no first entry; it starts from a checkpoint
	splits   []*SimNet // the groups that were split off

	// Seen, if set, is called once for each committed entry.
	Seen      func(*raft.Log)
	committed uint64
	leaders   map[uint64]int // by term, to detect a second leader
	// Broken describes a violated Raft invariant, if any.
	Broken string

	Elections, Truncations, Installs, Transfers int
	// Unsynced counts the nodes that were dropped while only their own sync kept an entry from being committed.
	Unsynced int
}

// SimLink is one direction between two nodes.
type SimLink struct {
	Cut   bool
	Loss  int           // percentage of messages lost
	Delay time.Duration // maximum delay
}

// Simulated timeouts. They are shorter than the real ones, so that a history has more
// events.
const (
	SimHeartbeat = 100 * time.Millisecond // time without leader contact before an election
	SimLease     = 80 * time.Millisecond
	simBeat      = 20 * time.Millisecond
	simQuantum   = 5 * time.Millisecond // timer resolution
	simSync      = 6 * time.Millisecond // longest usual duration of a leader's sync
	simSlowSyncs = 40                   // one in this many syncs takes much longer
	simBatch     = 16                   // entries per message
)

// NewSimNet returns a network of stopped nodes with the given IDs.
func NewSimNet(rng *rand.Rand, ids ...string) *SimNet {
	n := &SimNet{rng: rng, ids: ids, nodes: make([]*SimNode, len(ids)), leaders: make(map[uint64]int)}
	for range ids {
		n.links = append(n.links, make([]SimLink, len(ids)))
	}
	n.Heal()
	return n
}

// Split returns the network of a group that is split off at a log index. It has the links of n, and
// its time passes with that of n. A node that starts without a checkpoint waits for a leader's.
func (n *SimNet) Split(index uint64) *SimNet {
	s := &SimNet{
		rng:       n.rng,
		ids:       n.ids,
		nodes:     make([]*SimNode, len(n.ids)),
		now:       n.now,
		links:     n.links,
		splitOff:  true,
		committed: index,
		leaders:   make(map[uint64]int),
	}
	n.splits = append(n.splits, s)
	return s
}

// Now returns the simulated time.
func (n *SimNet) Now() time.Duration { return n.now }

// Link returns the modifiable link from one node to another.
func (n *SimNet) Link(from, to int) *SimLink { return &n.links[from][to] }

// Heal resets all links to no loss and a short delay.
func (n *SimNet) Heal() {
	for _, row := range n.links {
		for i := range row {
			row[i] = SimLink{Delay: 3 * time.Millisecond}
		}
	}
}

// Connected reports whether two nodes are connected in both directions.
func (n *SimNet) Connected(a, b int) bool {
	return a == b || (!n.links[a][b].Cut && !n.links[b][a].Cut)
}

// Drop stops a node as if its process were killed.
func (n *SimNet) Drop(i int) {
	if node := n.nodes[i]; node != nil && node.counted > node.commit {
		n.Unsynced++
	}
	n.nodes[i] = nil
}

// Advance advances the simulated time, delivering messages and firing timers.
func (n *SimNet) Advance(d time.Duration) {
	for end := n.now + d; n.now < end; {
		n.advanceTo(min(end, n.now+simQuantum))
	}
}

func (n *SimNet) advanceTo(now time.Duration) {
	n.now = now
	for len(n.queue) > 0 && n.queue[0].due <= n.now {
		m := n.queue[0]
		n.queue = n.queue[1:]
		n.deliver(m)
	}

	for _, node := range n.nodes {
		if node != nil && node.awake() {
			node.tick()
		}
	}

	for _, s := range n.splits {
		s.advanceTo(now)
	}
}

func (n *SimNet) send(m simMessage) {
	link := n.links[m.from][m.to]
	if link.Cut || n.rng.Intn(100) < link.Loss {
		return
	}
	m.due = n.now + time.Duration(n.rng.Int63n(int64(link.Delay)+1))
	n.enqueue(m)
}

func (n *SimNet) enqueue(m simMessage) {
	n.count++
	m.order = n.count
	at, _ := slices.BinarySearchFunc(n.queue, m, func(a, b simMessage) int {
		return cmp.Or(cmp.Compare(a.due, b.due), cmp.Compare(a.order, b.order))
	})
	n.queue = slices.Insert(n.queue, at, m)
}

func (n *SimNet) deliver(m simMessage) {
	node := n.nodes[m.to]
	switch {
	case node == nil || n.links[m.from][m.to].Cut:
	case !node.awake():
		m.due = node.asleep
		n.enqueue(m)
	default:
		node.receive(&m)
	}
}

// commit records the newly committed entries and passes them to Seen.
func (n *SimNet) commit(node *SimNode, to uint64) {
	for n.committed < to {
		var l raft.Log
		if !node.ok(node.cfg.Log.GetLog(n.committed+1, &l)) {
			return
		}
		n.committed++
		if n.Seen != nil {
			n.Seen(&l)
		}
	}
}

// lead records the leader of a term.
func (n *SimNet) lead(term uint64, node int) {
	if old, ok := n.leaders[term]; ok && old != node {
		n.Broken = "two leaders in a term"
	}
	n.leaders[term] = node
	n.Elections++
}

// configuration returns the group's encoded Raft configuration.
func (n *SimNet) configuration() []byte {
	var c raft.Configuration
	for _, id := range n.ids {
		c.Servers = append(c.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	return raft.EncodeConfiguration(c)
}

// Servers returns the members of the group.
func (n *SimNet) Servers() (list []raftgroup.Server) {
	for _, id := range n.ids {
		list = append(list, raftgroup.Server{ID: id, Address: id})
	}
	return list
}
