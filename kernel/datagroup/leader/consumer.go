package leader

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

var errFenced = &kernel.Error{Code: kernel.CodeFenced, Detail: "a newer connection has taken over the session"}

// consumer competes for the records of a share group.
type consumer struct {
	*store.Consumer
	l       *Leader
	g       *shareGroup
	req     datagroup.JoinRequest
	counted bool // in g.consumers; guarded by l.mu

	// leaving is held while the consumer leaves, or while a new join takes its place. It is taken before
	// shareGroup.entering.
	leaving sync.Mutex
	left    bool

	// predecessor is the suspended consumer whose place this one takes while it joins, or nil.
	predecessor *consumer
}

var _ datagroup.Fetcher = (*consumer)(nil)

// Join implements datagroup.Group.
func (l *Leader) Join(ctx context.Context, req *datagroup.JoinRequest, to kernel.Receiver) (datagroup.Consumer, error) {
	if req.IsInbox() {
		return l.joinInbox(ctx, req, to)
	}
	g, err := l.lookUpGroup(ctx, req.Topic, req.Group, req.Revision)
	if err == nil && req.Revision != 0 && g.created > req.Revision { // it was deleted and created again
		err = noQueue(g.addr)
	}
	if err == nil {
		err = l.checkPartitions(g, req.Partitions)
	}
	if err == nil {
		err = l.checkSpread(g, &req.Options)
	}
	if err != nil {
		return nil, err
	}

	predecessor := l.lockSuspended(g, req.ID)
	if predecessor != nil {
		defer predecessor.leaving.Unlock()
	} else {
		err = l.admit(ctx, g, req)
	}
	if err == nil {
		err = l.lockOpen(ctx, g)
	}
	if err != nil {
		return nil, err
	}
	if req.Options.Replay.Applies(l.queueType(g)) {
		l.mu.Unlock()
		return l.startReplay(g, req, to)
	}
	g.joining++
	l.mu.Unlock()

	c := &consumer{l: l, g: g, req: *req, counted: !req.Options.Pull, predecessor: predecessor}
	c.req.Partitions = nil
	holder := len(req.Held) > 0 && c.isHolder()
	replaced, err := c.enterAndLog(to)
	if predecessor != nil {
		predecessor.leaveLocked(err != nil) // it has nothing left, unless the join has failed
	}
	for _, old := range replaced {
		old.End(errFenced)
		old.Leave()
	}
	if err != nil {
		return nil, err
	}
	if predecessor == nil {
		c.reclaim(req.Held, holder, to)
	}
	return c, nil
}

// enter joins the store and ends the join that g.joining counts. It returns the consumers of the
// session's earlier epochs.
func (c *consumer) enter(to kernel.Receiver) (replaced []*consumer, err error) {
	l := c.l
	g := c.g
	session := c.req.Options.Session
	options := c.req.Options

	if c.predecessor != nil {
		c.Consumer, err = c.predecessor.Resume(options, c.req.Held, to)
	} else {
		c.Consumer, err = l.store.JoinFrom(c.req.Connection, g.id, options, to)
	}
	c.predecessor = nil
	c.req.Held = nil

	switch {
	case kernel.CodeOf(err) == kernel.CodeAccessRefused:
		err = errExclusiveUse(g)
	case kernel.CodeOf(err) == kernel.CodeNotFound:
		err = noQueue(g.addr)
	case err == nil && l.ctx.Err() != nil: // the store may be in a later term
		err = rpc.ErrNotLeader
	case err == nil && session != "":
		c.SetEpoch(c.req.SessionEpoch)
	}

	l.mu.Lock()
	for other := range g.sessions[session] {
		if other.req.SessionEpoch < c.req.SessionEpoch {
			replaced = append(replaced, other)
		} else if other.req.SessionEpoch > c.req.SessionEpoch {
			err = errFenced
		}
	}

	g.joining--
	if err == nil {
		g.add(c)
	} else {
		l.schedule(g)
	}
	l.mu.Unlock()

	if err != nil && c.Consumer != nil {
		c.Consumer.Leave()
	}
	return replaced, err
}

// add registers a consumer. Leader.mu is held.
func (g *shareGroup) add(c *consumer) {
	if g.consumers == nil {
		g.consumers = make(map[*consumer]struct{})
	}
	g.consumers[c] = struct{}{}
	if id := c.process(); id != 0 {
		if g.processes == nil {
			g.processes = make(map[kernel.ProcessID]int)
		}
		g.processes[id]++
	}

	if session := c.req.Options.Session; session != "" {
		if g.sessions == nil {
			g.sessions = make(map[string]map[*consumer]struct{})
		}
		if g.sessions[session] == nil {
			g.sessions[session] = make(map[*consumer]struct{})
		}
		g.sessions[session][c] = struct{}{}
	}

	g.joined = true
	if c.counted {
		g.active++
		g.consumed = true
	}
}

