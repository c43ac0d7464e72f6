package datagroup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// probeDelay is how long a process may leave a request unanswered before its node is probed,
	// and the pause between probes.
	probeDelay = 100 * time.Millisecond
	// markTimeout limits the time between a probe and the catalog change that depends on its result.
	markTimeout = 5 * time.Second
)

// ErrDropped is the cause of a context from UntilDropped.
var ErrDropped = errors.New("datagroup: the messages for these queues are dropped")

// Outages decides when the appends to another process may be dropped. It must be safe for
// concurrent use.
//
// The consumer of a queue must not get a message that follows a dropped one. A queue is therefore
// first marked as incomplete in the catalog, and its node closes the owner when it applies the
// mark. Every node knows the mark before the first drop, and makes its later appends wait for it.
type Outages interface {
	// Unreachable reports whether no node reaches the node of a process.
	Unreachable(ctx context.Context, process kernel.ProcessID) bool
	// MarkIncomplete marks exclusive queues, and waits until every node with a lease knows. It
	// returns the topics that are now marked or deleted.
	MarkIncomplete(ctx context.Context, topics []kernel.TopicID) ([]kernel.TopicID, error)
	// MarkRevision returns a catalog revision that has all marks of a process that this node
	// knows, or 0. It does not block.
	MarkRevision(process kernel.ProcessID) uint64
}

// outage is what a group knows about a process that does not answer.
type outage struct {
	deciding sync.Mutex // held from a probe until the drop; acquired before group.mu

	// group.mu guards these.
	watching bool                    // watchOutage is running
	dropped  map[kernel.TopicID]bool // topics whose appends are dropped until the process answers
}

// drops reports whether all of targets, which may be nil, are dropped.
func (o *outage) drops(targets *Targets) bool {
	return len(o.dropped) > 0 && targets != nil && !slices.ContainsFunc(targets.Partitions, func(p Partition) bool { return !o.dropped[p.Topic] })
}

// mayDrop reports whether the group is the in-memory group of another process.
func (g *group) mayDrop() bool {
	return g.loc.Process != 0 && g.loc.Process != kernel.ProcessID(g.client.process.Load()) && g.client.cfg.Outages != nil
}

// markRevision returns the revision that the group's leader must apply before further appends.
func (g *group) markRevision() uint64 {
	if !g.mayDrop() {
		return 0
	}
	return g.client.cfg.Outages.MarkRevision(g.loc.Process)
}

// awaited reports whether the publisher of an entry has no outcome yet.
func (e *entry) awaited() bool { return !e.complete && !e.dropped }

// watchOutage probes the process whenever the queue stalls. It returns once no append is awaited.
func (g *group) watchOutage() {
	ctx := g.client.ctx
	for {
		select {
		case <-time.After(probeDelay):
		case <-ctx.Done():
			return
		}
		g.mu.Lock()
		awaited := slices.ContainsFunc(g.queue.entries, (*entry).awaited)
		stalled := time.Since(g.queue.progress) >= probeDelay
		g.outage.watching = awaited
		g.mu.Unlock()
		if !awaited {
			return
		}
		if stalled {
			g.dropIfUnreachable(ctx, nil)
		}
	}
}

// dropIfUnreachable confirms the queued appends if no node reaches the process, and drops later
// ones to their topics and to extra, which may be nil.
//
// The confirmed entries stay in the queue, so that the stream's numbering holds.
func (g *group) dropIfUnreachable(ctx context.Context, extra *Targets) {
	o, outages := &g.outage, g.client.cfg.Outages
	o.deciding.Lock()
	defer o.deciding.Unlock()
	if len(g.awaitedTopics(extra)) == 0 || !outages.Unreachable(ctx, g.loc.Process) {
		return
	}
	topics := g.awaitedTopics(extra) // the process may have answered during the probe
	if len(topics) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	marked, err := outages.MarkIncomplete(ctx, topics)
	if err != nil {
		g.client.cfg.Logger.Debug().Err(err).Msg("failed to mark the exclusive queues of an unreachable node; their publishes keep waiting")
		return
	}
	var list []*entry
	g.mu.Lock()
	if o.dropped == nil {
		o.dropped = make(map[kernel.TopicID]bool, len(marked))
	}
	for _, id := range marked {
		o.dropped[id] = true
	}
	for _, e := range g.queue.entries {
		if e.awaited() && o.drops(e.targets) {
			e.dropped = true
			list = append(list, e)
		}
	}
	g.mu.Unlock()
	g.reportDropped(list...)
}

// awaitedTopics returns the topics of the awaited appends and of extra, which may be nil.
func (g *group) awaitedTopics(extra *Targets) (topics []kernel.TopicID) {
	sets := make(map[*Targets]bool)
	g.mu.Lock()
	sets[extra] = !g.outage.drops(extra)
	for _, e := range g.queue.entries {
		sets[e.targets] = sets[e.targets] || e.awaited()
	}
	g.mu.Unlock()
	seen := make(map[kernel.TopicID]bool)
	for targets, awaited := range sets {
		if targets == nil || !awaited {
			continue
		}
		for _, p := range targets.Partitions {
			if !seen[p.Topic] {
				seen[p.Topic] = true
				topics = append(topics, p.Topic)
			}
		}
	}
	return topics
}

// reportDropped counts appends as discarded and confirms them.
func (g *group) reportDropped(list ...*entry) {
	confirmed := make([]*entry, len(list))
	for i, e := range list {
		g.countDropped(e)
		confirmed[i] = &entry{done: e.done, token: e.token, result: kernel.Result{Offset: -1}}
	}
	g.report(confirmed)
}

// countDropped counts the message of an entry once for each of its queues.
func (g *group) countDropped(e *entry) {
	if e.targets != nil {
		g.client.cfg.Discards.Add(kernel.DiscardUnreachable, int64(len(e.targets.Partitions)), kernel.DiscardSource{})
	}
}

// UntilDropped returns a context for a call to loc that precedes an append to targets. It ends with
// the cause ErrDropped once that append would be dropped, because no node reaches the process.
func (c *Client) UntilDropped(ctx context.Context, loc kernel.Location, targets *Targets) (context.Context, context.CancelFunc) {
	g := c.group(loc)
	if !g.mayDrop() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for !g.drops(targets) {
			select {
			case <-time.After(probeDelay):
				g.dropIfUnreachable(ctx, targets)
			case <-ctx.Done():
				return
			}
		}
		cancel(ErrDropped)
	}()
	return ctx, func() { cancel(nil) }
}

func (g *group) drops(targets *Targets) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.outage.drops(targets)
}
