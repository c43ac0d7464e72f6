package sharegroup

// Key is the hash of a record's ordering key. Keys that collide are merely delivered one at a time.
type Key uint64

// NoKey is the Key of a record that is not ordered.
const NoKey Key = 0

const (
	// LookAhead is how many records of a partition may wait for their keys. Later records are not
	// examined until some of those are delivered.
	LookAhead = 100_000

	// keyedAhead is the number of available records at which a window stops asking for more keys.
	keyedAhead = 1024
)

// keyOrder lets one record per key be delivered at a time. It keeps a list of the unsettled records
// of each key, in all windows of a group, of which only the first is available. A record leaves its
// list when its settlement or its death is applied (see freesKey), so no later leader can deliver it after its successor.
//
// It is in-flight state: the caller passes each record's key to AddKey, again in every term.
type keyOrder struct {
	group *Group
	tails map[Key]int32
	nodes []keyNode // index 0 is not used, and means none
	free  int32     // list of unused nodes
}

// keyNode is an element of one key's doubly linked list. prev and next are indexes into keyOrder.nodes.
type keyNode struct {
	key        Key
	offset     int64
	partition  int32
	prev, next int32
}

// keyIndex is a window's part of the keyOrder.
type keyIndex struct {
	order *keyOrder        // nil without Policy.OrderBy
	nodes offsetMap[int32] // index in keyOrder.nodes of each unsettled record with a key
	end   int64            // records below it have been passed to AddKey; never above next
}

// resetOrder forgets all keys, after a change of the policy or of a window's position.
func (g *Group) resetOrder() {
	if g.order == nil && g.policy.OrderBy == "" {
		return
	}

	g.order = nil
	if g.policy.OrderBy != "" {
		g.order = &keyOrder{group: g}
	}
	for _, w := range g.windows {
		w.inFlight.keys = keyIndex{order: g.order}
		var waiting []offsetEntry[waitingRecord]
		if w.inFlight.waiting.undelayed() > 0 {
			for offset, r := range w.inFlight.waiting.all() {
				if r.due == 0 && !(r.withheld && w.inFlight.isKept(offset)) {
					waiting = append(waiting, offsetEntry[waitingRecord]{offset, r})
				}
			}
		}

		for _, e := range waiting {
			w.endWait(e.offset, e.value)
		}
		w.wake()
	}
}

// Unkeyed returns the offset of the record that AddKey expects next, and false if the window needs
// no more keys for now. If there is no record at that offset, call Hole instead.
func (w *Window) Unkeyed() (offset int64, ok bool) {
	f := w.inFlight
	if f == nil || f.keys.order == nil {
		return 0, false
	}
	if w.keysLag() {
		return f.keys.end, true
	}
	return f.next, (f.next < f.end && f.waiting.forKey() < LookAhead && f.requeuedCount < keyedAhead) || f.seeksPriorities()
}

// keysLag reports whether next has passed records whose keys are not known. Claims, evictions and
// the start of ordering cause that.
func (w *Window) keysLag() bool {
	k := &w.inFlight.keys
	k.end = max(k.end, w.ackFloor)
	if k.end < w.inFlight.next {
		if sp, ok := w.settled.from(k.end); ok && sp.First <= k.end {
			k.end = sp.Last + 1
		}
	}
	return k.end < w.inFlight.next
}

// seeksPriorities reports whether a record within the look-ahead may have a priority.
func (f *inFlight) seeksPriorities() bool {
	return f.policy.Levels > 1 && f.next < min(f.prioritized, f.end) && f.waiting.forKey()+int64(f.requeuedCount) < LookAhead
}

// AwaitsKeys reports that the group delivers nothing until AddKey is called for more records.
func (g *Group) AwaitsKeys() bool {
	if g.order == nil {
		return false
	}
	for _, w := range g.windows {
		if w.keysLag() || w.inFlight.seeksPriorities() {
			return true
		}
	}
	return false
}

// AddKey gives the record at Unkeyed its key and its priority level.
func (w *Window) AddKey(key Key, level int) {
	offset, ok := w.Unkeyed()
	if !ok {
		return
	}

	f := w.inFlight
	f.keys.end = offset + 1
	if key != NoKey && !w.freesKey(offset) {
		f.keys.nodes.set(offset, f.keys.order.add(w, offset, key))
	}
	if r, ok := w.extractAvailable(offset); ok {
		r.level = uint8(max(0, min(level, f.policy.Levels-1, MaxLevels-1)))
		w.offer(offset, r)
	}
	w.wake()
}

// extractAvailable removes a record at or below next from the available ones, and returns its history.
func (w *Window) extractAvailable(offset int64) (r waitingRecord, ok bool) {
	f := w.inFlight
	switch {
	case offset == f.next:
		f.next++
		if f.next == f.gap {
			w.advance()
		}
	case f.isRanked(offset):
		f.ranked.remove(offset, offset)
	default:
		return f.extractRequeued(offset)
	}
	failed := w.failed[offset]
	return waitingRecord{acquired: failed, failed: failed}, true
}

