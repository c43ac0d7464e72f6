package wal

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Group is the log and the stable store of one Raft group. It implements raft.LogStore,
// raft.StableStore and raft.MonotonicLogStore.
//
// The Data of a stored entry must not change, because the newest entries are served from
// memory without copying.
type Group struct {
	w  *WAL
	id uint32

	firstUnsynced atomic.Uint64 // index of the first entry that awaits a deferred sync; 0 if none

	mu    sync.RWMutex
	first uint64 // first index; the log is empty if first == next
	next  uint64
	locs  []loc // locations of entries first..next-1
	bytes uint64
	cache []raft.Log // the newest entries, up to next-1
	large largeEntries
	held  int64 // bytes in cache

	kv       map[string][]byte
	voteTerm []byte // buffered until the candidate is set; see Set
}

// loc is the location and the term of an entry.
type loc struct {
	file *file
	off  uint32
	size uint32 // frame size
	sum  uint64 // frame bytes of the group before this entry, since Open
	term uint64
}

var (
	_ raft.LogStore          = (*Group)(nil)
	_ raft.StableStore       = (*Group)(nil)
	_ raft.MonotonicLogStore = (*Group)(nil)
)

// cacheOverhead is the estimated memory use of a cached entry without its data.
const cacheOverhead = 128

// ID returns the id of the group.
func (g *Group) ID() uint32 { return g.id }

// CheckSpace calls [WAL.CheckSpace].
func (g *Group) CheckSpace() error { return g.w.CheckSpace() }

// RetrySpace calls [WAL.RetrySpace].
func (g *Group) RetrySpace() error { return g.w.RetrySpace() }

// IsMonotonic reports that the log has no gaps.
func (g *Group) IsMonotonic() bool { return true }

// FirstIndex returns the index of the first entry, 0 when there is none.
func (g *Group) FirstIndex() (uint64, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.first == g.next {
		return 0, nil
	}
	return g.first, nil
}

// LastIndex returns the index of the last entry, 0 when there is none.
func (g *Group) LastIndex() (uint64, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.first == g.next {
		return 0, nil
	}
	return g.next - 1, nil
}

// GetLog reads an entry, from memory if it is recent. For an absent entry it returns
// raft.ErrLogNotFound unwrapped. A corrupt entry fails the log.
func (g *Group) GetLog(index uint64, l *raft.Log) error {
	var buffer []byte
	err := g.getLog(index, l, &buffer)
	if err == nil && buffer != nil && isLarge(l) {
		g.shareLarge(l)
	}
	return err
}

// getLog implements GetLog. A read from the disk uses *scratch, which grows as needed.
func (g *Group) getLog(index uint64, l *raft.Log, scratch *[]byte) error {
	g.mu.RLock()
	if index < g.first || index >= g.next {
		g.mu.RUnlock()
		return raft.ErrLogNotFound
	}
	if back := g.next - index; back <= uint64(len(g.cache)) {
		*l = g.cache[uint64(len(g.cache))-back]
		g.mu.RUnlock()
		return nil
	}
	at := g.locs[index-g.first]
	if at.size > largeEntrySize && g.large.get(index, at.term, l) {
		g.mu.RUnlock()
		return nil
	}
	at.file.refs.Add(1)
	g.mu.RUnlock()

	*scratch = slices.Grow((*scratch)[:0], int(at.size))[:at.size]
	h, data, ext, err := at.file.readInto(*scratch, int64(at.off))
	_ = at.file.release() // a failed close after a read loses nothing
	if err == nil && (h.index != index || h.group != g.id) {
		err = corrupt(at.file.name, int64(at.off), fmt.Sprintf("entry %d of group %d, want entry %d of group %d",
			h.index, h.group, index, g.id))
	}
	if err != nil {
		return g.w.readFailed(err)
	}
	h.toLog(data, ext, l)
	return nil
}

// Term returns the term of an entry, or raft.ErrLogNotFound. It does not read the disk, because each
// heartbeat searches the log for the end of a term.
func (g *Group) Term(index uint64) (uint64, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if index < g.first || index >= g.next {
		return 0, raft.ErrLogNotFound
	}
	return g.locs[index-g.first].term, nil
}

// Data returns the payload of one entry. It may be shared and must not be
// changed.
func (g *Group) Data(index uint64) ([]byte, error) { return g.DataInto(index, new([]byte)) }

// DataInto returns the payload of one entry like Data, for a caller that reads many entries in turn. A read from the
// disk uses *scratch, which grows as needed, so the result is valid only until scratch is used again.
func (g *Group) DataInto(index uint64, scratch *[]byte) ([]byte, error) {
	var l raft.Log
	if err := g.getLog(index, &l, scratch); err != nil {
		return nil, err
	}
	return l.Data, nil
}

