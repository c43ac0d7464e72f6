package store

import (
	"container/heap"
	"slices"
)

// An MQTT session reads one share group per subscription and receives their records in publish
// order. Its topics are ordered topics (PartitionSpec.Ordered): they share a shard, and the
// proposer numbers their batches in the header's leader epoch field. The shard merges a
// session's groups by those numbers.
//
// The numbers wrap around, so the order holds between records that are fewer than 2^31 batches
// apart.

// sessionOrder merges the share groups of one session. Only the shard uses it.
type sessionOrder struct {
	name    string
	groups  int           // that have a consumer
	changed []*shareGroup // whose next record must be looked up again
	ready   orderHeap     // that have a next record
}

// orderState is a share group's part of a sessionOrder.
type orderState struct {
	session  *sessionOrder // nil if the group is delivered by itself
	changed  bool
	index    int   // in the heap, from 1; 0 if absent
	sequence int32 // of the next record
}

// before compares sequence numbers modulo 2^32.
func before(a, b int32) bool { return a-b < 0 }

// updateOrder adds a session's private group to the session's order while it has a consumer
// that receives records, and removes it otherwise.
func (s *shard) updateOrder(sh *shareGroup) {
	addr := sh.Address()
	if !sh.topic.Ordered || !addr.IsSession() {
		return
	}
	consumers := 0
	if sh.group != nil && len(sh.consumers) > 0 && len(sh.windows) == 1 {
		_, consumers = sh.group.Consumers()
	}
	switch o := sh.order.session; {
	case consumers > 0 && o == nil:
		name := addr.Tenant + "\x00" + addr.Group
		o = s.sessions[name]
		if o == nil {
			o = &sessionOrder{name: name}
			s.sessions[name] = o
		}
		o.groups++
		sh.order.session = o
		o.invalidate(sh)
	case consumers == 0 && o != nil:
		o.ready.remove(sh)
		if sh.order.changed {
			o.changed = slices.DeleteFunc(o.changed, func(other *shareGroup) bool { return other == sh })
		}
		sh.order = orderState{}
		o.groups--
		if o.groups == 0 {
			delete(s.sessions, o.name)
		} else if len(o.ready) > 0 { // it may have waited for sh
			s.queue(o.ready[0])
		}
	}
}

// invalidate notes that the next record of sh may have changed.
func (o *sessionOrder) invalidate(sh *shareGroup) {
	if !sh.order.changed {
		sh.order.changed = true
		o.changed = append(o.changed, sh)
	}
}

// pumpSession delivers a session's records in order. It stops at the first one that cannot be
// delivered yet; the credit or commit that it waits for queues its group again.
func (s *shard) pumpSession(o *sessionOrder, now int64) {
	for budget := pumpBudget; ; {
		s.refreshOrder(o, now)
		if len(o.ready) == 0 {
			return
		}
		first := o.ready[0]
		if budget <= 0 {
			s.queue(first)
			return
		}
		n := s.pumpGroup(first, o.leadingRun(budget), now)
		if n == 0 {
			first.windows[0].releasePeek()
			return
		}
		budget -= n
		o.invalidate(first)
	}
}

// refreshOrder looks up the next record of each changed group.
func (s *shard) refreshOrder(o *sessionOrder, now int64) {
	var missing []*shareGroup
	for _, sh := range o.changed {
		o.ready.remove(sh)
		w := sh.windows[0]
		// Records beyond announced may be visible before earlier ones of other topics.
		if offset, ok := w.Peek(); !ok || offset >= w.part.announced || sh.stalled {
			w.releasePeek()
		} else if v := w.peek(offset); v == nil {
			missing = append(missing, sh)
		} else {
			if !w.HasAvailable() { // request the delivery marks of all groups at once
				s.pumpGroup(sh, 1, now)
			}
			sh.order.sequence = v.LeaderEpoch
			heap.Push(&o.ready, sh)
		}
		sh.order.changed = false
	}
	clear(o.changed)
	o.changed = o.changed[:0]
	for _, sh := range missing {
		s.pumpGroup(sh, 1, now) // skips the gap, or stalls the group
	}
}

// leadingRun returns how many records of the first group, from 1 to limit, precede those of all
// other groups.
func (o *sessionOrder) leadingRun(limit int) int {
	w := o.ready[0].windows[0]
	offset, _ := w.Peek()
	if offset != w.Unread() { // a requeued record; the next offset may be settled
		return 1
	}
	limit = int(min(int64(limit), w.part.announced-offset))
	if len(o.ready) == 1 {
		return limit
	}
	bound := o.ready[1].order.sequence // the second group is a child of the first
	if len(o.ready) > 2 && before(o.ready[2].order.sequence, bound) {
		bound = o.ready[2].order.sequence
	}
	limit = int(min(int64(limit), o.ready[0].group.Demand()))
	for n := 1; n < limit; n++ {
		if v := w.peek(offset + int64(n)); v == nil || before(bound, v.LeaderEpoch) {
			return n
		}
	}
	return max(limit, 1)
}

// orderHeap is a min-heap of share groups by the sequence number of their next record.
type orderHeap []*shareGroup

func (h orderHeap) Len() int           { return len(h) }
func (h orderHeap) Less(i, j int) bool { return before(h[i].order.sequence, h[j].order.sequence) }

func (h orderHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].order.index, h[j].order.index = i+1, j+1
}

// Push implements heap.Interface.
func (h *orderHeap) Push(v any) {
	sh := v.(*shareGroup)
	*h = append(*h, sh)
	sh.order.index = len(*h)
}

// Pop implements heap.Interface.
func (h *orderHeap) Pop() any {
	last := len(*h) - 1
	sh := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	sh.order.index = 0
	return sh
}

func (h *orderHeap) remove(sh *shareGroup) {
	if sh.order.index > 0 {
		heap.Remove(h, sh.order.index-1)
	}
}
