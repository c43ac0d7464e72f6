package datagroup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// qos2Linger is how long a consumer that has left can finish its QoS 2 deliveries.
const qos2Linger = time.Minute

var (
	errFailover = kernel.Errorf(kernel.CodeUnavailable, "", "", "the message was requeued because this node lost contact with the leader of the queue")
	errLeft     = kernel.Errorf(kernel.CodeDropped, "", "", "the consumer has ended")
)

// consumer implements Consumer across leaders. It joins at each one with the credit that is left
// and the claims in its ledger. It also does so after Stop, and after Leave until its acks are
// committed.
type consumer struct {
	qos2Methods
	group     *group
	moved     atomic.Pointer[group] // replaces group after a split; see followSlot
	inbox     bool                  // JoinRequest.IsInbox
	to        kernel.Receiver
	auto      bool    // ConsumerOptions.AutoSettle
	exclusive bool    // ConsumerOptions.Exclusive
	since     int64   // see ConsumerOptions.Since
	member    *member // nil unless it belongs to a topicConsumer

	// op serializes joining and the calls that wait for delivery to pause or end. It guards req.
	op  sync.Mutex
	req JoinRequest

	mu       sync.Mutex
	at       *attachment     // nil without a leader
	last     *link           // where the roster counts it; nil before it has joined and once it is done
	attached kernel.Notifier // at, its pause or stopped has changed
	stopped  bool            // it gets no more deliveries
	left     bool
	reason   error        // why the leader has ended it, or nil
	credit   int          // granted and not delivered
	resume   []int64      // next offset by partition if it replays, else nil
	acks     []kernel.Ack // wait for a leader
	calls    *qos2State   // nil before the first QoS 2 call
	ledger   ledger

	topic     *kernel.Topic // says which partitions a member expects; nil for other consumers
	inherited bool          // last is a link of the data group from which its partitions came
	finished  bool          // done has been true
}

// attachment is a consumer's registration at one leader, and the Receiver that this leader calls.
type attachment struct {
	consumer *consumer
	link     *link
	inner    Consumer
	acksOnly bool        // the consumer had left, and joined only to send its acks
	active   atomic.Bool // it is the single active consumer

	// consumer.mu guards these.
	broken     bool // the leader has ended it, but the consumer continues
	confirming bool // the link's confirmer has it
}

// Join implements Group.
func (g *group) Join(ctx context.Context, req *JoinRequest, to kernel.Receiver) (Consumer, error) {
	if req.Options.Fetches { // the client finds the next leader itself
		if local := g.client.local(g.loc); local != nil {
			return local.Join(ctx, req, to)
		}
		return nil, rpc.ErrNotLeader
	}
	m := g.newConsumer(req, to)
	if err := m.join(ctx); err != nil {
		return nil, err
	}
	return m, nil
}

func (g *group) newConsumer(req *JoinRequest, to kernel.Receiver) *consumer {
	m := &consumer{group: g, to: to, req: *req, auto: req.Options.AutoSettle, exclusive: req.Options.Exclusive, inbox: req.IsInbox()}
	m.qos2Methods.caller = m
	return m
}

// join makes the first attachment.
func (m *consumer) join(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.group.client.leaderWait)
	defer cancel()
	err := m.attach(ctx)
	if err == rpc.ErrGone {
		return kernel.Errorf(kernel.CodeNotFound, "", "", "the queue was deleted with its node")
	}
	return err
}

// attach joins at the current leader and waits for one until ctx ends.
func (m *consumer) attach(ctx context.Context) error {
	for retry := (backoff{}); ; {
		m.followSlot()
		l, err := m.currentGroup().awaitLink(ctx)
		if err != nil {
			return err
		}
		if err = m.joinAt(ctx, l); err == nil {
			return nil
		}
		// A join that was cut short by the end of a term or of ctx may fail with any error.
		if ctx.Err() != nil {
			return m.group.errNoLeader()
		}
		if !kernel.Unserved(err) && l.ctx.Err() == nil || errors.Is(err, rpc.ErrMoved) && !m.inbox {
			return err
		}
		retry.wait(ctx, l.ctx.Done(), nil)
	}
}

