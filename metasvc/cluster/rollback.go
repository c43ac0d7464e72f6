package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// rollbackDetector records what each peer has acknowledged to this node. A peer whose disk
// was rolled back to an older state has lost acknowledged entries or votes and must not
// vote again. watermarkStore persists the records periodically.
type rollbackDetector struct {
	node *Manager
	mu   sync.Mutex
	of   map[watermarkKey]watermark

	epochs sync.Map // group to the epoch of its local replica
}

type watermarkKey struct {
	group uint32
	epoch uint32 // the logs of different epochs cannot be compared
	raft  string
}

// watermark holds the highest values seen from a peer in one group.
type watermark struct {
	term  uint64 // highest term that the peer has persisted
	in    uint64 // term in which the peer matched this node's log up to index
	index uint64
	floor uint64 // highest committed index that the peer is known to have had

	heard   time.Time // last acknowledgment
	current time.Time // last acknowledgment that advanced index or left nothing to send
}

func newRollbackDetector(n *Manager) *rollbackDetector {
	return &rollbackDetector{node: n, of: map[watermarkKey]watermark{}}
}

// setEpoch records the epoch of the local replica of a group.
func (d *rollbackDetector) setEpoch(group, epoch uint32) { d.epochs.Store(group, epoch) }

// epoch returns the epoch of the local replica of a group, or 0 if setEpoch was not called.
func (d *rollbackDetector) epoch(group uint32) uint32 {
	value, _ := d.epochs.Load(group)
	epoch, _ := value.(uint32)
	return epoch
}

// Acknowledged implements transport.AckObserver.
func (d *rollbackDetector) Acknowledged(group uint32, raftID string, term, index uint64, stored bool) {
	d.note(group, raftID, func(w *watermark) {
		if stored {
			w.term = max(w.term, term)
		}
		w.heard = time.Now()
		if term > w.in || (term == w.in && index > w.index) {
			w.in, w.index = term, index
			w.current = w.heard
		}
	})
}

// Voted implements transport.AckObserver.
func (d *rollbackDetector) Voted(group uint32, raftID string, term uint64) {
	d.note(group, raftID, func(w *watermark) { w.term = max(w.term, term) })
}

// noteLeader raises the floors of a peer in the groups that it leads to the index that it has applied. The entries that
// the peer has sent prove nothing about its disk, because a leader may send an entry before it has synced it.
func (d *rollbackDetector) noteLeader(info *Info) {
	for _, g := range info.Groups {
		if g.Leads && d.node.replicas.Load().group(g.Group) != nil {
			d.update(watermarkKey{g.Group, g.Epoch, info.Raft}, func(w *watermark) { w.floor = max(w.floor, g.Applied) })
		}
	}
}

func (d *rollbackDetector) note(group uint32, raftID string, fn func(*watermark)) {
	d.update(watermarkKey{group, d.epoch(group), raftID}, fn)
}

func (d *rollbackDetector) update(k watermarkKey, fn func(*watermark)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w := d.of[k]
	fn(&w)
	d.of[k] = w
}

// committed returns the index up to which the peer must still have the log. Only committed
// entries count, because uncommitted ones may have been overwritten.
func (w *watermark) committed(g *raftgroup.Group) uint64 {
	return max(w.floor, g.CommittedIn(w.in, w.index))
}

// check returns a refusal if a peer's logs are behind its watermarks. A replica that the peer
// has deleted with its leader's consent counts as having reached the index of that consent.
func (d *rollbackDetector) check(info *Info) *Refusal {
	for _, mine := range d.node.replicas.Load().Groups {
		if mine.Epoch < info.Epochs[mine.ID] {
			continue // the peer may have deleted its replica of that epoch
		}

		d.mu.Lock()
		w := d.of[watermarkKey{mine.ID, mine.Epoch, info.Raft}]
		d.mu.Unlock()

		var term, last uint64
		for _, g := range slices.Concat(info.Groups, info.Dropped) {
			if g.Group == mine.ID {
				term, last = g.Term, max(g.Last, g.Floor)
			}
		}
		if want := w.committed(mine.Raft); term < w.term || last < want {
			return &Refusal{
				Code: transport.CodeRolledBack,
				Reason: fmt.Sprintf("the data directory of node %s is older than the state that node %s last saw "+
					"(%s: term %d, last index %d; previously term %d, index %d): it was rolled back. %s",
					info.Raft, d.node.Self().Node, kernel.Location{Group: mine.ID}, term, last, w.term, want, d.advice()),
			}
		}
	}
	return nil
}

// advice says what to do about a peer that was rolled back.
func (d *rollbackDetector) advice() string {
	if d.node.isStandby() && len(d.node.others()) == 1 {
		return "Its standby has newer data, so run `trivium promote --accept-loss` there"
	}
	return "Remove the node and let it join with an empty directory"
}

