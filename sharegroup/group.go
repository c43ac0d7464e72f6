package sharegroup

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"
)

// Group delivers records to the consumers of one share group, on the
// leader. It is not safe for concurrent use; one goroutine steps it.
type Group struct {
	policy  Policy
	windows []*Window // by partition

	byID      map[ConsumerID]*consumer
	lastID    ConsumerID
	consumers int  // consumers pushed to
	exclusive bool // one of them is exclusive
	joins     uint64
	// rings holds one round-robin ring of consumers with credit per consumer priority,
	// highest first. Each entry is the consumer whose turn it is.
	rings     []*consumer
	refilling []*consumer // see refill
	throttle  throttle
	room      groupRoom
	order     *keyOrder    // nil without Policy.OrderBy
	clock     func() int64 // see SetClock

	active   *consumer // see Policy.SingleActive
	draining bool      // active was preempted and gets no more records

	ready    []*Window // may have something available, first in line first
	dirties  []*Window // may have something to log or dead-letter
	deadline int64     // no lock ends before

	outs  []Assignment
	stamp uint64 // number of the pump
}

// NewGroup returns a group without windows and consumers.
func NewGroup(p Policy) *Group {
	return &Group{policy: p, byID: make(map[ConsumerID]*consumer), deadline: math.MaxInt64}
}

// Lead makes the window of a partition lead (see Window.Lead) and serves it.
func (g *Group) Lead(partition int32, w *Window, term uint64, end int64) {
	g.Unlead(partition)
	w.partition, w.host = partition, groupHost{g}
	i, _ := g.index(partition)
	g.windows = slices.Insert(g.windows, i, w)
	w.clock = g.clock
	w.Lead(term, end, g.policy)
	if g.order == nil {
		g.resetOrder()
	}
	w.inFlight.keys.order = g.order
}

// Unlead ends leadership of a partition's window and removes it.
func (g *Group) Unlead(partition int32) {
	i, ok := g.index(partition)
	if !ok {
		return
	}

	w := g.windows[i]
	keyed := w.inFlight != nil && w.inFlight.keys.nodes.len > 0
	w.Unlead()
	same := func(x *Window) bool { return x == w }
	g.windows = slices.Delete(g.windows, i, i+1)
	g.ready = slices.DeleteFunc(g.ready, same)
	g.dirties = slices.DeleteFunc(g.dirties, same)
	w.host = nil
	w.runnable = false
	w.dirty = false
	if keyed {
		g.resetOrder()
	}
}

func (g *Group) index(partition int32) (int, bool) {
	return slices.BinarySearchFunc(g.windows, partition, func(w *Window, p int32) int {
		return cmp.Compare(w.partition, p)
	})
}

// Window returns the window of a partition, nil if the group does not serve it.
// Every method of it may be called but Lead and Unlead; the group notices.
func (g *Group) Window(partition int32) *Window {
	if len(g.windows) == 1 && g.windows[0].partition == partition {
		return g.windows[0]
	}
	if i, ok := g.index(partition); ok {
		return g.windows[i]
	}
	return nil
}

// Windows yields the windows by partition.
func (g *Group) Windows() iter.Seq[*Window] { return slices.Values(g.windows) }

// SetPolicy replaces the policy of all windows.
func (g *Group) SetPolicy(p Policy) {
	changed := p.SingleActive != g.policy.SingleActive
	reordered := p.OrderBy != g.policy.OrderBy
	g.policy = p
	for _, w := range g.windows {
		w.SetPolicy(p)
	}

	if reordered {
		g.resetOrder()
	}
	g.elect()
	if changed {
		for _, id := range slices.Sorted(maps.Keys(g.byID)) {
			g.updateRing(g.byID[id])
		}
	}
}

// Settle is Window.Settle on the window of a partition.
func (g *Group) Settle(partition int32, a Ack, now int64) (Settled, error) {
	w := g.Window(partition)
	if w == nil {
		return Settled{}, ErrNotLeader
	}
	return w.Settle(a, now)
}

// Dirty yields the windows that have something to log (Pending, Take) or to
// dead-letter (TakeDead). One that still has after its turn stays listed.
func (g *Group) Dirty() iter.Seq[*Window] {
	return func(yield func(*Window) bool) {
		list := g.dirties
		g.dirties = nil
		for i, w := range list {
			w.dirty = false
			more := yield(w)
			if !w.dirty && (w.Pending() || (w.inFlight != nil && len(w.inFlight.dead) > 0)) {
				w.markDirty()
			}
			if !more {
				g.dirties = append(g.dirties, list[i+1:]...)
				return
			}
		}

		if len(g.dirties) == 0 {
			g.dirties = list[:0]
		}
	}
}

// IsDirty reports whether Dirty would yield something.
func (g *Group) IsDirty() bool { return len(g.dirties) > 0 }

// Expire requeues records whose locks expired, as failed deliveries, and returns their
// number.
func (g *Group) Expire(now int64) (n int) {
	if now < g.deadline {
		return 0
	}
	g.deadline = math.MaxInt64
	for _, w := range g.windows {
		n += w.Expire(now)
		if d, ok := w.NextDeadline(); ok {
			g.deadline = min(g.deadline, d)
		}
	}
	return n
}

// NextDeadline returns when to call Expire next. It may be early if the record was
// settled.
func (g *Group) NextDeadline() (deadline int64, ok bool) {
	return g.deadline, g.deadline != math.MaxInt64
}

// Exact is Window.Exact on all windows: before a planned end, when no consumer takes
// records any more.
func (g *Group) Exact() {
	for _, w := range g.windows {
		w.Exact()
	}
}

// Ready returns how many records are available now or wait for their keys.
func (g *Group) Ready() (n int64) {
	for _, w := range g.windows {
		n += w.Ready()
	}
	return n
}

// InFlight returns how many records are held by consumers.
func (g *Group) InFlight() (n int) {
	for _, w := range g.windows {
		n += w.InFlight()
	}
	return n
}

// Held returns how many records a consumer holds.
func (g *Group) Held(id ConsumerID) (n int) {
	for _, w := range g.windows {
		n += w.Held(id)
	}
	return n
}

// Consumers returns how many consumers there are, and how many of them are
// consumers: neither stopped nor pulling.
func (g *Group) Consumers() (all, consumers int) { return len(g.byID), g.consumers }

// groupHost is the Group as its windows see it.
type groupHost struct{ *Group }

func (g groupHost) available(w *Window) {
	w.runnable = true
	g.ready = append(g.ready, w)
}

func (g groupHost) dirty(w *Window) {
	w.dirty = true
	g.dirties = append(g.dirties, w)
}

func (g groupHost) locked(deadline int64) { g.deadline = min(g.deadline, deadline) }

func (g groupHost) moved() { g.resetOrder() }

func (g groupHost) refund(id ConsumerID, records int) {
	if c := g.byID[id]; c != nil && !c.pull {
		c.credit += records
		c.refill.awaited = false
		g.updateRing(c)
	}
}