func (m *consumer) joinAt(ctx context.Context, l *link) error {
	m.op.Lock()
	defer m.op.Unlock()
	m.mu.Lock()
	done := m.done()
	outdated := m.outdatedAt(l)
	req := m.request(l)
	a := &attachment{consumer: m, link: l, acksOnly: m.left}
	m.mu.Unlock()
	if done {
		return nil
	}
	if outdated {
		return errRecovered
	}
	if req.Prepare != nil && !a.acksOnly {
		if err := req.Prepare(ctx, m.currentGroup().loc); err != nil {
			return err
		}
	}
	inner, err := l.join(ctx, &req, a)
	if err != nil {
		return err
	}
	a.inner = inner
	if m.since == 0 {
		m.since = time.Now().UnixNano()
	}
	a.start()
	if a.acksOnly {
		a.sendLeave()
		go a.retire()
	}
	return nil
}

var errRecovered = kernel.Errorf(kernel.CodeFenced, "", "", "consumer cancelled: its data group was recovered from a replica that may lack its messages")

// outdatedAt reports whether the consumer refers to offsets of an earlier epoch than l's. Its acks
// could then settle other records, or it could skip them. The caller holds mu.
func (m *consumer) outdatedAt(l *link) bool {
	if m.last == nil || m.inherited || m.last.epoch == l.epoch {
		return false
	}
	return m.resume != nil || len(m.acks) > 0 || !m.ledger.empty() || m.calls != nil && m.calls.repeats > 0
}

// request returns the request with which the consumer joins at l. The caller holds op and mu.
func (m *consumer) request(l *link) JoinRequest {
	req := m.req
	if m.topic != nil {
		req.Partitions = m.topic.PartitionsAt(m.group.loc)
	}
	if m.last == nil {
		return req
	}
	req.Rejoin = NewLeader
	if m.last.leader == l.leader {
		req.Rejoin = SameLeader
	}
	req.Held = m.ledger.claims(m.calls.repeatedBinds())
	o := &req.Options
	o.Since = m.since
	if m.resume != nil {
		replay := *o.Replay
		replay.Resume = slices.Clone(m.resume)
		o.Replay = &replay
	}
	if m.stopped { // it only holds records
		o.Pull = true
		o.Exclusive = false
		o.SharedPrefetch = nil
	}
	if m.left && !req.IsInbox() { // the session may have a newer connection
		o.Session = ""
	}
	return req
}

// start makes a the consumer's attachment, and passes on what has waited for a leader.
func (a *attachment) start() {
	m := a.consumer
	resume := slices.Clone(a.inner.ReplayStart())
	m.mu.Lock()
	defer m.mu.Unlock()
	m.at = a
	m.inherited = false
	m.resume = resume
	a.link.add(a)
	if m.reason == nil {
		m.enroll(a.link)
	}
	// The acks precede the credit, so they can settle only records that were reclaimed.
	m.ledger.confirming = 0
	for _, ack := range m.ledger.unconfirmed {
		a.inner.Settle(ack.Outcome, ack.Partition, ack.First, ack.Last)
	}
	m.requestConfirm()
	m.flush()
	if !m.stopped {
		a.inner.Credit(m.credit)
	}
	m.attached.Broadcast()
	if a.broken {
		go a.rejoin()
	}
}

// enroll moves the consumer to l in the roster, or removes it if l is nil. The caller holds mu.
func (m *consumer) enroll(l *link) {
	m.currentGroup().consumers.move(m.last, l)
	if m.exclusive {
		m.group.exclusive.move(m.last, l)
	}
	m.last = l
}

// done reports whether the consumer has no reason to join again, and then removes it from the
// roster. The caller holds mu.
func (m *consumer) done() bool {
	done := m.reason != nil || m.stopped && m.resume != nil || m.left && len(m.acks)+len(m.ledger.unconfirmed) == 0
	if done && m.last != nil {
		m.enroll(nil)
	}
	if done && !m.finished && m.member != nil {
		m.finished = true
		m.group.client.consumers.count(m.member.owner, -1)
	}
	return done
}

