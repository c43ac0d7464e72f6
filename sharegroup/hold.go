package sharegroup

// Pass transfers an acquired record to another consumer without a lock timeout or a
// change of counts. It returns false if the first consumer does not hold it.
func (w *Window) Pass(from, to ConsumerID, offset int64) bool {
	o := w.o
	if o == nil {
		return false
	}
	h := o.lookup(from)
	if h == nil || h.held == 0 {
		return false
	}
	p, i, ok := o.heldBy(h, offset)
	if !ok {
		return false
	}
	o.unhold(p, 1<<i, h)
	s := &p.slots[i]
	s.member, s.deadline = to, 0
	p.held |= 1 << i
	o.acquired++
	o.note(o.holderOf(Taker{Consumer: to, Pull: true}), offset)
	return true
}

// Reacquire gives a specific record to a consumer that held it before, regardless of
// credit and without a lock timeout, unless another holds it. Unread records before it
// become requeued, since they must have been delivered earlier.
func (w *Window) Reacquire(id ConsumerID, offset int64) bool {
	o := w.o
	if o == nil || offset < w.ackFloor || offset >= o.end || w.Settled(offset) {
		return false
	}
	if offset >= o.next {
		w.passOver(offset)
	}
	p := o.dir.find(offset)
	if p == nil {
		return false // on its way, or a hole
	}
	i := int(offset & pageMask)
	if p.back&(1<<i) == 0 {
		return false
	}
	p.back &^= 1 << i
	o.returned--
	if p.back == 0 && p.queued {
		p.queued = false
		o.backs.filter(func(m mark) bool { return m.key != p.base })
	}
	o.acquisition++
	s := &p.slots[i]
	*s = slot{id, bump(s.acquired), s.failed, o.acquisition, 0}
	p.held |= 1 << i
	h := o.lookup(id)
	if h == nil {
		h = o.holderOf(Taker{Consumer: id})
	}
	w.taken(h, offset, 0)
	return true
}

// passOver marks the unread records up to offset as requeued.
func (w *Window) passOver(offset int64) {
	o := w.o
	for o.next <= offset {
		to := min(offset+1, o.gap, o.end)
		for off := o.next; off < to; off++ {
			p := o.dir.tail(off)
			failed := w.failed[off]
			p.slots[off&pageMask] = slot{acquired: bump(failed), failed: failed}
			p.back |= 1 << (off & pageMask)
			o.returned++
			if !p.queued {
				p.queued = true
				o.backs.push(mark{key: p.base})
			}
		}
		o.next = to
		o.delivered = max(o.delivered, to)
		if to == o.gap {
			w.advance()
		}
	}
	if o.readTarget() > o.logged {
		w.markDirty()
	}
	w.wake()
}

// Pass is Window.Pass on the window of a partition.
func (g *Group) Pass(from, to ConsumerID, partition int32, offset int64) bool {
	w := g.Window(partition)
	return w != nil && g.byID[to] != nil && w.Pass(from, to, offset)
}

// Reacquire calls Window.Reacquire on a partition's window.
func (g *Group) Reacquire(id ConsumerID, partition int32, offset int64) bool {
	w := g.Window(partition)
	return w != nil && g.byID[id] != nil && w.Reacquire(id, offset)
}
