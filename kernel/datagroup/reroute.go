package datagroup

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/record"
)

// A publish can be routed before a split and reach a leader after it, when some of its partitions have
// left. That leader refuses it with rpc.ErrMoved. The client must send it to the groups that have those
// partitions now, without storing it twice and without letting a later publish overtake it.
//
// What happens to an entry depends on its state, which append.go defines:
//
//	in doubt  It stays in the source's queue until the source's next leader has said whether it was
//	          applied. If it was, it precedes the split in the log, and each half has its part.
//	unsent    It is divided into one entry for each group that has some of its targets. A
//	          dividedAppend joins their outcomes, so the publisher still gets one.
//
// A group is uncollected while other groups may hold entries for it, and collected from then on.
// Partitions move only to new groups, so a group never becomes uncollected again.
//
// The invariants are:
//
//   - An entry that has a number is never divided.
//   - An uncollected group sends nothing. collect first takes over the unsent entries for it, and
//     waits for those in doubt.
//   - Entries that change queues are merged in the order of their Append calls.
//   - Entries change queues only under Client.rerouting, so collect finds each one in some queue.

// placement caches the data groups in which the partitions of a Targets are. It is valid until the next split, which
// changes records.
type placement struct {
	records int    // catalog.State.DataGroupRecords
	parts   []part // nil if none has moved
}

// part is the targets of an append in one data group.
type part struct {
	location kernel.Location
	targets  *Targets
}

// maybeSplitOff reports whether a split may have created the group at loc.
func (c *Client) maybeSplitOff(loc kernel.Location) bool {
	if c.cfg.View == nil || loc.IsProcess() {
		return false
	}
	g, ok := c.cfg.View.State().DataGroup(loc.Group)
	return !ok || g.Source != 0
}

// moved returns where the partitions of t are, with the first one in the first part. It returns nil if
// they are all in this group or t is nil.
func (g *group) moved(t *Targets) []part {
	view := g.client.cfg.View
	if t == nil || view == nil || g.loc.IsProcess() {
		return nil
	}
	state := view.State()
	p := t.placement.Load()
	if p == nil || p.records != state.DataGroupRecords() {
		p = &placement{records: state.DataGroupRecords(), parts: locate(state, g.loc, t)}
		t.placement.Store(p)
	}
	return p.parts
}

// MovedTo returns the other data groups to which splits have moved targets that were routed to from. t may
// be nil.
func (c *Client) MovedTo(from kernel.Location, t *Targets) (others []kernel.Location) {
	for _, p := range c.group(from).moved(t) {
		if p.location != from {
			others = append(others, p.location)
		}
	}
	return others
}

// locate divides targets that were routed to from by the data groups that have them now. It returns nil if none has
// moved.
func locate(state *catalog.State, from kernel.Location, t *Targets) (parts []part) {
	locationOf := func(p Partition) kernel.Location {
		if topic, ok := state.TopicByID(p.Topic); ok && p.Index < topic.Partitions {
			return topic.LocationOf(p.Index)
		}
		return from // its leader decides
	}

	if len(t.Partitions) == 1 {
		if topic, ok := state.TopicByID(t.Partitions[0].Topic); ok && len(topic.Copies) > t.Copies {
			return appendInboxes(nil, state, topic, t.Copies)
		}
	}
	if !slices.ContainsFunc(t.Partitions, func(p Partition) bool { return locationOf(p) != from }) {
		return nil
	}

	for _, p := range t.Partitions {
		at := locationOf(p)
		i := slices.IndexFunc(parts, func(other part) bool { return other.location == at })
		if i < 0 {
			i = len(parts)
			parts = append(parts, part{at, &Targets{Revision: max(t.Revision, state.Revision())}})
		}
		parts[i].targets.Partitions = append(parts[i].targets.Partitions, p)
	}
	return parts
}

// appendInboxes appends a part for an inbox topic, and for each copy that splits have made of it. It skips
// topic.Copies[:known], which the route already covers.
func appendInboxes(parts []part, state *catalog.State, topic *kernel.Topic, known int) []part {
	targets := &Targets{Partitions: []Partition{{Topic: topic.ID}}, Revision: state.Revision(), Copies: len(topic.Copies)}
	parts = append(parts, part{topic.Location, targets})
	for _, id := range topic.Copies[known:] {
		if copied, ok := state.TopicByID(id); ok {
			parts = appendInboxes(parts, state, copied, 0)
		}
	}
	return parts
}