// Bytes returns the disk size of the stored entries with indexes from..to, inclusive.
func (g *Group) Bytes(from, to uint64) int64 {
	g.mu.RLock()
	defer g.mu.RUnlock()
	from, to = max(from, g.first), min(to, g.next-1)
	if g.first == g.next || from > to {
		return 0
	}
	end := g.locs[to-g.first]
	return int64(end.sum + uint64(end.size) - g.locs[from-g.first].sum)
}

// StoreLog appends one entry.
func (g *Group) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries. When it returns nil they are durable. The indexes
// must continue the log; an empty log may begin anywhere.
func (g *Group) StoreLogs(logs []*raft.Log) error { return g.appendLogs(logs, appendSynced) }

// ReplaceLogs is like StoreLogs, but first removes the entries from the index of logs[0] on. If there is no room for the
// new entries, it removes nothing. A crash may leave the removal without the new entries.
func (g *Group) ReplaceLogs(logs []*raft.Log) error { return g.appendLogs(logs, appendReplacing) }

// appendMode distinguishes the methods that append entries.
type appendMode uint8

const (
	appendSynced appendMode = iota
	appendDeferred
	appendReplacing
)

func (g *Group) appendLogs(logs []*raft.Log, mode appendMode) error {
	if len(logs) == 0 {
		return nil
	}

	r := newRequest(g, kindEntry)
	defer r.free()

	r.logs = logs
	r.deferred = mode == appendDeferred
	r.replaces = mode == appendReplacing
	if n := r.size(); n > maxAppend {
		return fmt.Errorf("wal: append of %d bytes to group %d exceeds the limit of %d", n, g.id, maxAppend)
	}

	for _, l := range logs {
		if len(l.Extensions) > maxExtension {
			return fmt.Errorf("wal: entry %d of group %d: extension of %d bytes exceeds the limit of %d",
				l.Index, g.id, len(l.Extensions), maxExtension)
		}
		r.sums = append(r.sums, dataSum(l.Data, l.Extensions))
	}
	return g.w.submit(r)
}

// DeleteRange durably removes the entries lo..hi, inclusive. The range must include the
// first or the last entry. Absent entries are ignored.
func (g *Group) DeleteRange(lo, hi uint64) error {
	g.mu.RLock()
	first, next := g.first, g.next
	g.mu.RUnlock()

	if first == next || hi < first || lo >= next || lo > hi {
		return nil
	}
	var r *request
	switch {
	case lo <= first:
		r = newRequest(g, kindTruncatePrefix)
		r.index = min(hi, next-1) + 1
	case hi >= next-1:
		r = newRequest(g, kindTruncateSuffix)
		r.index = lo
	default:
		return fmt.Errorf("wal: cannot delete %d..%d from the middle of %d..%d", lo, hi, first, next-1)
	}

	err := g.w.submit(r)
	r.free()
	if err != nil {
		return err
	}
	return g.w.reclaim()
}

// Drop removes the group and its stable store. A later group with this ID starts empty.
func (g *Group) Drop() error {
	r := newRequest(g, kindDrop)
	err := g.w.submit(r)
	r.free()
	if err != nil {
		return err
	}
	return g.w.reclaim()
}

// blank reports whether the group has no state. Writer only.
func (g *Group) blank() bool { return g.next == 0 && len(g.kv) == 0 }

// check reports whether a request must be written; if not, err is its result. It needs
// no lock, because only the writer calls it and changes these fields.
func (g *Group) check(r *request) (proceed bool, err error) {
	switch r.kind {
	case kindEntry:
		want := g.next
		if g.first == g.next {
			want = max(r.logs[0].Index, 1)
		} else if first := r.logs[0].Index; r.replaces && g.first <= first && first < g.next {
			want = first
			r.removal = g.removalFrom(first)
		}
		for i, l := range r.logs {
			if l.Index != want+uint64(i) {
				return false, fmt.Errorf("wal: group %d: entry %d does not follow %d", g.id, l.Index, want+uint64(i)-1)
			}
		}
	case kindCopy:
		for i, l := range r.logs {
			if l.Index < g.first || l.Index >= g.next || g.locs[l.Index-g.first] != r.from[i] {
				return false, nil // removed or replaced meanwhile; reclaim retries
			}
		}
	case kindTruncatePrefix:
		return r.index > g.first && r.index <= g.next, nil
	case kindTruncateSuffix:
		return r.index >= g.first && r.index < g.next, nil
	case kindSync:
		return false, nil
	}
	return true, nil
}