// claims reports whether the consumer keeps a ledger. The caller holds mu.
func (m *consumer) claims() bool { return m.resume == nil && m.group.loc.Process == 0 }

// detach ends the attachment and reports whether it was the consumer's current one. No delivery
// follows.
func (a *attachment) detach() bool {
	a.consumer.op.Lock()
	defer a.consumer.op.Unlock()
	return a.detachLocked()
}

// detachLocked is detach with consumer.op held.
func (a *attachment) detachLocked() bool {
	m := a.consumer
	m.mu.Lock()
	current := m.at == a
	if current {
		m.at = nil
		m.repeatQoS2()
	}
	m.mu.Unlock()
	if !current {
		return false
	}
	a.link.remove(a)
	abandon(a.inner)
	m.req.Options.WasActive = a.active.Load()
	return true
}

// retire ends the attachment of a consumer that has left, once its acks are confirmed.
func (a *attachment) retire() {
	m := a.consumer
	m.mu.Lock()
	done := m.left && m.done()
	linger := m.calls.unfinished()
	m.mu.Unlock()
	switch {
	case !done:
	case linger:
		time.AfterFunc(qos2Linger, func() { a.detach() })
	default:
		a.detach()
	}
}

func abandon(m Consumer) {
	if a, ok := m.(Abandoner); ok {
		a.Abandon()
	} else {
		m.Leave()
	}
}

// rejoin replaces the attachment with one at the next leader, however long that takes.
func (a *attachment) rejoin() {
	if a.detach() {
		a.consumer.reconnect()
	}
}

// reconnect attaches a consumer that has no attachment, unless it is done first.
func (m *consumer) reconnect() {
	c := m.group.client
	for retry := (backoff{}); !m.isDone(); {
		ctx, cancel := context.WithTimeout(c.ctx, c.leaderWait)
		err := m.attach(ctx)
		cancel()
		if err == nil {
			return
		}
		if c.ctx.Err() == nil && m.member.awaitsMove(err) {
			retry.wait(c.ctx, nil, nil)
		} else if !kernel.Unserved(err) || c.ctx.Err() != nil {
			m.op.Lock() // Ended must not follow Leave
			m.end(err)
			m.op.Unlock()
		}
	}
}

// end tells the consumer that it has ended, unless it knows.
func (m *consumer) end(reason error) {
	m.mu.Lock()
	report := !m.left && reportsEnd(!m.stopped, reason)
	if m.reason == nil {
		m.reason = reason
	}
	m.stopped = true
	m.mu.Unlock()
	if report && m.to != nil {
		m.to.Ended(reason)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stop() // after Ended, because operations may wait for the roster
}

// reportsEnd reports whether a consumer is told that it has ended. One that has stopped is told
// only of a timeout, because its later acks have no effect.
func reportsEnd(running bool, reason error) bool {
	return running || kernel.CodeOf(reason) == kernel.CodeTimeout
}

// stop reacts to Stop, Leave or the consumer's end. The caller holds mu.
func (m *consumer) stop() {
	m.stopped = true
	m.flush()
	m.done()
	m.attached.Broadcast()
}

func (m *consumer) isDone() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.done()
}

func (m *consumer) current() *attachment {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.at
}

// Deliver implements kernel.Receiver.
func (a *attachment) Deliver(batch []kernel.Delivery) {
	a.consumer.delivered(batch, len(batch))
	a.consumer.to.Deliver(batch)
}

// delivered accounts for records that used so much credit.
func (m *consumer) delivered(batch []kernel.Delivery, credit int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.credit -= credit
	if m.claims() {
		m.ledger.delivered(batch, m.auto)
		m.requestConfirm()
	}
	if m.resume == nil {
		return
	}
	for _, d := range batch {
		for int(d.Partition) >= len(m.resume) { // a partition was added
			m.resume = append(m.resume, 0)
		}
		m.resume[d.Partition] = d.Offset + 1
	}
}

