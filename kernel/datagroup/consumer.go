package datagroup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// qos2Linger is how long a consumer that has left can finish its QoS 2 deliveries.
const qos2Linger = time.Minute

var (
	errExclusive = kernel.Errorf(kernel.CodeFenced, "", "", "exclusive consumer cancelled after a leader failover: other consumers may have received messages")
	errFailover  = kernel.Errorf(kernel.CodeUnavailable, "", "", "the leader of the queue has changed since the delivery")
	errLeft      = kernel.Errorf(kernel.CodeDropped, "", "", "the consumer has ended")
)

// consumer implements Consumer across leaders. It joins at each one with the credit that is left.
type consumer struct {
	qos2Methods
	group *group
	to    kernel.Receiver
	// session is JoinRequest.Group if the consumer is ordered, and otherwise empty.
	session string

	// op serializes joining and the calls that wait for delivery to pause or end. It guards req.
	op  sync.Mutex
	req JoinRequest

	mu       sync.Mutex
	at       *attachment     // nil without a leader
	attached kernel.Notifier // at or over has changed
	over     bool            // it does not join again
	reason   error           // why the leader has ended it, or nil
	received bool
	credit   int          // granted and not delivered
	withheld int          // failovers that wait for its siblings; meanwhile the leader gets no credit
	resume   []int64      // next offset by partition if it replays, else nil
	acks     []kernel.Ack // a Holder's acks that wait for a leader
	calls    *qos2State   // nil before the first QoS 2 call
	unacked  unacked
}

// attachment is a consumer's registration at one leader, and the Receiver that this leader calls.
type attachment struct {
	consumer *consumer
	link     *link
	inner    Consumer
	broken   bool // the leader has ended it, but the consumer continues; guarded by consumer.mu
}

// unacked tells the deliveries of earlier leaders from those of the current one. It only counts
// until a failover leaves some unacked.
type unacked struct {
	tracked bool                         // the consumer acks each delivery exactly once
	count   int64                        // from all leaders
	current map[kernel.RecordID]struct{} // nil unless some are from an earlier leader
}

// Join implements Group.
func (g *group) Join(ctx context.Context, req *JoinRequest, to kernel.Receiver) (Consumer, error) {
	if req.Options.Fetches { // the client finds the next leader itself
		if local := g.client.local(g.loc); local != nil {
			return local.Join(ctx, req, to)
		}
		return nil, rpc.ErrNotLeader
	}
	m := &consumer{group: g, to: to, req: *req}
	m.qos2Methods.caller = m
	if req.ordered() {
		m.session = req.Group
	}
	ctx, cancel := context.WithTimeout(ctx, g.client.leaderWait)
	defer cancel()
	if err := m.attach(ctx, false); err == rpc.ErrGone {
		return nil, kernel.Errorf(kernel.CodeNotFound, "", "", "the queue was deleted with its node")
	} else if err != nil {
		return nil, err
	}
	return m, nil
}

// attach joins at the current leader and waits for one until ctx ends.
func (m *consumer) attach(ctx context.Context, again bool) error {
	for retry := (backoff{}); ; {
		l, err := m.group.awaitLink(ctx)
		if err != nil {
			return err
		}
		if err = m.joinAt(ctx, l, again); err == nil {
			return nil
		}
		// A join that was cut short by the end of a term or of ctx may fail with any error.
		if ctx.Err() != nil {
			return m.group.errNoLeader()
		}
		if !kernel.Unserved(err) && l.ctx.Err() == nil {
			return err
		}
		retry.wait(ctx, l.ctx.Done(), nil)
	}
}

func (m *consumer) joinAt(ctx context.Context, l *link, again bool) error {
	m.op.Lock()
	defer m.op.Unlock()
	if m.isOver() {
		return nil
	}
	req := m.req
	holder, holds := m.to.(kernel.Holder)
	if again && holds {
		req.Held = m.addQueued(holder.Holding())
	}
	m.mu.Lock()
	req.Options.WasActive = req.Options.WasActive || m.received
	if m.resume != nil {
		replay := *req.Options.Replay
		replay.Resume, req.Options.Replay = slices.Clone(m.resume), &replay
	}
	m.mu.Unlock()

	a := &attachment{consumer: m, link: l}
	inner, err := l.join(ctx, &req, a)
	if err != nil {
		return err
	}
	a.inner, m.req.Held = inner, nil
	resume := slices.Clone(inner.ReplayStart())

	m.mu.Lock()
	defer m.mu.Unlock()
	m.at, m.resume = a, resume
	m.unacked.tracked = !holds && !req.Options.AutoSettle && resume == nil
	l.add(a)
	// The acks precede the credit, so they can settle only records that were reacquired.
	m.flush()
	m.restoreCredit()
	m.attached.Broadcast()
	if a.broken {
		go a.rejoin()
	}
	return nil
}

