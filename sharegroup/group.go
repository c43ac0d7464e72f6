package sharegroup

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"
)

// Group delivers records to the consumers of one share group, on the
// leader. It is not safe for concurrent use.
type Group struct {
	policy  Policy
	windows []*Window // by partition

	byID      map[ConsumerID]*consumer
	lastID    ConsumerID
	consumers int // the number of consumers that are neither stopped nor pulling
	takeRuns  int // how many of them have Options.Runs
	round     round
	exclusive bool   // one of the consumers is exclusive
	joins     uint64 // the number of joins so far, which orders the consumers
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

	ready    []*Window // windows that may have available records, in the order in which they are served
	dirties  []*Window // windows that may have something to log or dead-letter
	deadline int64     // no record's lock expires before this time

	outs  []Assignment // the result of the latest Pump, whose memory the next one reuses
	stamp uint64       // changes with each step (see begin); a consumer with this stamp has an entry in outs
}

// NewGroup returns a group without windows and consumers.
func NewGroup(p Policy) *Group {
	return &Group{policy: p, byID: make(map[ConsumerID]*consumer), deadline: math.MaxInt64}
}

// Lead adds the window of a partition to the group, and starts delivery from that window; see Window.Lead.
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

// Window returns the window of a partition, or nil if the group does not serve that partition.
// The caller may call any method of the window except Lead and Unlead. The window reports its changes to the group.
func (g *Group) Window(partition int32) *Window {
	if len(g.windows) == 1 && g.windows[0].partition == partition {
		return g.windows[0]
	}
	if i, ok := g.index(partition); ok {
		return g.windows[i]
	}
	return nil
}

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
// dead-letter (TakeDead). A window that still has such work after it was yielded is yielded again by the next call.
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

// Exact calls Window.Exact on all windows. Call it before a planned end of the leadership, once no consumer takes
// records any more. The next leader then flags only the records that were really delivered as redelivered.
func (g *Group) Exact() {
	for _, w := range g.windows {
		w.Exact()
	}
}

// Ready returns how many records are available now, are withheld or wait for their keys.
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

// Consumers returns the number of all consumers, and the number of those to which the group pushes records,
// which are neither stopped nor pulling.
func (g *Group) Consumers() (all, consumers int) { return len(g.byID), g.consumers }

// groupHost implements host, through which windows notify their Group.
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
