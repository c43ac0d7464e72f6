package cluster

import (
	"cmp"
	"fmt"
	"math"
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
	led   uint64 // term in which the peer led this node, so it had all local entries of that term
	floor uint64 // highest committed index that the peer is known to have had

	heard   time.Time // last acknowledgment
	current time.Time // last acknowledgment that advanced index or left nothing to send
}

func newRollbackDetector(n *Manager) *rollbackDetector {
	return &rollbackDetector{node: n, of: map[watermarkKey]watermark{}}
}

// setEpoch records the epoch of the local replica of a group.
func (w *rollbackDetector) setEpoch(group, epoch uint32) { w.epochs.Store(group, epoch) }

// epoch returns what was passed to setEpoch, or 0.
func (w *rollbackDetector) epoch(group uint32) uint32 {
	value, _ := w.epochs.Load(group)
	epoch, _ := value.(uint32)
	return epoch
}

// Acknowledged implements transport.AckObserver.
func (w *rollbackDetector) Acknowledged(group uint32, raftID string, term, index uint64, stored bool) {
	w.note(group, raftID, func(p *watermark) {
		if stored {
			p.term = max(p.term, term)
		}
		p.heard = time.Now()
		if term > p.in || term == p.in && index > p.index {
			p.in, p.index = term, index
			p.current = p.heard
		}
	})
}

// Voted implements transport.AckObserver.
func (w *rollbackDetector) Voted(group uint32, raftID string, term uint64) {
	w.note(group, raftID, func(p *watermark) { p.term = max(p.term, term) })
}

// led records that a peer leads a group in a term.
func (w *rollbackDetector) led(group uint32, raftID string, term uint64) {
	w.note(group, raftID, func(p *watermark) { p.led = max(p.led, term) })
}

func (w *rollbackDetector) note(group uint32, raftID string, fn func(*watermark)) {
	w.update(watermarkKey{group, w.epoch(group), raftID}, fn)
}

func (w *rollbackDetector) update(k watermarkKey, fn func(*watermark)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.of[k]
	fn(&p)
	w.of[k] = p
}

// committed returns the index up to which the peer must still have the log. Only committed
// entries count, because uncommitted ones may have been overwritten.
func (p *watermark) committed(g *raftgroup.Group) uint64 {
	return max(p.floor, g.CommittedIn(p.in, p.index), g.CommittedIn(p.led, math.MaxUint64))
}

// check returns a refusal if a peer's logs are behind its watermarks. A replica that the peer
// has deleted with its leader's consent counts as having reached the index of that consent.
func (w *rollbackDetector) check(info *Info) *Refusal {
	for _, mine := range w.node.replicas.Load().Groups {
		if mine.Epoch < info.Epochs[mine.ID] {
			continue // the peer may have deleted its replica of that epoch
		}
		w.mu.Lock()
		p := w.of[watermarkKey{mine.ID, mine.Epoch, info.Raft}]
		w.mu.Unlock()
		var term, last uint64
		for _, g := range slices.Concat(info.Groups, info.Dropped) {
			if g.Group == mine.ID {
				term, last = g.Term, max(g.Last, g.Floor)
			}
		}
		if want := p.committed(mine.Raft); term < p.term || last < want {
			return &Refusal{Code: transport.CodeRolledBack, Reason: fmt.Sprintf("the data directory of node %s is older than the state that node %s last saw "+
				"(%s: term %d, last index %d; previously term %d, index %d): it was rolled back. Remove the node and let it join with an empty directory",
				info.Raft, w.node.Self().Node, kernel.Location{Group: mine.ID}, term, last, max(p.term, p.led), want)}
		}
	}
	return nil
}

// maxLag is how many entries a member may lack and still count as caught up. It allows for
// entries in flight under load.
const maxLag = 1000

// near reports whether a member is within maxLag of this leader's last index, in the
// current term.
func (p *watermark) near(term, last uint64) bool { return p.in == term && p.index+maxLag >= last }

// behind lists the lagging members of a group that this node leads. A member also lags if it has
// not answered, or has not stored a pending entry, for several seconds.
func (w *rollbackDetector) behind(group uint32, g *raftgroup.Group) (list []string) {
	term := g.Term()
	last := g.LastIndex()
	self := w.node.Self().Raft
	patience := max(statusTTL, w.node.Heartbeat())
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range g.Servers() {
		k := watermarkKey{group, w.epoch(group), s.ID}
		p, known := w.of[k]
		if known && p.index >= last {
			p.current = p.heard
			w.of[k] = p
		}
		if s.ID != self && (!p.near(term, last) || time.Since(p.current) > patience) {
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
func (w *rollbackDetector) load(fsys vfs.FS, dir, cluster string) error {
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
		w.update(watermarkKey{e.Group, e.Epoch, e.Raft}, func(p *watermark) { p.term, p.floor = max(p.term, e.Term), max(p.floor, e.Floor) })
	}
	return nil
}

// advanceFloors raises each watermark's floor to the index committed by now.
func (w *rollbackDetector) advanceFloors(r *Replicas) {
	w.mu.Lock()
	keys := make(map[watermarkKey]watermark, len(w.of))
	for k, p := range w.of {
		keys[k] = p
	}
	w.mu.Unlock()
	for k, p := range keys {
		if g := r.group(k.group); g != nil && g.Epoch == k.epoch {
			floor := p.committed(g.Raft)
			w.update(k, func(p *watermark) { p.floor = max(p.floor, floor) })
		}
	}
}

// entries returns the watermarks of current members in sorted order and drops all others.
func (w *rollbackDetector) entries(member func(raftID string) bool) []watermarkEntry {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []watermarkEntry
	for k, p := range w.of {
		if !member(k.raft) || k.epoch < w.epoch(k.group) {
			delete(w.of, k)
			continue
		}
		out = append(out, watermarkEntry{Raft: k.raft, Group: k.group, Epoch: k.epoch, Term: p.term, Floor: p.floor})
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
func (l *watermarkStore) write(now bool) {
	n := l.node
	if n.cfg.FS == nil || !now && time.Since(l.at) < watermarkInterval {
		return
	}
	l.at = time.Now()
	members := map[string]bool{}
	for _, p := range n.others() {
		members[p.Raft] = true
	}
	entries := n.rollback.entries(func(raftID string) bool { return members[raftID] })
	if slices.Equal(entries, l.last) {
		return
	}
	l.last = entries
	if err := writeFile(n.cfg.FS, n.cfg.Dir, watermarkFileName, watermarkFile{n.Self().Cluster, entries}); err != nil {
		n.log.Warn().Err(err).Msg("failed to persist peer watermarks; a rolled-back peer may go undetected after a restart")
	}
}