// remove reverses add, except for the consumer count. Leader.mu is held.
func (g *shareGroup) remove(c *consumer) {
	delete(g.consumers, c)
	if isSpreadShovel(&c.req) {
		c.l.shovelLeft.Broadcast()
	}
	if g.suspended[c.req.ID] == c {
		delete(g.suspended, c.req.ID)
	}
	if id := c.process(); g.processes[id] > 1 {
		g.processes[id]--
	} else if id != 0 {
		delete(g.processes, id)
		if len(c.l.holders(g)) > 1 { // the only holder stays, so that its next consumer needs no commit
			c.l.updateHolders(g)
		}
	}

	session := c.req.Options.Session
	delete(g.sessions[session], c)
	if len(g.sessions[session]) == 0 {
		delete(g.sessions, session)
	}
}

// markConsumed logs that an auto-delete queue has had a consumer, so that a later leader deletes
// it if no consumer rejoins. A node without peers keeps such a queue over a restart.
func (l *Leader) markConsumed(c *consumer) error {
	if q := l.declaration(c.g); q == nil || !q.AutoDelete || !l.host.hasPeers(l.store) {
		return nil
	}
	return l.mark(c.g, store.MarkConsumed, l.store.Mark)
}

// Commit implements datagroup.Consumer.
func (c *consumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	for _, a := range acks {
		c.SettleAck(a)
	}
	return c.l.store.SyncAcks(ctx, c.Consumer)
}

// Acquire implements datagroup.Consumer.
func (c *consumer) Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error {
	c.l.mu.Lock()
	c.l.touch(c.g)
	c.l.mu.Unlock()
	return c.Consumer.Acquire(max, fn)
}

// Read implements datagroup.Consumer.
func (c *consumer) Read(r kernel.RecordID, fn func(*kernel.View)) (ok bool, err error) {
	ok, err = c.Consumer.Read(r, fn)
	if !ok && c.l.ctx.Err() != nil {
		err = rpc.ErrNotLeader
	}
	return ok, err
}

// ReplayStart implements datagroup.Consumer.
func (*consumer) ReplayStart() []int64 { return nil }

// Stop implements datagroup.Consumer.
func (c *consumer) Stop() {
	c.Consumer.Stop()
	c.release(false, false)
}

// Leave implements datagroup.Consumer. The queue of a fetching consumer is deleted only after a
// delay, because Kafka clients close and reopen their share sessions after errors.
func (c *consumer) Leave() { c.leave(c.req.Options.Fetches) }

// Suspend implements datagroup.Suspender.
func (c *consumer) Suspend() {
	c.leaving.Lock()
	defer c.leaving.Unlock()
	if c.left {
		return
	}

	c.Consumer.Suspend()
	c.l.mu.Lock()
	defer c.l.mu.Unlock()
	if c.g.suspended == nil {
		c.g.suspended = make(map[uint64]*consumer)
	}
	c.g.suspended[c.req.ID] = c
}

// lockSuspended returns the suspended consumer whose JoinRequest.ID is id, or nil. The caller must unlock the consumer's
// leaving mutex.
func (l *Leader) lockSuspended(g *shareGroup, id uint64) *consumer {
	l.mu.Lock()
	c := g.suspended[id]
	l.mu.Unlock()
	if c == nil {
		return nil
	}

	c.leaving.Lock()
	if c.left {
		c.leaving.Unlock()
		return nil
	}
	return c
}

// Abandon implements datagroup.Abandoner.
func (c *consumer) Abandon() { c.leave(true) }

func (c *consumer) leave(mayRejoin bool) {
	c.leaving.Lock()
	defer c.leaving.Unlock()
	c.leaveLocked(mayRejoin)
}

func (c *consumer) leaveLocked(mayRejoin bool) {
	if !c.left {
		c.left = true
		c.Consumer.Leave()
		c.release(true, mayRejoin)
	}
}

// release stops counting the consumer, and deletes its share group if that is idle.
func (c *consumer) release(left, mayRejoin bool) {
	l, g := c.l, c.g
	l.mu.Lock()
	if c.counted {
		c.counted = false
		g.active--
		l.touch(g)
	}
	if left {
		g.remove(c)
	}

	if mayRejoin {
		g.rejoinBy = l.host.cfg.Now().Add(l.host.cfg.RejoinWait)
	}
	l.mu.Unlock()
	_ = l.deleteIfIdle(l.ctx, g) // a failure is logged and retried
}
