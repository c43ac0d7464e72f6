package leader

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// A new leader must not deliver a record that a consumer still holds, so it waits for claims. If each
// share group waited for all processes, one silent node would stop all queues. The log therefore lists
// the holders of each share group: the processes whose consumers may hold its records.
//
// During the claim period of a term, a process is in one of three states:
//
//	awaited   It has not answered yet. The share groups of which it is a holder wait for it.
//	rejoined  It has answered that all its consumers have joined this leader and made their claims.
//	ended     The catalog has ended it. Its records are free.
//
// The invariants are:
//
//   - A process is logged as a holder before its first consumer gets a record. A group that no other
//     node can lead postpones that for its own node, until it gets other replicas or is split.
//   - A process is removed only when it has no consumer and is not awaited, and after its acks are
//     committed, because it could not repeat them afterwards.
//   - A leader accepts claims only from holders that have not ended.

// awaitedProcesses holds the processes for which the claim period still waits.
type awaitedProcesses struct {
	ids     atomic.Pointer[[]kernel.ProcessID] // nil means all processes
	silent  bool                               // all of ids are fenced; only collectClaims uses it
	changed kernel.Notifier                    // ids has changed, or the period has ended
}

// narrowClaims resumes the share groups that have no holder among awaited.
func (l *Leader) narrowClaims(awaited []kernel.ProcessID, silent bool) {
	a := &l.awaited
	if old := a.ids.Load(); old != nil && slices.Equal(*old, awaited) && a.silent == silent {
		return
	}
	l.store.NarrowClaims(l.term, awaited, silent)
	a.silent = silent
	a.ids.Store(&awaited)
	a.changed.Broadcast()
}

// awaits reports whether the claim period still waits for a process.
func (l *Leader) awaits(id kernel.ProcessID) bool {
	ids := l.awaited.ids.Load()
	return !l.ClaimPeriodOver() && (ids == nil || slices.Contains(*ids, id))
}

func (l *Leader) holders(g *shareGroup) []kernel.ProcessID {
	info, _ := l.store.ShareGroupByName(g.topic, g.addr.Group)
	return info.Holders
}

// awaitsHolders reports whether consumers of an earlier leader may still rejoin a share group.
func (l *Leader) awaitsHolders(g *shareGroup) bool {
	if l.ClaimPeriodOver() {
		return false
	}

	awaitsAll := l.awaited.ids.Load() == nil
	return awaitsAll || slices.ContainsFunc(l.holders(g), l.awaits)
}

// awaitHolders waits until awaitsHolders is false. The error is CodeUnavailable.
func (l *Leader) awaitHolders(ctx context.Context, g *shareGroup) error {
	for {
		changed := l.awaited.changed.Wait()
		if !l.awaitsHolders(g) {
			return nil
		}
		if err := l.await(ctx, changed, "consumers to rejoin"); err != nil {
			return err
		}
	}
}

// process returns the process of the consumer's client, or 0 for a consumer that is not logged: it
// has no client, or ends with the term.
func (c *consumer) process() kernel.ProcessID {
	if c.req.Options.Fetches || c.l.location.IsProcess() {
		return 0
	}
	return c.req.Connection.Process()
}

// isHolder reports whether the consumer may claim records that it got from an earlier leader.
func (c *consumer) isHolder() bool {
	id := c.process()
	if id == 0 { // it is never logged
		return true
	}
	return slices.Contains(c.l.holders(c.g), id) && !c.l.host.cfg.View.State().ProcessEnded(id)
}

// logHolder makes sure that the process of a consumer that has entered is logged as a holder. A
// group without other replicas needs that only for the consumers of other nodes.
func (l *Leader) logHolder(c *consumer) error {
	id := c.process()
	if id == 0 {
		return nil
	}
	endsWithLeader := !c.req.Remote && l.Alone() && !l.host.hasPeers(l.store)
	if endsWithLeader {
		return nil
	}

	c.g.logging.RLock()
	logged := slices.Contains(l.holders(c.g), id)
	c.g.logging.RUnlock()
	if logged {
		return nil
	}
	return l.logHolders(c.g)
}

// logHolders logs the processes that have consumers, and those that may still rejoin.
func (l *Leader) logHolders(g *shareGroup) error {
	g.logging.Lock()
	defer g.logging.Unlock()

	logged := l.holders(g)
	// A process stops being awaited after its consumers have entered, so the awaited processes must be read before
	// g.processes.
	holders := slices.DeleteFunc(slices.Clone(logged), func(id kernel.ProcessID) bool { return !l.awaits(id) })

	l.mu.Lock()
	holders = slices.AppendSeq(holders, maps.Keys(g.processes))
	l.mu.Unlock()

	slices.Sort(holders)
	holders = slices.Compact(holders)
	if l.ctx.Err() != nil { // the consumers have left with the term, and the store may still lead
		return rpc.ErrNotLeader
	}
	if slices.Equal(holders, logged) {
		return nil
	}

	// A process that is removed can no longer repeat its acks at the next leader.
	if slices.ContainsFunc(logged, func(id kernel.ProcessID) bool { return !slices.Contains(holders, id) }) {
		if err := l.store.SyncAllAcks(l.ctx, l.term); err != nil {
			return err
		}
	}
	return l.store.SetHolders(l.ctx, l.term, g.id, holders)
}

// updateHolders runs logHolders in the background. A failure is harmless: at worst the next leader waits for a process
// that no longer holds records.
func (l *Leader) updateHolders(g *shareGroup) {
	go func() { _ = l.logHolders(g) }()
}

// logAllHolders logs the consumers that joined while the group had no other replicas.
func (l *Leader) logAllHolders() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range l.groups {
		if len(g.processes) > 0 {
			l.updateHolders(g)
		}
	}
}