// restoreCredit gives a new leader the remaining credit, unless it is withheld. The caller holds mu.
func (m *consumer) restoreCredit() {
	if m.at != nil && m.withheld == 0 {
		m.at.inner.Credit(m.credit)
	}
}

// addQueued adds the records of the acks and binds that wait for a leader to held, because the
// Holder no longer lists them.
func (m *consumer) addQueued(held []kernel.RecordID) []kernel.RecordID {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, ack := range m.acks {
		for offset := ack.First; offset <= ack.Last; offset++ {
			held = append(held, kernel.RecordID{Partition: ack.Partition, Offset: offset})
		}
	}
	if m.calls != nil {
		for _, c := range m.calls.queued {
			if c.kind == datagrouppb.QoS2Call_BIND {
				held = append(held, c.record)
			}
		}
	}
	seen := make(map[kernel.RecordID]bool, len(held))
	return slices.DeleteFunc(held, func(id kernel.RecordID) bool {
		repeated := seen[id]
		seen[id] = true
		return repeated
	})
}

// detach ends the attachment and reports whether it was the consumer's current one. No delivery
// follows.
func (a *attachment) detach() bool {
	m := a.consumer
	m.op.Lock()
	defer m.op.Unlock()
	m.mu.Lock()
	current := m.at == a
	if current {
		m.at = nil
		m.failQoS2()
	}
	m.mu.Unlock()
	if !current {
		return false
	}
	a.link.remove(a)
	abandon(a.inner)
	m.mu.Lock()
	defer m.mu.Unlock()
	if u := &m.unacked; u.count > 0 {
		u.current = make(map[kernel.RecordID]struct{})
	}
	return true
}

// leave is detach for a consumer that does not join again.
func (a *attachment) leave() {
	if a.detach() && a.consumer.session != "" {
		a.link.moved(a.consumer.session)
	}
}