// Admit implements kernel.FlowController.
func (a *attachment) Admit(records, bytes int) bool {
	to, ok := a.consumer.to.(kernel.FlowController)
	return !ok || to.Admit(records, bytes)
}

// SetActive implements kernel.RoleReceiver.
func (a *attachment) SetActive(active bool) { a.active.Store(active) }

// Lost implements kernel.Holder.
func (a *attachment) Lost(records []kernel.RecordID) {
	m := a.consumer
	m.mu.Lock()
	records = m.ledger.refused(records)
	m.mu.Unlock()
	if to, ok := m.to.(kernel.Holder); ok && len(records) > 0 && !a.acksOnly {
		to.Lost(records)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.dropBinds(records)
	}
}

// Ended implements kernel.Receiver. The loss of a leader does not end the consumer.
func (a *attachment) Ended(reason error) {
	m := a.consumer
	if !kernel.Unserved(reason) {
		m.end(reason)
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	a.broken = true
	if m.at == a {
		go a.rejoin()
	}
}

// Credit implements Consumer.
func (m *consumer) Credit(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.credit += n
	if m.at != nil {
		m.at.inner.Credit(n)
	}
}

// Settle implements Consumer.
func (m *consumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	ack := kernel.Ack{Outcome: o, Partition: partition, First: first, Last: last}
	switch {
	case m.left || first > last:
	case m.waits():
		m.acks = append(m.acks, ack)
	default:
		m.send(ack)
	}
}

// send passes an ack to the leader, if there is one. The caller holds mu.
func (m *consumer) send(ack kernel.Ack) {
	m.ledger.settled(ack)
	if m.at != nil {
		m.at.inner.Settle(ack.Outcome, ack.Partition, ack.First, ack.Last)
		m.requestConfirm()
	}
}

// sendQueued passes on the acks that have waited. The caller holds mu.
func (m *consumer) sendQueued() {
	for _, ack := range m.acks {
		m.send(ack)
	}
	m.acks = nil
}

// waits reports whether acks and QoS 2 calls are kept for the next leader. The caller holds mu.
func (m *consumer) waits() bool {
	return m.reason == nil && m.resume == nil && (m.at == nil || m.at.broken || m.at.link.paused.Load())
}

// flush passes on the acks and QoS 2 calls that no longer wait. The QoS 2 calls of a consumer that
// has left never wait, because no later leader knows its session. The caller holds mu.
func (m *consumer) flush() {
	waits := m.waits()
	if !waits {
		m.sendQueued()
	}
	if !waits || m.left {
		m.flushQoS2()
	}
}

// Commit implements Consumer.
func (m *consumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	m.mu.Lock()
	if err := m.awaitLeader(ctx); err != nil {
		m.mu.Unlock()
		return err
	}
	if m.reason == errReplaced {
		m.mu.Unlock()
		return errReplaced
	}
	a, replays := m.at, m.resume != nil
	lost := false
	for _, ack := range acks {
		lost = m.ledger.settled(ack) || lost
	}
	refusals := m.ledger.refusals
	m.requestConfirm()
	m.mu.Unlock()
	switch {
	case a == nil && replays:
		return nil // nothing is persisted
	case a == nil:
		return errFailover
	}
	err := a.inner.Commit(ctx, acks)
	if replays {
		return nil
	}
	if err != nil && kernel.Unserved(err) {
		err = m.commitAtNextLeader(ctx, a, refusals)
	}
	if err == nil && lost {
		return errFailover
	}
	return err
}

// commitAtNextLeader finishes a Commit whose attachment has failed. The consumer claims the records
// and repeats the acks when it joins again. refusals is ledger.refusals at the start of the Commit.
func (m *consumer) commitAtNextLeader(ctx context.Context, failed *attachment, refusals int) error {
	ctx, cancel := context.WithTimeout(ctx, m.group.client.leaderWait)
	defer cancel()
	for ctx.Err() == nil {
		m.mu.Lock()
		a := m.at
		replaced := m.reason == errReplaced
		lost := m.reason != nil || m.left || m.ledger.refusals != refusals
		attached := m.attached.Wait()
		m.mu.Unlock()
		if replaced {
			return errAcksInherited
		}
		if lost {
			return errFailover
		}
		if a == nil || a == failed {
			select {
			case <-attached:
			case <-ctx.Done():
			}
			continue
		}
		if err := a.inner.Commit(ctx, nil); err == nil || !kernel.Unserved(err) {
			return err
		}
		failed = a
	}
	return kernel.Errorf(kernel.CodeUnknown, "", "", "the outcome is unknown: %v", m.group.errNoLeader())
}

// awaitLeader waits until acks no longer wait. The caller holds mu, which is released meanwhile.
func (m *consumer) awaitLeader(ctx context.Context) error {
	if !m.waits() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.group.client.leaderWait)
	defer cancel()
	for m.waits() {
		if ctx.Err() != nil || m.left {
			return m.group.errNoLeader()
		}
		changed := m.attached.Wait()
		m.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		m.mu.Lock()
	}
	return nil
}

