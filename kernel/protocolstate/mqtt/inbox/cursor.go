package inbox

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/trivium-mq/trivium/kernel"
)

// position orders the deliveries of a session.
type position struct {
	offset int64
	number int32 // of the subscription
}

func (p position) before(q position) bool {
	return p.offset < q.offset || (p.offset == q.offset && p.number < q.number)
}

type deliveryState uint8

const (
	held     deliveryState = iota // by the consumer
	released                      // to be delivered again
	bound                         // to a QoS 2 packet ID
	settled
)

// delivery is one message for one subscription.
type delivery struct {
	position
	state deliveryState
	sent  bool // it may have reached the client before
	qos0  bool
	plain bool // see entry
	spare bool // held, but not delivered, because the consumer has another copy; not stored
}

// cursor is a session's progress through its messages. An attachment is one connection's use of the session, from
// Inboxes.Attach until Detach or an Attach with a higher epoch. It is stored, so it survives a leader change.
type cursor struct {
	epoch      uint64 // session epoch of the latest attachment
	attached   bool   // that attachment has not ended
	since      int64  // the end of the log when the attachment began
	sentEnd    int64  // earlier offsets may have reached the client, even if they are not pending
	lastNumber int32  // of the newest subscription

	// Deliveries before next are settled unless they are in pending, which is sorted. Those from
	// next on are in pending only if a consumer has claimed them after a leader change.
	next    position
	pending []delivery
	counts  [settled + 1]int32 // of pending, by state

	flows map[uint16]kernel.QoS2Delivery // the outbound QoS 2 deliveries that are not complete, by packet ID

	// oneCopy says that the last consumer gets only one of the deliveries of an offset, if several subscriptions match.
	// The other deliveries are "spare": they are settled with the delivered copy, and take its place if its
	// subscription is removed. oneCopy is not stored.
	oneCopy bool
}

// search returns the index of the first pending delivery that is not before p.
func (c *cursor) search(p position) (i int, found bool) {
	n := len(c.pending)
	switch {
	case n == 0 || c.pending[n-1].before(p):
		return n, false
	case c.pending[0].before(p):
		i = sort.Search(n, func(i int) bool { return !c.pending[i].before(p) })
	}
	return i, c.pending[i].position == p
}

// find returns a pending delivery, or nil.
func (c *cursor) find(p position) *delivery {
	if i, ok := c.search(p); ok {
		return &c.pending[i]
	}
	return nil
}

// copies returns the pending deliveries of an offset.
func (c *cursor) copies(offset int64) []delivery {
	first, _ := c.search(position{offset: offset})
	end := first
	for end < len(c.pending) && c.pending[end].offset == offset {
		end++
	}
	return c.pending[first:end]
}

// setSpares copies the state of the delivery d to the spare and released deliveries of the same offset.
func (c *cursor) setSpares(d *delivery) {
	if !c.oneCopy {
		return
	}
	copies := c.copies(d.offset)
	for i := range copies {
		if other := &copies[i]; other.spare || other.state == released {
			other.sent = other.sent || d.sent
			c.set(other, d.state)
		}
	}
}

// releaseSpares releases the spare deliveries whose delivered copy was discarded.
func (c *cursor) releaseSpares() {
	for i := range c.pending {
		if d := &c.pending[i]; d.spare && !slices.ContainsFunc(c.copies(d.offset), delivery.isOut) {
			c.set(d, released)
		}
	}
}

// isOut reports whether the consumer has the delivery.
func (d delivery) isOut() bool { return d.state == bound || (d.state == held && !d.spare) }

func (c *cursor) set(d *delivery, state deliveryState) {
	d.spare = false
	c.counts[d.state]--
	c.counts[state]++
	d.state = state
}

// hold adds a held delivery, and reports false if it is pending already.
func (c *cursor) hold(d delivery) bool {
	i, found := c.search(d.position)
	if !found {
		c.pending = slices.Insert(c.pending, i, d)
		c.counts[held]++
	}
	return !found
}

// pass moves next beyond p.
func (c *cursor) pass(p position) { c.skipTo(position{p.offset, p.number + 1}) }

func (c *cursor) skipTo(p position) {
	if c.next.before(p) {
		c.next = p
	}
}

// claim holds a delivery that the client has received, unless it is settled or bound.
func (c *cursor) claim(p position) bool {
	d := c.find(p)
	switch {
	case d == nil:
		return !p.before(c.next) && c.hold(delivery{position: p, sent: true})
	case d.state == released, d.spare:
		c.set(d, held)
	}
	return d.state == held
}

