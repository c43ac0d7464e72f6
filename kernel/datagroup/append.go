package datagroup

import (
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/invariants"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// When a leader fails, the sender of an append cannot tell whether it was stored. Sending it again could
// store it twice, and failing it would show the failover to the client. Each node therefore numbers its
// appends to a data group, the leader logs the numbers with the records, and the next leader reports
// which numbers were applied (section 6.3 of the Raft dissertation). Only a group that no other node can
// lead is called directly, without numbers.
//
// An entry of the queue is in one of four states:
//
//	unsent    It has no number. It may be divided among other groups or failed, because no leader
//	          has applied it.
//	sent      It has a number and is on the open stream.
//	in doubt  It has a number, and its stream has ended without an outcome. The next stream begins
//	          with a question about it: it becomes complete if it was applied, and otherwise unsent.
//	complete  It has its final outcome, which its publisher gets once.
//
// The invariants are:
//
//   - Entries are sent in the order of their Append calls, and none is sent while another is in doubt.
//     Only those of the delay service may go before others; see reserve.go.
//   - No number is used twice. An entry that is sent again gets a new one.
//   - A leader that has reported a number as not applied never applies it.
//   - An entry fails with CodeUnknown if it is in doubt when the wait for a leader ends, and an unsent
//     one with an error that means that nothing was stored. Neither is ever confirmed.
//   - One goroutine, group.send, opens streams and sends. It runs while there are entries or a stream.

const (
	// These limit the size of a group's append queue. At queueBytes, Wait delays publishers. At busyQueueBytes, Wait
	// also returns kernel.ErrBusy, which tells them to wait again. At maxQueueBytes, Append fails with kernel.ErrBusy;
	// this limit is needed because many publishers can pass Wait at once.
	queueBytes     = 8 << 20
	busyQueueBytes = 64 << 20
	maxQueueBytes  = 128 << 20
	// maxAppendBytes leaves room for the rest of a batch, which would otherwise break the stream.
	maxAppendBytes = rpc.MaxMessage - 8*batchBytes

	// maxWait is the longest delay of one Wait call.
	maxWait = 2 * time.Second
	// stallTime is how long the in-memory group of a process may leave appends unanswered before Wait stops delaying
	// their publishers, which may also publish to other groups. Wait delays them again once the queue reaches
	// busyQueueBytes.
	stallTime = time.Second
)

var errProcessEnded = kernel.NewError(kernel.CodeUnavailable, "the node was unreachable for too long")

// appendQueue holds a group's appends in order until they have a final outcome, except those that were
// direct calls. group.mu guards it.
type appendQueue struct {
	entries []*entry
	// The first sent entries have the numbers from base on. Without a stream they are in doubt: a leader
	// may have applied them. No number is used twice.
	base    uint64
	sent    int
	bytes   int
	sending bool            // group.send is running
	wake    chan struct{}   // tells group.send about new entries
	room    kernel.Notifier // wakes the publishers that Wait delays
	// progress is when the last outcome arrived, or the queue stopped being empty.
	progress time.Time

	isReserveTurn bool // see reserve.go
}

// entry is a queued append.
type entry struct {
	msg      datagrouppb.Append
	targets  *Targets
	done     kernel.Completion
	token    uint64
	size     int
	queued   time.Time
	process  uint32    // this node's process ID when the append was made, or 0
	failFast bool      // Append.FailFast
	sequence *Sequence // may be nil

	result   kernel.Result
	complete bool // result is final
}

// directLeader returns the local leader if appends may call it, and otherwise nil. The appends to a
// group with several replicas are queued, because they may have to be sent again.
func (g *group) directLeader() Leader {
	if s := g.direct.Load(); s != nil && s.group.Alone() && g.collected.Load() {
		return s.group
	}
	return nil
}

// Wait implements Group.
func (g *group) Wait(stop <-chan struct{}) error {
	if l := g.directLeader(); l != nil {
		if err := l.Wait(stop); !notApplied(err) {
			return err
		}
		return nil // the append will wait for the next leader
	}

	room := g.awaitRoom()
	if room == nil {
		return nil
	}

	limit := maxWait
	if g.loc.IsProcess() {
		limit = stallTime
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()

	for ; room != nil; room = g.awaitRoom() {
		select {
		case <-room:
		case <-stop:
			return nil
		case <-timer.C:
			return g.checkBusy()
		}
	}
	return nil
}

// Congested implements Group.
func (g *group) Congested() bool {
	if l := g.directLeader(); l != nil {
		return l.Congested()
	}
	return g.awaitRoom() != nil
}

// checkBusy returns kernel.ErrBusy if the queue is too long for a publisher that has waited.
func (g *group) checkBusy() error {
	if g.exceedsNodeLimit() {
		return kernel.ErrBusy
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	limit := busyQueueBytes
	if g.draining() {
		limit = queueBytes // lower, because the local leader buffers appends too
	}
	if g.queue.bytes >= limit {
		return kernel.ErrBusy
	}
	return nil
}

// exceedsNodeLimit reports whether the group's queue is full, and all queues together have reached Config.QueueBytes. A
// group whose leader keeps up is therefore not delayed by the queue of another.
func (g *group) exceedsNodeLimit() bool {
	c := g.client
	return c.cfg.QueueBytes > 0 && g.queuedBytes() >= queueBytes && c.QueuedBytes() >= c.cfg.QueueBytes
}

func (g *group) queuedBytes() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queue.bytes
}

// QueuedBytes returns the size of the appends that wait for an outcome from the leaders of all groups.
func (c *Client) QueuedBytes() (n int64) {
	c.mu.RLock()
	groups := slices.Collect(maps.Values(c.groups))
	c.mu.RUnlock()

	for _, g := range groups {
		n += int64(g.queuedBytes())
	}
	return n
}

// draining reports whether the queue only has to become empty before the local leader is called directly
// again. The caller holds mu.
func (g *group) draining() bool {
	return g.queue.bytes > 0 && g.local != nil && g.local.group.Alone() && g.admitting() != nil
}

// awaitRoom returns nil if a publisher may continue, and otherwise a channel to wait on.
func (g *group) awaitRoom() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	q := &g.queue

	if q.bytes < queueBytes && !g.draining() {
		return nil
	}

	// The exclusive queues of a silent process must not delay the publisher's other targets.
	stalled := g.loc.IsProcess() && time.Since(q.progress) >= stallTime
	if stalled && q.bytes < busyQueueBytes {
		return nil
	}
	return q.room.Wait()
}

// Append implements Group.
func (g *group) Append(a *Append, done kernel.Completion, token uint64) error {
	// If only this node can lead the group, no failover can leave the append in doubt. It then needs neither a number
	// nor a copy.
	g.calls.RLock()
	if l := g.directLeader(); l != nil && !a.Sequence.isBroken() && g.moved(a.Targets) == nil {
		if err := l.Append(a, done, token); !notApplied(err) {
			g.calls.RUnlock()
			return err
		}
	}
	g.calls.RUnlock()

	large, err := g.beginLarge(a, done)
	if err != nil {
		return err
	}
	if large == nil {
		return g.queueCopy(a, done, token)
	}

	if err = g.queueCopy(a, large, token); err != nil {
		large.end()
	}
	return err
}

// queueCopy adds an append to the queue. The errors are those of enqueue, and CodeTooLarge.
func (g *group) queueCopy(a *Append, done kernel.Completion, token uint64) error {
	// The append may have to be sent again after the caller has reused its buffers, so the queue keeps a copy.
	e := &entry{
		targets:  a.Targets,
		done:     done,
		token:    token,
		queued:   time.Now(),
		process:  g.client.process.Load(),
		failFast: a.FailFast,
		sequence: a.Sequence,
	}
	e.size = encodeAppend(&e.msg, a)
	if e.size > maxAppendBytes {
		return kernel.NewError(kernel.CodeTooLarge, "the message is larger than the %s that can be sent to another node",
			humanize.IBytes(maxAppendBytes))
	}
	return g.enqueue(e, a.Burst)
}

// enqueue adds an entry to the queue, or to those of the groups to which its targets have moved. Errors:
// errClosed, kernel.ErrBusy, errSequenceBroken. burst may be nil.
func (g *group) enqueue(e *entry, burst *kernel.Burst) error {
	g.mu.Lock()
	if parts := g.moved(e.targets); parts != nil { // checked under mu, so that collect misses no entry
		g.mu.Unlock()
		return g.client.enqueueAll(g.divide(e, parts))
	}
	defer g.mu.Unlock()

	q := &g.queue
	switch {
	case g.client.ctx.Err() != nil:
		return errClosed
	case e.sequence.isBroken():
		return errSequenceBroken
	case q.bytes >= maxQueueBytes:
		return kernel.ErrBusy
	}

	q.entries = append(q.entries, e)
	g.wakeSender(e.size, e.queued, burst)
	return nil
}

// BurstEnded implements kernel.Deferrer.
func (g *group) BurstEnded(*kernel.Burst) { wakeup.Signal(g.queue.wake) }

// wakeSender accounts for entries that were added to the queue, and starts or wakes the send goroutine. The entries of a
// burst, which may be nil, wake it only at its end, so that they reach the leader in one batch. The caller holds mu.
func (g *group) wakeSender(bytes int, now time.Time, burst *kernel.Burst) {
	q := &g.queue
	if q.bytes == 0 {
		q.progress = now
	}
	q.bytes += bytes

	switch {
	case !q.sending:
		q.sending = true
		g.direct.Store(nil)
		go g.send()
	case burst != nil:
		burst.DeferOnce(g)
	default:
		wakeup.Signal(q.wake)
	}
}

// send passes the queue to each leader in turn. It returns when the queue is empty and no stream
// is open.
func (g *group) send() {
	var (
		c      = g.client
		retry  backoff
		served time.Time // when a stream ended on which a leader had answered
	)
	for {
		// The channel is taken before the attempt, so that a change of leader during the attempt is not missed.
		located := c.cfg.Router.Changed()

		// No stream is open now, so entries that the next leader must not get can be removed from the queue.
		g.failEndedProcesses()
		g.failBrokenSequences()
		g.reroute()

		g.mu.Lock()

		// Direct calls may resume only when the queue is empty, or they would overtake its entries.
		if len(g.queue.entries) == 0 {
			g.queue.entries, g.queue.sending = nil, false
			g.direct.Store(g.admitting())
			g.mu.Unlock()
			return
		}
		s, changed := g.admitting(), g.changed.Wait()
		g.mu.Unlock()

		// A leader that has answered restarts the wait for a leader, so that appends fail only if none has been
		// reachable for that whole time.
		stream, err := g.openAppends(s)
		if err == nil {
			err = stream.run()
			if stream.answered || stream.pressure != nil {
				served, retry = time.Now(), backoff{}
			}
		}

		switch {
		case g.gone(): // the exclusive queues have ended with their process
			g.completeQueued(time.Now(), nil)
		case c.ctx.Err() != nil:
			g.completeQueued(time.Now(), errClosed)
		default:
			if err == rpc.ErrNotLeader || !notApplied(err) {
				err = g.errNoLeader()
			}
			expired := time.Now().Add(-c.leaderWait)
			if served.Before(expired) { // no leader has answered for the whole wait
				g.completeQueued(expired, err)
			}
			retry.wait(c.ctx, located, changed)
		}
	}
}

// completeQueued completes the appends that were queued no later than upTo with err, which may be nil. An append in
// doubt gets CodeUnknown in place of a non-nil err. No stream may be open.
func (g *group) completeQueued(upTo time.Time, err error) {
	var list []*entry
	g.mu.Lock()
	for i, e := range g.queue.entries {
		if e.complete || e.queued.After(upTo) {
			continue
		}

		res := kernel.Result{Offset: -1, Err: err}
		inDoubt := i < g.queue.sent
		if err != nil && inDoubt {
			res.Err = kernel.NewError(kernel.CodeUnknown, "the outcome is unknown: %v", err)
		}
		g.queue.finish(e, res)
		list = append(list, e)
	}

	q := &g.queue
	unsent := slices.DeleteFunc(q.entries[q.sent:], func(e *entry) bool { return e.complete }) // some may have been overtaken
	q.entries = q.entries[:q.sent+len(unsent)]
	q.trim()
	g.mu.Unlock()
	if len(list) > 0 && err != nil && err != error(errClosed) {
		g.client.cfg.Logger.Debug().Err(err).Int("messages", len(list)).
			Msg("failed to reach a data group in time; the publishes fail")
	}
	g.reportUnanswered(list)
}

// failEndedProcesses fails the appends of this node's ended processes. The cluster treats the clients of such a process
// as disconnected, so they may have published newer messages through another node. No stream may be open.
func (g *group) failEndedProcesses() {
	var last time.Time
	g.mu.Lock()
	for _, e := range g.queue.entries {
		if g.client.ended(e.process) && e.queued.After(last) {
			last = e.queued
		}
	}
	g.mu.Unlock()
	if !last.IsZero() && !g.gone() {
		g.completeQueued(last, errProcessEnded)
	}
}

// reportUnanswered reports the results of entries that no leader has answered. An entry without an error was meant for
// the in-memory group of a process that has ended, and is counted as discarded.
func (g *group) reportUnanswered(list []*entry) {
	for _, e := range list {
		if e.result.Err == nil && e.targets != nil {
			g.client.cfg.Discards.Add(kernel.DiscardUnreachable, int64(len(e.targets.Partitions)), kernel.DiscardSource{})
		}
	}
	g.report(list)
}

// failBrokenSequences fails the unsent appends whose Sequence is broken. Otherwise they could be stored before an
// earlier message that their client is about to repeat.
func (g *group) failBrokenSequences() {
	g.failQueued(errSequenceBroken, func(e *entry) bool { return e.sequence.isBroken() })
}

// failQueued fails the selected appends that have no number.
func (g *group) failQueued(err error, selected func(*entry) bool) {
	var list []*entry
	g.mu.Lock()
	q := &g.queue
	kept := slices.DeleteFunc(q.entries[q.sent:], func(e *entry) bool {
		if selected(e) {
			q.finish(e, kernel.Result{Offset: -1, Err: err})
			list = append(list, e)
		}
		return e.complete
	})

	q.entries = q.entries[:q.sent+len(kept)]
	q.trim()
	g.mu.Unlock()
	g.report(list)
}

// unsend makes the sent entries unsent again, so that they get new numbers, and removes the complete entries. The caller
// must know that no leader has applied the incomplete ones.
func (q *appendQueue) unsend() {
	for _, e := range q.entries[:q.sent] {
		if !e.complete {
			e.result = kernel.Result{}
		}
	}
	q.entries = slices.DeleteFunc(q.entries, func(e *entry) bool { return e.complete })
	q.base += uint64(q.sent)
	q.sent = 0
}

// finish records the final result of e.
func (q *appendQueue) finish(e *entry, res kernel.Result) {
	if invariants.Enabled {
		e.checkUnfinished()
	}
	e.result, e.complete = res, true
	e.sequence.record(res.Err)
	q.bytes -= e.size
}

// trim removes the complete entries at the head.
func (q *appendQueue) trim() {
	n := 0
	for n < len(q.entries) && q.entries[n].complete {
		q.entries[n] = nil
		n++
	}

	q.entries = q.entries[n:]
	numbered := min(n, q.sent)
	q.base += uint64(numbered)
	q.sent -= numbered
	if n > 0 {
		q.progress = time.Now()
	}
	if q.bytes < queueBytes {
		q.room.Broadcast()
	}
}

// report passes the results of complete entries to their publishers.
func (g *group) report(list []*entry) {
	var flush []kernel.Completion
	for _, e := range list {
		if e.done == nil {
			if e.result.Err != nil && e.targets != nil {
				g.client.cfg.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Err: e.result.Err})
			}
			continue
		}
		e.done.Completed(e.token, e.result)
		// Only recent publishers are searched, because a repeated Flush is harmless.
		if !slices.Contains(flush[max(len(flush)-16, 0):], e.done) {
			flush = append(flush, e.done)
		}
	}

	for _, done := range flush {
		done.Flush()
	}
}