// Acquire implements Consumer. It waits for a leader.
func (m *consumer) Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error {
	var retry backoff
	for start := time.Now(); time.Since(start) < m.group.client.leaderWait; {
		m.mu.Lock()
		a := m.at
		stopped := m.stopped
		reason := m.reason
		attached := m.attached.Wait()
		m.mu.Unlock()
		switch {
		case reason != nil:
			return reason
		case a != nil:
			err := a.inner.Acquire(max, func(batch []kernel.Delivery, ready int64) {
				m.delivered(batch, 0)
				fn(batch, ready)
			})
			if err == nil || stopped || !kernel.Unserved(err) {
				return err
			}
		case stopped:
			return errLeft
		}
		retry.wait(context.Background(), attached, nil)
	}
	return m.group.errNoLeader()
}

// SetSharedPrefetch implements Consumer.
func (m *consumer) SetSharedPrefetch(pool *kernel.SharedPrefetch, held func() int) {
	m.op.Lock()
	defer m.op.Unlock()
	if m.req.Options.SharedPrefetch != nil {
		return
	}
	m.req.Options.SharedPrefetch = pool
	counted := false
	if a := m.current(); a != nil {
		a.inner.SetSharedPrefetch(pool, func() int {
			counted = true
			return held()
		})
	}
	if !counted { // there is no leader that could deliver
		pool.Add(held())
	}
}

// ReplayStart implements Consumer. After deliveries it returns the next offsets.
func (m *consumer) ReplayStart() []int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.resume)
}

// Stop implements Consumer.
func (m *consumer) Stop() {
	m.op.Lock()
	defer m.op.Unlock()
	m.mu.Lock()
	m.stop()
	a := m.at
	m.mu.Unlock()
	if a != nil {
		a.inner.Stop()
	}
}

// Leave implements Consumer.
func (m *consumer) Leave() {
	m.op.Lock()
	m.mu.Lock()
	m.left = true
	m.stop()
	a := m.at
	m.mu.Unlock()
	if a != nil {
		a.sendLeave()
	}
	m.op.Unlock()
	if a != nil {
		a.retire()
	}
}

// sendLeave leaves the share group after all acks, which requeues the other records. The caller
// holds consumer.op.
func (a *attachment) sendLeave() {
	m := a.consumer
	m.mu.Lock()
	m.sendQueued()
	m.mu.Unlock()
	a.inner.Leave()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ledger.held = recordSet{}
}

// Reacquire implements Consumer. Without a leader it takes nothing back.
func (m *consumer) Reacquire(records []kernel.RecordID) []bool {
	a := m.current()
	if a == nil {
		return make([]bool, len(records))
	}
	held := a.inner.Reacquire(records)
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, r := range records {
		if held[i] && m.claims() {
			m.ledger.held.add(r)
		}
	}
	return held
}

// Read implements Consumer. It does not wait for a leader.
func (m *consumer) Read(r kernel.RecordID, fn func(*kernel.View)) (bool, error) {
	if a := m.current(); a != nil {
		return a.inner.Read(r, fn)
	}
	return false, m.group.errNoLeader()
}