// settle applies an ack to the deliveries that are held, and returns their number.
func (c *cursor) settle(a kernel.Ack) (n int64) {
	if a.Outcome == kernel.Renew {
		return 0
	}

	again := a.Outcome == kernel.Release || a.Outcome == kernel.Cancel
	i, _ := c.search(position{a.First, a.Partition})
	for ; i < len(c.pending) && c.pending[i].offset <= a.Last; i++ {
		d := &c.pending[i]
		if d.number != a.Partition || d.state != held || d.spare {
			continue
		}

		n++
		if again {
			d.sent = d.sent || a.Outcome == kernel.Release
			c.set(d, released)
		} else {
			c.set(d, settled)
		}
		c.setSpares(d)
	}

	if again && n > 0 && !c.pending[len(c.pending)-1].before(c.next) {
		c.compact()
	}
	c.tidy()
	return n
}

// releaseAll releases the held deliveries.
func (c *cursor) releaseAll() {
	for i := range c.pending {
		if d := &c.pending[i]; d.state == held {
			d.sent = true
			c.set(d, released)
		}
	}
	c.compact()
}

// discard settles the unsettled deliveries that drop selects, and returns their number.
func (c *cursor) discard(drop func(*delivery) bool) (n int64) {
	for i := range c.pending {
		if d := &c.pending[i]; d.state != settled && drop(d) {
			c.set(d, settled)
			n++
		}
	}
	c.releaseSpares()
	c.compact()
	return n
}

// tidy removes settled deliveries, in amortized constant time.
func (c *cursor) tidy() {
	if n := len(c.pending); int(c.counts[settled]) > n/2 && c.pending[n-1].before(c.next) {
		c.compact()
	}
}

// idleCapacity is the number of deliveries for which an idle cursor keeps memory.
const idleCapacity = 16

// compact removes the pending deliveries whose state is implied by next: settled deliveries before next, and released
// deliveries from next on.
func (c *cursor) compact() {
	c.pending = slices.DeleteFunc(c.pending, func(d delivery) bool {
		passed := d.before(c.next)
		implied := (passed && d.state == settled) || (!passed && d.state == released)
		if implied {
			c.counts[d.state]--
		}
		if implied && !passed {
			c.sentEnd = max(c.sentEnd, d.offset+1)
		}
		return implied
	})
}

// shrink frees the memory of a cursor without deliveries.
func (c *cursor) shrink() {
	if len(c.pending) == 0 && cap(c.pending) > idleCapacity {
		c.pending = nil
	}
}

// firstUnsettled returns the lowest unsettled offset of each subscription that has an unsettled delivery in pending.
func (c *cursor) firstUnsettled() (first map[int32]int64) {
	for _, d := range c.pending {
		if _, ok := first[d.number]; ok || d.state == settled {
			continue
		}
		if first == nil {
			first = make(map[int32]int64)
		}
		first[d.number] = d.offset
	}
	return first
}

func (c *cursor) putFlow(f kernel.QoS2Delivery) {
	if c.flows == nil {
		c.flows = make(map[uint16]kernel.QoS2Delivery)
	}
	c.flows[f.PacketID] = f
}

// bind gives a held delivery a packet ID, and reports false if it is not held. It is idempotent.
func (c *cursor) bind(id kernel.QoS2ID, p position) bool {
	if f, ok := c.flows[id.PacketID]; ok && f.QoS2ID == id && p == (position{f.Offset, f.Partition}) {
		return true
	}
	d := c.find(p)
	if d == nil || d.state != held {
		return false
	}
	c.set(d, bound)
	c.putFlow(kernel.QoS2Delivery{QoS2ID: id, Partition: p.number, Offset: p.offset})
	return true
}

// receive handles a PUBREC. It settles the delivery of a packet ID, and reports whether that was unsettled.
func (c *cursor) receive(id kernel.QoS2ID) bool {
	f, ok := c.flows[id.PacketID]
	if !ok || f.QoS2ID != id || f.Received {
		return false
	}
	f.Received = true
	c.putFlow(f)
	if d := c.find(position{f.Offset, f.Partition}); d != nil {
		c.set(d, settled)
		c.setSpares(d)
		c.tidy()
	}
	return true
}

// complete frees a packet ID. It first settles the ID's delivery, and reports whether that was unsettled.
func (c *cursor) complete(id kernel.QoS2ID) (unsettled bool) {
	unsettled = c.receive(id)
	if c.flows[id.PacketID].QoS2ID == id {
		delete(c.flows, id.PacketID)
	}
	return unsettled
}

func (c *cursor) sortedFlows() []kernel.QoS2Delivery {
	if len(c.flows) == 0 {
		return nil
	}
	return slices.SortedFunc(maps.Values(c.flows), func(a, b kernel.QoS2Delivery) int { return cmp.Compare(a.Count, b.Count) })
}