// withhold pauses delivery to one subscription of an MQTT session during a failover, by granting
// the new leader no credit. Call release after the rejoin: it waits until the session's other
// subscriptions have rejoined too, which preserves publish order, and then grants the credit.
func (a *attachment) withhold() (release func()) {
	m := a.consumer
	m.mu.Lock()
	defer m.mu.Unlock()
	m.withheld++
	return func() {
		if moved := a.link.moved(m.session); a.link.ctx.Err() != nil { // otherwise the siblings stay
			<-moved
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.withheld--
		m.restoreCredit()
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
	m, c := a.consumer, a.consumer.group.client
	if !a.detach() {
		return
	}
	if m.session != "" {
		release := a.withhold()
		defer release()
	}
	m.op.Lock()
	fenced := m.req.Options.Exclusive && m.group.loc.Process == 0 && m.ReplayStart() == nil
	m.op.Unlock()
	var err error = errExclusive
	for !fenced && !m.isOver() {
		ctx, cancel := context.WithTimeout(c.ctx, c.leaderWait)
		err = m.attach(ctx, true)
		cancel()
		if err == nil {
			return
		}
		if !kernel.Unserved(err) || c.ctx.Err() != nil {
			break
		}
	}
	m.op.Lock() // Ended must not follow Leave
	defer m.op.Unlock()
	m.end(err)
}

// end tells the consumer that it has ended, unless it knows.
func (m *consumer) end(reason error) {
	if _, first := m.finish(reason); reportsEnd(first, reason) && m.to != nil {
		m.to.Ended(reason)
	}
}

// reportsEnd reports whether a consumer is told that it has ended. One that has stopped is told
// only of a timeout, because its later acks have no effect.
func reportsEnd(running bool, reason error) bool {
	return running || kernel.CodeOf(reason) == kernel.CodeTimeout
}

// finish keeps the consumer from joining again. It returns the attachment, which may be nil, and
// whether this was the first call.
func (m *consumer) finish(reason error) (a *attachment, first bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	first = !m.over
	if first {
		m.over, m.reason = true, reason
		m.flush()
		m.attached.Broadcast()
	}
	return m.at, first
}

func (m *consumer) isOver() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.over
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
	m.received = m.received || len(batch) > 0
	if m.unacked.tracked {
		m.unacked.count += int64(len(batch))
	}
	if m.resume == nil && m.unacked.current == nil {
		return
	}
	for _, d := range batch {
		if m.resume == nil {
			m.unacked.current[kernel.RecordID{Partition: d.Partition, Offset: d.Offset}] = struct{}{}
			continue
		}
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

// Holding implements kernel.Holder. Leaders use JoinRequest.Held instead.
func (a *attachment) Holding() []kernel.RecordID { return nil }

// Lost implements kernel.Holder.
func (a *attachment) Lost(records []kernel.RecordID) {
	m := a.consumer
	if to, ok := m.to.(kernel.Holder); ok && len(records) > 0 {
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
	if m.at != nil && m.withheld == 0 {
		m.at.inner.Credit(n)
	}
}

// Settle implements Consumer.
func (m *consumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	ack := kernel.Ack{Outcome: o, Partition: partition, First: first, Last: last}
	if _, holds := m.to.(kernel.Holder); holds && m.waits() {
		m.acks = append(m.acks, ack)
		return
	}
	var one [1]kernel.Ack
	for _, ack := range m.unacked.filter(one[:0], ack) {
		if m.at != nil {
			m.at.inner.Settle(o, partition, ack.First, ack.Last)
		}
	}
}

// waits reports whether QoS 2 calls and a Holder's acks are kept for the next leader. The caller
// holds mu.
func (m *consumer) waits() bool {
	return !m.over && (m.at == nil || m.at.broken || m.at.link.paused.Load())
}

// flush passes on the acks and QoS 2 calls that no longer wait. The caller holds mu.
func (m *consumer) flush() {
	if m.waits() {
		return
	}
	for _, ack := range m.acks {
		if m.at != nil {
			m.at.inner.Settle(ack.Outcome, ack.Partition, ack.First, ack.Last)
		}
	}
	m.acks = nil
	m.flushQoS2()
}

// filter counts the records of ack as acked and appends the parts that the current leader has
// delivered to dst.
func (u *unacked) filter(dst []kernel.Ack, ack kernel.Ack) []kernel.Ack {
	if u.tracked && ack.Outcome != kernel.Renew && ack.Last >= ack.First {
		u.count = max(u.count-(ack.Last-ack.First+1), 0)
	}
	if u.current == nil {
		return append(dst, ack)
	}
	start := len(dst)
	for offset := ack.First; offset <= ack.Last && len(u.current) > 0; offset++ {
		id := kernel.RecordID{Partition: ack.Partition, Offset: offset}
		if _, ok := u.current[id]; !ok {
			continue
		}
		if ack.Outcome != kernel.Renew {
			delete(u.current, id)
		}
		if n := len(dst); n > start && dst[n-1].Last+1 == offset {
			dst[n-1].Last++
		} else {
			dst = append(dst, kernel.Ack{Outcome: ack.Outcome, Partition: ack.Partition, First: offset, Last: offset})
		}
	}
	if u.count <= int64(len(u.current)) {
		u.current = nil
	}
	return dst
}

// Commit implements Consumer.
func (m *consumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	var valid []kernel.Ack
	m.mu.Lock()
	a, replays := m.at, m.resume != nil
	for _, ack := range acks {
		valid = m.unacked.filter(valid, ack)
	}
	m.mu.Unlock()
	switch {
	case a == nil && replays:
		return nil // nothing is persisted
	case a == nil:
		return errFailover
	}
	err := a.inner.Commit(ctx, valid)
	switch {
	case replays:
		return nil
	case err == nil && !slices.Equal(valid, acks):
		return errFailover
	}
	return err
}

// Acquire implements Consumer. It waits for a leader.
func (m *consumer) Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error {
	var retry backoff
	for start := time.Now(); time.Since(start) < m.group.client.leaderWait; {
		m.mu.Lock()
		a := m.at
		over := m.over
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
			if err == nil || over || !kernel.Unserved(err) {
				return err
			}
		case over:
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
	if a, _ := m.finish(nil); a != nil {
		a.inner.Stop()
	}
}

// Leave implements Consumer.
func (m *consumer) Leave() {
	m.op.Lock()
	a, _ := m.finish(nil)
	if a != nil {
		a.inner.Leave()
	}
	m.op.Unlock()
	m.mu.Lock()
	linger := m.calls.unfinished()
	m.mu.Unlock()
	switch {
	case a == nil:
	case linger:
		time.AfterFunc(qos2Linger, a.leave)
	default:
		a.leave()
	}
}

// Reacquire implements Consumer. Without a leader it takes nothing back.
func (m *consumer) Reacquire(records []kernel.RecordID) []bool {
	if a := m.current(); a != nil {
		return a.inner.Reacquire(records)
	}
	return make([]bool, len(records))
}

// Read implements Consumer. It does not wait for a leader.
func (m *consumer) Read(r kernel.RecordID, fn func(*kernel.View)) (bool, error) {
	if a := m.current(); a != nil {
		return a.inner.Read(r, fn)
	}
	return false, m.group.errNoLeader()
}