// removalFrom returns the frame that removes the entries from index on. As in DeleteRange, the whole log is removed as
// a prefix. Writer only.
func (g *Group) removalFrom(index uint64) frame {
	if index == g.first {
		return frame{kind: kindTruncatePrefix, group: g.id, index: g.next}
	}
	return frame{kind: kindTruncateSuffix, group: g.id, index: index}
}

// publish applies a written request and returns how many of locs it consumed.
func (g *Group) publish(r *request, locs []loc) int {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch r.kind {
	case kindEntry:
		g.remove(r.removal.kind, r.removal.index)
		if g.first == g.next {
			g.first, g.next = r.logs[0].Index, r.logs[0].Index
		}
		for i, l := range r.logs {
			g.addLoc(locs[i])
			if isLarge(l) {
				g.large.add(l)
			}
			g.cache = append(g.cache, *l)
			g.held += int64(len(l.Data)+len(l.Extensions)) + cacheOverhead
		}
		g.trimCache()
		return len(r.logs)
	case kindCopy:
		for i, l := range r.logs {
			g.moveLoc(l.Index, locs[i])
		}
		return len(r.logs)
	case kindTruncatePrefix, kindTruncateSuffix:
		g.remove(r.kind, r.index)
	case kindDrop:
		g.drop()
	case kindStable:
		g.mergePairs(r.data)
	}
	return 0
}

// remove applies a truncation, and ignores other kinds.
func (g *Group) remove(kind uint8, index uint64) {
	switch kind {
	case kindTruncatePrefix:
		g.cut(index)
	case kindTruncateSuffix:
		g.truncate(index)
	}
}

func (g *Group) addLoc(l loc) {
	l.sum = g.bytes
	g.bytes += uint64(l.size)
	g.locs = append(g.locs, l)
	g.next++
	l.file.hold(1, int64(l.size))
}

// moveLoc records the new location of a copied entry.
func (g *Group) moveLoc(index uint64, l loc) {
	old := &g.locs[index-g.first]
	old.file.hold(-1, int64(old.size))
	l.file.hold(1, int64(l.size))
	old.file, old.off = l.file, l.off
}

// cut drops the entries below index.
func (g *Group) cut(index uint64) {
	n := index - g.first
	for _, l := range g.locs[:n] {
		l.file.hold(-1, int64(l.size))
	}
	clear(g.locs[:n])
	g.locs, g.first = g.locs[n:], index
	for uint64(len(g.cache)) > g.next-g.first {
		g.dropOldest()
	}
	if len(g.locs) < cap(g.locs)/4 {
		g.locs = slices.Clip(slices.Clone(g.locs))
	}
}

// truncate drops the entries from index on.
func (g *Group) truncate(index uint64) {
	n := index - g.first
	for _, l := range g.locs[n:] {
		l.file.hold(-1, int64(l.size))
		g.bytes -= uint64(l.size)
	}
	clear(g.locs[n:])
	lost := int(min(g.next-index, uint64(len(g.cache))))
	for _, l := range g.cache[len(g.cache)-lost:] {
		g.held -= int64(len(l.Data)+len(l.Extensions)) + cacheOverhead
	}
	clear(g.cache[len(g.cache)-lost:])
	g.cache = g.cache[:len(g.cache)-lost]
	g.locs, g.next = g.locs[:n], index
}

func (g *Group) drop() {
	g.large = nil
	if g.first < g.next {
		g.cut(g.next)
	}
	g.first = 0
	g.next = 0
	g.locs = nil
	g.bytes = 0
	g.cache = nil
	g.held = 0
	g.voteTerm = nil
	g.kv = map[string][]byte{}
}

// trimCache enforces TailCacheBytes but always keeps the newest entry.
func (g *Group) trimCache() {
	for g.held > g.w.opts.TailCacheBytes && len(g.cache) > 1 {
		g.dropOldest()
	}
}

// Applied says that the state machine has the entries up to index. If the newest entry is among them, the cache no longer
// keeps it beyond TailCacheBytes, so an idle group holds no large entry.
func (g *Group) Applied(index uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.cache) == 1 && g.held > g.w.opts.TailCacheBytes && g.cache[0].Index <= index {
		g.dropOldest()
	}
}

func (g *Group) dropOldest() {
	l := &g.cache[0]
	g.held -= int64(len(l.Data)+len(l.Extensions)) + cacheOverhead
	*l = raft.Log{}
	g.cache = g.cache[1:]
}