// routed is an entry for the group at a location.
type routed struct {
	location kernel.Location
	*entry
}

// divide returns the entries that replace e, which has no number. Its Puts stay in this group.
func (g *group) divide(e *entry, parts []part) []routed {
	if len(e.msg.Puts) > 0 && !slices.ContainsFunc(parts, func(p part) bool { return p.location == g.loc }) {
		parts = append(slices.Clip(parts), part{location: g.loc})
	}
	if len(parts) == 1 {
		return []routed{{parts[0].location, e.copyFor(parts[0].targets, e.msg.Puts, e.done, e.token)}}
	}

	outcome := &dividedAppend{
		client:  g.client,
		done:    e.done,
		token:   e.token,
		qos2:    len(e.msg.Key.GetSession()) > 0,
		pending: len(parts),
	}
	outcome.result = kernel.Result{Offset: -1, Unmatched: true}
	list := make([]routed, len(parts))
	for i, p := range parts {
		var puts []*datagrouppb.AppendPut
		if p.location == g.loc {
			puts = e.msg.Puts
		}
		list[i] = routed{p.location, e.copyFor(p.targets, puts, outcome, uint64(i))}
	}

	if e.msg.Batch == nil || record.ProducerID(e.msg.Batch) < 0 {
		return list
	}

	// Only the first target knows the producer's sequence, so the other parts wait until the first is stored, and get
	// the batch without its producer ID.
	batch := bytes.Clone(e.msg.Batch)
	record.ClearProducer(batch)
	outcome.afterFirst = list[1:]
	for _, r := range outcome.afterFirst {
		r.msg.Batch = batch
	}
	return list[:1]
}

// copyFor returns an entry for the same message. targets is nil if it has only the puts.
func (e *entry) copyFor(targets *Targets, puts []*datagrouppb.AppendPut, done kernel.Completion, token uint64) *entry {
	c := &entry{
		targets:  targets,
		done:     done,
		token:    token,
		size:     e.size,
		queued:   e.queued,
		process:  e.process,
		failFast: e.failFast,
		sequence: e.sequence,
	}
	c.msg.Puts = puts
	c.msg.Key = e.msg.Key
	if targets != nil {
		c.msg.Record = e.msg.Record
		c.msg.Batch = e.msg.Batch
		c.msg.More = e.msg.More
		c.msg.Names = e.msg.Names
		c.msg.Forward = e.msg.Forward
		c.msg.TransactionNumber = e.msg.TransactionNumber
		c.msg.TransactionalId = e.msg.TransactionalId
	}
	return c
}

// enqueueAll enqueues the result of divide. An error means that nothing was stored.
func (c *Client) enqueueAll(list []routed) error {
	if err := c.group(list[0].location).enqueue(list[0].entry, nil); err != nil {
		return err
	}
	c.enqueueOrFail(list[1:])
	return nil
}

// enqueueOrFail enqueues parts of a dividedAppend. A refusal is the outcome of its part.
func (c *Client) enqueueOrFail(list []routed) {
	for _, r := range list {
		if err := c.group(r.location).enqueue(r.entry, nil); err != nil {
			r.done.Completed(r.token, kernel.Result{Offset: -1, Err: err})
			r.done.Flush()
		}
	}
}

// reroute passes the entries without a number to the groups to which their targets have moved.
func (g *group) reroute() {
	if g.client.cfg.View == nil {
		return
	}
	g.client.rerouting.Lock()
	defer g.client.rerouting.Unlock()
	g.rerouteLocked()
}

// rerouteLocked does the work of reroute. The caller holds Client.rerouting, so that collect finds each entry in some
// queue.
func (g *group) rerouteLocked() {
	leaving := make(map[kernel.Location][]*entry)
	g.mu.Lock()
	q := &g.queue
	kept := q.entries[:q.sent]
	for _, e := range q.entries[q.sent:] {
		parts := g.moved(e.targets)
		if parts == nil || e.complete {
			kept = append(kept, e)
			continue
		}

		q.bytes -= e.size
		for _, r := range g.divide(e, parts) {
			if r.location == g.loc { // at most one part does
				kept = append(kept, r.entry)
				q.bytes += r.size
			} else {
				leaving[r.location] = append(leaving[r.location], r.entry)
			}
		}
	}

	clear(q.entries[len(kept):])
	q.entries = kept
	q.trim()
	g.mu.Unlock()

	for loc, list := range leaving {
		g.client.group(loc).insert(list)
	}
}