// maxLag is how many entries a member may lack and still count as caught up. It allows for
// entries in flight under load.
const maxLag = 1000

// near reports whether a member is within maxLag of this leader's last index, in the
// current term.
func (w *watermark) near(term, last uint64) bool { return w.in == term && w.index+maxLag >= last }

// behind lists the lagging members of a group that this node leads. A member also lags if it has
// not answered, or has not stored a pending entry, for several seconds.
func (d *rollbackDetector) behind(group uint32, g *raftgroup.Group) (list []string) {
	term := g.Term()
	last := g.LastIndex()
	self := d.node.Self().Raft
	patience := max(statusTTL, d.node.Heartbeat())

	d.mu.Lock()
	defer d.mu.Unlock()

	for _, s := range g.Servers() {
		k := watermarkKey{group, d.epoch(group), s.ID}
		w, known := d.of[k]
		if known && w.index >= last {
			w.current = w.heard
			d.of[k] = w
		}
		if s.ID != self && (!w.near(term, last) || time.Since(w.current) > patience) {
			list = append(list, s.ID)
		}
	}
	return list
}

const (
	watermarkFileName = "watermarks.json"
	// watermarkInterval is how often peer watermarks are persisted. A rollback older than
	// this is detected even after all nodes have restarted.
	watermarkInterval = 30 * time.Second
)

// watermarkFile is the JSON layout of watermarks.json. Its values are lower bounds, so they
// never become invalid.
type watermarkFile struct {
	Cluster    string           `json:"cluster"`
	Watermarks []watermarkEntry `json:"watermarks"`
}

type watermarkEntry struct {
	Raft  string `json:"raft"`
	Group uint32 `json:"data_group"`
	Epoch uint32 `json:"epoch,omitempty"`
	Term  uint64 `json:"term"`
	Floor uint64 `json:"index"` // committed
}

// load reads the persisted watermarks. A file from another cluster is ignored.
func (d *rollbackDetector) load(fsys vfs.FS, dir, cluster string) error {
	if fsys == nil {
		return nil
	}

	var file watermarkFile
	if err := readFile(fsys, dir, watermarkFileName, &file); err != nil {
		return fmt.Errorf("cluster: %s: %w", watermarkFileName, err)
	}
	if file.Cluster != cluster {
		return nil
	}

	for _, e := range file.Watermarks {
		d.update(watermarkKey{e.Group, e.Epoch, e.Raft}, func(w *watermark) {
			w.term, w.floor = max(w.term, e.Term), max(w.floor, e.Floor)
		})
	}
	return nil
}

// advanceFloors raises each watermark's floor to the index committed by now.
func (d *rollbackDetector) advanceFloors(r *Replicas) {
	d.mu.Lock()
	keys := make(map[watermarkKey]watermark, len(d.of))
	for k, w := range d.of {
		keys[k] = w
	}
	d.mu.Unlock()
	for k, w := range keys {
		if replica := r.group(k.group); replica != nil && replica.Epoch == k.epoch {
			floor := w.committed(replica.Raft)
			d.update(k, func(w *watermark) { w.floor = max(w.floor, floor) })
		}
	}
}

// entries returns the watermarks of current members in sorted order and drops all others.
func (d *rollbackDetector) entries(member func(raftID string) bool) []watermarkEntry {
	d.mu.Lock()
	defer d.mu.Unlock()

	var out []watermarkEntry
	for k, w := range d.of {
		if !member(k.raft) || k.epoch < d.epoch(k.group) {
			delete(d.of, k)
			continue
		}
		out = append(out, watermarkEntry{Raft: k.raft, Group: k.group, Epoch: k.epoch, Term: w.term, Floor: w.floor})
	}

	slices.SortFunc(out, func(a, b watermarkEntry) int {
		return cmp.Or(cmp.Compare(a.Raft, b.Raft), cmp.Compare(a.Group, b.Group))
	})
	return out
}

// watermarkStore persists the peer watermarks.
type watermarkStore struct {
	node *Manager
	at   time.Time
	last []watermarkEntry
}

// write persists changed watermarks if the interval has passed or now is set.
func (s *watermarkStore) write(now bool) {
	n := s.node
	if n.cfg.FS == nil || (!now && time.Since(s.at) < watermarkInterval) {
		return
	}

	s.at = time.Now()
	members := map[string]bool{}
	for _, p := range n.everyone() {
		members[p.Raft] = true
	}

	entries := n.rollback.entries(func(raftID string) bool { return members[raftID] })
	if slices.Equal(entries, s.last) {
		return
	}

	s.last = entries
	if err := writeFile(n.cfg.FS, n.cfg.Dir, watermarkFileName, watermarkFile{n.Self().Cluster, entries}); err != nil {
		n.log.Warn().Err(err).Msg("failed to persist peer watermarks; a rolled-back peer may go undetected after a restart")
	}
}