func (f *inFlight) isRanked(offset int64) bool {
	if f.rankedCount() == 0 {
		return false
	}
	_, ok := f.ranked.levelOf(offset)
	return ok
}

func (f *inFlight) isHeld(offset int64) bool {
	p := f.pages.find(offset)
	return p != nil && p.held&(1<<(offset&pageMask)) != 0
}

// keyBusy reports whether the record at offset must wait, because an earlier record with its key is unsettled.
func (f *inFlight) keyBusy(offset int64) bool {
	if f.keys.order == nil {
		return false
	}
	i, ok := f.keys.nodes.get(offset)
	return ok && f.keys.order.nodes[i].prev != 0
}

// releaseKeys removes settled records from their lists.
func (f *inFlight) releaseKeys(first, last int64) {
	if f.keys.nodes.len > 0 {
		f.keys.nodes.remove(first, last, func(_ int64, i int32) { f.keys.order.remove(i) })
	}
}

// ReleasesKeys reports that records may wait for the pending settlement, which should be proposed
// immediately.
func (w *Window) ReleasesKeys() bool {
	f := w.inFlight
	return f != nil && f.keys.order != nil && !f.pending.Empty() && f.keys.order.group.WaitingForKeys() > 0
}

// WaitingForKeys returns how many records wait for an earlier one with their key.
func (g *Group) WaitingForKeys() (n int64) {
	if g.order == nil {
		return 0
	}
	for _, w := range g.windows {
		n += w.inFlight.waiting.forKey()
	}
	return n
}

// add puts a record in its key's list and returns its node.
func (k *keyOrder) add(w *Window, offset int64, key Key) int32 {
	if k.tails == nil {
		k.tails = make(map[Key]int32)
		k.nodes = make([]keyNode, 1)
	}
	i := k.free
	if i == 0 {
		i = int32(len(k.nodes))
		k.nodes = append(k.nodes, keyNode{})
	}

	k.free = k.nodes[i].next
	k.nodes[i] = keyNode{key: key, offset: offset, partition: w.partition}
	tail := k.tails[key]
	if tail != 0 && w.inFlight.isHeld(offset) && k.prepend(i, tail) {
		return i
	}

	k.nodes[i].prev = tail
	if tail != 0 {
		k.nodes[tail].next = i
	}
	k.tails[key] = i
	return i
}

// prepend puts node i first in the list that ends at tail, and reports whether it did. It does so only if the list has
// no record of i's partition. Node i is a record that a consumer already holds: the previous leader may have read the
// partitions in another order, and delivered that record first.
func (k *keyOrder) prepend(i, tail int32) bool {
	var head int32
	for at := tail; at != 0; at = k.nodes[at].prev {
		if k.nodes[at].partition == k.nodes[i].partition {
			return false
		}
		head = at
	}

	k.nodes[i].next = head
	n := &k.nodes[head]
	n.prev = i
	w := k.group.Window(n.partition)
	if r, ok := w.inFlight.extractRequeued(n.offset); ok {
		w.offer(n.offset, r)
	}
	return true
}

// remove takes a node out of its list, and offers the record that becomes the first.
func (k *keyOrder) remove(i int32) {
	n := k.nodes[i]
	k.nodes[i].next = k.free
	k.free = i
	if n.prev != 0 {
		k.nodes[n.prev].next = n.next
	}

	switch {
	case n.next != 0:
		k.nodes[n.next].prev = n.prev
		if n.prev == 0 {
			k.promote(&k.nodes[n.next])
		}
	case n.prev != 0:
		k.tails[n.key] = n.prev
	default:
		delete(k.tails, n.key)
		if len(k.tails) == 0 && len(k.nodes) > keepCap {
			*k = keyOrder{group: k.group}
		}
	}
}

// promote makes available a record that has become the first of its list, unless the record waits for a retry.
func (k *keyOrder) promote(n *keyNode) {
	w := k.group.Window(n.partition)
	if r, ok := w.inFlight.waiting.get(n.offset); ok && r.due == 0 {
		w.inFlight.removeWaiting(n.offset, n.offset, nil)
		w.inFlight.requeueFrom(n.offset, r)
		w.wake()
	}
}

// unsent reports whether a requeued record has only waited for its key, and was never delivered.
func (s *slot) unsent() bool { return s.acquisition == 0 && s.acquired == 0 }

// covers reports whether a requeued record may be delivered, and if so accounts for the delivery. A record that was
// never sent must be below the delivery mark; otherwise delivery waits for a higher mark.
func (w *Window) covers(p *page, i int, now int64) bool {
	f, offset := w.inFlight, p.base+int64(i)
	if !p.slots[i].unsent() {
		return true
	}

	f.unsentWaits = f.policy.ReadAhead > 0 && offset >= w.covered()
	if f.unsentWaits {
		f.wait(now)
	} else {
		f.resume(1, now)
		f.delivered = max(f.delivered, offset+1)
	}

	if f.targetMark() > f.logged {
		w.markDirty()
	}
	return !f.unsentWaits
}