// insert adds entries to the queue, in the order in which the appends were made.
func (g *group) insert(list []*entry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	q := &g.queue
	q.entries = slices.Insert(q.entries, q.sent, list...)
	slices.SortStableFunc(q.entries[q.sent:], func(a, b *entry) int { return a.queued.Compare(b.queued) })
	size := 0
	for _, e := range list {
		size += e.size
	}
	g.wakeSender(size, time.Now(), nil)
}

// collect takes the entries that other groups have queued for this one before a split. It returns false
// while some are in doubt there, because nothing may overtake them.
func (g *group) collect() bool {
	if g.collected.Load() {
		return true
	}

	c := g.client
	c.rerouting.Lock()
	defer c.rerouting.Unlock()

	c.mu.RLock()
	groups := slices.Collect(maps.Values(c.groups))
	c.mu.RUnlock()

	for _, other := range groups {
		if other == g {
			continue
		}
		other.rerouteLocked()
		if other.holdsFor(g.loc) {
			return false
		}
	}
	g.collected.Store(true)
	return true
}

// holdsFor reports whether the queue has an incomplete entry with a target that has moved to loc.
func (g *group) holdsFor(loc kernel.Location) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(g.queue.entries, func(e *entry) bool {
		return !e.complete && slices.ContainsFunc(g.moved(e.targets), func(p part) bool { return p.location == loc })
	})
}

// dividedAppend reports one outcome for the parts of an append. Their tokens are their indexes.
type dividedAppend struct {
	client *Client
	done   kernel.Completion // may be nil
	token  uint64
	qos2   bool
	// afterFirst holds the parts that are enqueued once the first is stored.
	afterFirst []routed

	mu      sync.Mutex
	pending int
	stored  bool // a part has succeeded
	result  kernel.Result
}

// Completed implements kernel.Completion.
func (d *dividedAppend) Completed(index uint64, res kernel.Result) {
	finished := 1
	switch {
	case index > 0:
	case res.Err == nil:
		d.client.enqueueOrFail(d.afterFirst)
	default: // the parts that have waited for the first are not sent
		finished += len(d.afterFirst)
	}

	res, last := d.add(index, res, finished)
	switch {
	case !last:
	case d.done != nil:
		d.done.Completed(d.token, res)
	case res.Err != nil:
		d.client.cfg.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Err: res.Err})
	}
}

// add notes the outcome of a part, and returns that of the append if no part is left.
func (d *dividedAppend) add(index uint64, res kernel.Result, finished int) (_ kernel.Result, last bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.pending -= finished
	d.stored = d.stored || res.Err == nil
	d.result.Unmatched = d.result.Unmatched && res.Unmatched
	if index == 0 {
		d.result.Offset = res.Offset
	}
	prevails := d.result.Err == nil || kernel.CodeOf(res.Err) == kernel.CodeUnknown
	if res.Err != nil && prevails {
		d.result.Err = res.Err
	}

	err := d.result.Err
	if err == nil {
		return d.result, d.pending == 0
	}

	// A refusal would let the client assume that the message was not stored, and reuse a QoS 2 packet ID. Only a full
	// queue refuses a message that other queues have taken, as in RabbitMQ.
	mayRefusePartly := errors.Is(err, kernel.ErrQueueFull) && !d.qos2
	if d.stored && !mayRefusePartly {
		err = kernel.NewError(kernel.CodeUnknown, "the message was stored in only some of its topics: %v", err)
	}
	return kernel.Result{Offset: -1, Err: err}, d.pending == 0
}

// Flush implements kernel.Completion.
func (d *dividedAppend) Flush() {
	if d.done != nil {
		d.done.Flush()
	}
}

// locationOf returns the current location of p according to the view, or from if the view does not know it.
func (c *Client) locationOf(p Partition, from kernel.Location) kernel.Location {
	if c.cfg.View == nil || from.IsProcess() {
		return from
	}
	if t, ok := c.cfg.View.State().TopicByID(p.Topic); ok && p.Index < t.Partitions {
		return t.LocationOf(p.Index)
	}
	return from
}
