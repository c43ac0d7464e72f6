package store

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// Work limits per shard step.
const (
	pumpBudget = 256 // records delivered by one share before the next one's turn
	pumpShares = 64  // shares served before the mailbox is checked again
)

// shard owns the windows and dispatch of its topics. Durable state follows state machine
// events; the rest exists only on the leader. One goroutine steps it and calls all
// receivers.
type shard struct {
	isFenced       func(session string, epoch uint64) bool   // see fsm.Machine.IsFenced
	shareGroupInfo func(ShareGroupID) (ShareGroupInfo, bool) // see fsm.Machine.ShareGroupInfo

	index   int
	clock   clock
	prop    *proposer
	metrics *Metrics

	restores kernel.Restores
	discards *kernel.Discards

	log    zerolog.Logger
	ahead  int // policies' ReadAhead
	manual bool

	box inbox

	term              uint64 // 0 while not leading
	topics            []*topic
	runQueue          []*shareGroup // groups with records to deliver
	spare             []*shareGroup
	touched           []*shareGroup
	ticks             uint64
	stalled           []*shareGroup // whose records could not be read; the next tick tries again
	trims             []*partition  // whose floors have moved
	watched           []*shareGroup // that have reserved ahead
	timed             []*shareGroup // whose consumers may time out
	locked            []*shareGroup // that have records with a lock timeout
	refilling         refillWaits
	remote            remoteWaits
	dues              dueHeap
	deadLetters       *deadLetterWorker
	deadLetterRetries []*shareGroup // groups whose dead letters wait for the next tick
	holding           []*shareGroup // groups that may have held dead letters

	qos2Ops []byte     // this step's QoS 2 operations
	waits   []qos2Wait // consumers to notify of their commit
	changes []byte     // scratch for handleQoS2

	budget    *budget                     // of the node
	evictable atomic.Pointer[budgetUsage] // as of the last sweep; nil unless budget.over

	paused   bool // see Replica.PauseDelivery
	finished bool // nothing is delivered any more
	claims   claimPeriod

	fetcher *repair.Fetcher // nil for an in-memory group
	lease   func() int64    // see raftgroup.Group.Lease; nil without peers
	lapsed  bool            // the lease had lapsed at the last check
	held    []*acquisition  // acquires waiting for the lease

	// Scratch of one step.
	settlement sharegroup.Settlement
	applied    sharegroup.Settlement
	encoded    []byte
	section    []byte
	cuts       []trimRequest // trims of this step
	urgent     bool
	dead       []sharegroup.Dead
	views      []record.View
	batch      []kernel.Delivery
	bytes      int              // of the records in batch
	parts      []sharegroup.Run // see read
	recalled   atomic.Bool      // a consumer has taken back credit
}

func newShard(index int, c clock, p *proposer, m *Metrics) *shard {
	return &shard{
		index: index, clock: c, prop: p, metrics: m,
		box: inbox{wake: make(chan struct{}, 1)},
	}
}

// inbox queues a shard's events and consumers with pending requests.
type inbox struct {
	mu        sync.Mutex
	events    []event
	consumers []*Consumer
	spareE    []event
	spareM    []*Consumer
	closed    bool
	wake      chan struct{} // capacity 1
}

func (b *inbox) add(events []event, m *Consumer) bool {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return false
	}
	was := len(b.events) + len(b.consumers)
	b.events = append(b.events, events...)
	if m != nil {
		b.consumers = append(b.consumers, m)
	}
	b.mu.Unlock()
	if was == 0 {
		kernel.Signal(b.wake)
	}
	return true
}

func (b *inbox) take() ([]event, []*Consumer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	events, consumers := b.events, b.consumers
	b.events, b.consumers = b.spareE[:0], b.spareM[:0]
	b.spareE, b.spareM = nil, nil
	return events, consumers
}

func (b *inbox) give(events []event, consumers []*Consumer) {
	const keep = 1 << 13
	clear(events)
	clear(consumers)
	b.mu.Lock()
	defer b.mu.Unlock()
	if cap(events) <= keep {
		b.spareE = events[:0]
	}
	if cap(consumers) <= keep {
		b.spareM = consumers[:0]
	}
}

func (b *inbox) close() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	kernel.Signal(b.wake)
}

func (s *shard) post(events []event) {
	if len(events) > 0 {
		s.box.add(events, nil)
	}
}

func (s *shard) enlist(m *Consumer) { s.box.add(nil, m) }

// ask posts a function to be run by the shard; false if it has ended.
func (s *shard) ask(fn func()) bool {
	return s.box.add([]event{{call: fn}}, nil)
}

// call runs a function on the shard and waits for it; false if it has ended.
func (s *shard) call(fn func()) bool {
	done := make(chan error, 1)
	if !s.ask(func() { fn(); done <- nil }) {
		return false
	}
	return s.await(done) == nil
}

// await waits for a posted function's result. In tests without drivers it steps the
// shard.
func (s *shard) await(done <-chan error) error {
	if s.manual {
		for s.step() {
			select {
			case err := <-done:
				return err
			default:
			}
		}
	}
	return <-done
}

// step processes the inbox and part of the run queue. It returns false if idle.
func (s *shard) step() bool {
	now := s.clock.mono()
	busy := s.drainInbox(now) || len(s.runQueue) > 0 && !s.lapsed
	busy = s.expireDue() || busy
	s.serve(now)
	s.collect()
	return busy
}

// drainInbox processes all queued items and reports whether there were any.
func (s *shard) drainInbox(now int64) bool {
	events, consumers := s.box.take()
	for _, m := range consumers { // first, so that acks precede the same consumer's calls
		s.processRequests(m, now)
	}
	for i := range events {
		s.handle(&events[i])
	}
	s.box.give(events, consumers)
	return len(events)+len(consumers) > 0
}

// touch notes that a share has changed in this step.
func (s *shard) touch(sh *shareGroup) {
	if !sh.touched {
		sh.touched = true
		s.touched = append(s.touched, sh)
	}
}

// queue adds a group to the run queue.
func (s *shard) queue(sh *shareGroup) {
	s.touch(sh)
	if !sh.queued && !sh.stalled && sh.active && !s.finished {
		sh.queued = true
		s.runQueue = append(s.runQueue, sh)
	}
}

// processRequests applies a consumer's queued credit and acks.
func (s *shard) processRequests(m *Consumer, now int64) {
	credit, acks, qos2Requests := m.fetch()
	sh := m.share
	if sh.gone || sh.consumers[m.id] != m {
		s.handleQoS2(m, qos2Requests, now) // finish started QoS 2 exchanges
		s.leavePrefetch(m)
		return
	}
	for i := range acks {
		s.settle(m, &acks[i], now)
	}
	s.handleQoS2(m, qos2Requests, now)
	if m.units != nil {
		s.credited(m, credit)
		return
	}
	if left := sh.group.Credit(m.id) + credit; left < 0 {
		m.addDebt(-left)
	}
	if credit != 0 {
		sh.group.Grant(m.id, credit) //nolint:errcheck // the consumer is known to the group
	}
	s.queue(sh)
}

// outcomes maps kernel outcomes to sharegroup's. A requeue counts as a failure.
var outcomes = [...]sharegroup.Outcome{
	kernel.Accept:  sharegroup.Accept,
	kernel.Release: sharegroup.Return,
	kernel.Nack:    sharegroup.Nack,
	kernel.Fail:    sharegroup.Fail,
	kernel.Reject:  sharegroup.Reject,
	kernel.Renew:   sharegroup.Renew,
	kernel.Cancel:  sharegroup.Cancel,
}

func (s *shard) settle(m *Consumer, a *kernel.Ack, now int64) {
	if int(a.Outcome) >= len(outcomes) {
		return
	}
	if g := m.share.stale[m.id]; len(g) > 0 {
		g.filterAcks(a, func(rest *kernel.Ack) { s.settleHeld(m, rest, now) })
		return
	}
	s.settleHeld(m, a, now)
}

func (s *shard) settleHeld(m *Consumer, a *kernel.Ack, now int64) {
	res, err := m.share.group.Settle(a.Partition, sharegroup.Ack{
		Consumer: m.id, First: a.First, Last: a.Last, Outcome: outcomes[a.Outcome],
	}, now)
	if err == nil && (a.Outcome == kernel.Accept || a.Outcome == kernel.Reject) {
		m.share.stat.settled.Add(uint64(res.Records))
		s.metrics.Settled.Add(uint64(res.Records))
	}
}

// serve delivers for the queued groups in round-robin order.
func (s *shard) serve(now int64) {
	line := s.runQueue
	if len(line) == 0 && len(s.held) == 0 || !s.hasLease() {
		return
	}
	s.resume()
	n := min(len(line), pumpShares)
	s.runQueue = append(s.spare[:0], line[n:]...)
	for _, sh := range line[:n] {
		sh.queued = false
		if sh.active {
			s.pump(sh, now)
		}
		if s.recalled.Swap(false) {
			s.drainInbox(now) // apply withdrawn credit before the next group
		}
	}
	clear(line)
	s.spare = line[:0]
}

// pump hands out records of one share.
func (s *shard) pump(sh *shareGroup, now int64) {
	s.releaseRetries(sh)
	if s.rank(sh) || s.readKeys(sh) {
		s.retry(sh)
	}
	if sh.withheld || sh.deadLetterCapacity() == 0 { // resumes when the claims end or a dead-letter batch completes
		s.touch(sh)
		return
	}
	active := sh.group.Active()
	s.lend(sh)
	outs, more := sh.group.Pump(now, pumpBudget)
	for i := range outs {
		s.deliver(sh, sh.consumers[outs[i].Consumer], outs[i].Runs, now)
	}
	s.repay(sh)
	s.serveFetches(sh, more, now)
	if sh.group.AwaitsRefill() || sh.group.AwaitsDrain() {
		s.refilling.add(sh)
	}
	if len(outs) > 0 {
		s.releaseBuffers(sh)
	}
	if more || sh.needsKeys() || sh.group.Active() != active { // a new active consumer may need shared prefetch
		s.queue(sh)
	}
	s.touch(sh)
}

// collect proposes the changed groups' settlements and publishes their statistics.
func (s *shard) collect() {
	for _, sh := range s.touched {
		sh.touched = false
		if sh.gone {
			continue
		}
		if sh.enforced {
			s.enforceLimits(sh)
		}
		if sh.group != nil && sh.group.IsDirty() {
			s.encodeSettlements(sh)
		}
		if len(sh.deadLetters) > 0 {
			s.sendDeadLetters(sh)
		}
		sh.notifyDeadLettersDone()
		sh.publish()
	}
	clear(s.touched)
	s.touched = s.touched[:0]
	s.commitQoS2()
	s.commitTrims()
	if len(s.section) > 0 || s.urgent {
		s.prop.settle(s.term, s.section, s.urgent)
		s.section, s.urgent = s.section[:0], false
	}
}

// encodeSettlements encodes the settlements of a share.
func (s *shard) encodeSettlements(sh *shareGroup) {
	for w := range sh.group.Dirty() {
		s.dead = w.TakeDead(s.dead[:0])
		s.collectDead(sh, w.Partition())
		// The mark that blocks delivery may be in this settlement or in a delayed one.
		s.urgent = s.urgent || w.Blocked() || w.ReleasesKeys() || w.Delays()
		taken := w.Take(&s.settlement)
		if w.Ahead() {
			s.watch(sh)
		}
		if !taken {
			continue
		}
		part := sh.window(w.Partition()).part
		s.encoded = s.settlement.AppendTo(s.encoded[:0])
		s.section = entry.AppendSettlementSection(s.section, sh.ID, part.ID, s.encoded)
	}
}

// settled applies a settlement of the log to the durable layer.
func (s *shard) settled(sh *shareGroup, p *partition, data []byte) error {
	w := sh.window(p.Index)
	if sh.gone || w == nil {
		return nil
	}
	st := &s.applied // windows swap slices with s.settlement
	rest, err := sharegroup.DecodeSettlement(data, st)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%w: %d bytes after a settlement", entry.ErrFormat, len(rest))
	}
	if err != nil {
		return err
	}
	floor := w.AckFloor()
	var skipped int64 // unsettled records that a seek moves past
	if st.Seek && st.Epoch == w.Epoch()+1 {
		sh.markStale(w)
		skipped = w.Unsettled(st.SeekTo)
	}
	if w.Apply(st) && st.Seek {
		s.countDiscarded(sh, kernel.DiscardPurged, skipped)
		w.onSeek()
		w.exclude(0)
	}
	s.endSettledAbandoned(sh, w)
	if w.AckFloor() != floor {
		s.floorMoved(w.part)
	}
	s.queue(sh)
	s.retry(sh)
	return nil
}

// extended notifies the active groups of new records.
func (s *shard) extended(p *partition, expiring int64) {
	if prioritized := p.Prioritized.Load(); expiring > p.trim.expiring || prioritized > p.trim.prioritized {
		p.trim.expiring, p.trim.prioritized = max(p.trim.expiring, expiring), prioritized
		for _, sh := range p.topic.state.shares {
			s.updateEnforcement(sh)
		}
	}
	for _, sh := range p.topic.state.active {
		if w := sh.window(p.Index); w != nil {
			if sh.enforced {
				s.reserveForWaiting(sh, w, p.visibleEnd())
			}
			w.extend()
			s.queue(sh)
		}
	}
}

func (s *shard) addPartition(p *partition) {
	l := &p.topic.state
	if len(l.parts) == 0 {
		l.at = len(s.topics)
		s.topics = append(s.topics, p.topic)
	}
	l.parts = append(l.parts, p)
}

// dropTopic forgets a topic; its shares have gone before.
func (s *shard) dropTopic(t *topic) {
	last := len(s.topics) - 1
	moved := s.topics[last]
	s.topics[t.state.at], moved.state.at = moved, t.state.at
	s.topics[last] = nil
	s.topics = s.topics[:last]
	t.state = topicState{}
}

func (s *shard) addShare(sh *shareGroup) {
	if s.ahead > 0 {
		sh.policy.ReadAhead = s.ahead
	}
	sh.topic.state.shares = addShare(sh.topic.state.shares, sh)
}

func (s *shard) addWindow(sh *shareGroup, w *window) {
	w.known = w.part.visibleEnd()
	w.exclude(0)
	s.endFetches(sh, nil) // they did not ask for this partition
	sh.add(w)
	if sh.group != nil {
		sh.group.Lead(w.part.Index, w.Window, s.term, w.known)
		w.extend()
	}
	s.updateEnforcement(sh)
	s.guard(sh)
	s.touch(sh)
}

// dropShare ends a share for good.
func (s *shard) dropShare(sh *shareGroup) {
	if sh.gone {
		return
	}
	s.countDeleted(sh)
	s.endConsumers(sh, kernel.Errorf(kernel.CodeDropped, "group", sh.Address().Group, "the queue or group was deleted"))
	sh.gone = true
	sh.windows = nil
	sh.group = nil
	sh.deadLetters = nil
	sh.deadLetterBatch = nil
	sh.heldDeadLetters = nil
	sh.notifyDeadLettersDone()
	sh.sessionHolders = nil
	sh.bound = nil
	sh.abandoned = nil
	l := &sh.topic.state
	l.shares = removeShare(l.shares, sh)
	s.floorsMoved(sh.topic)
	sh.stat.ready.Store(0)
	sh.stat.held.Store(0)
	sh.stat.delayed.Store(0)
	sh.stat.seen.Store(-1)
	sh.stat.consumers.Store(0)
}

// endConsumers ends all consumers of a group.
func (s *shard) endConsumers(sh *shareGroup, reason error) {
	s.endFetches(sh, reason)
	ids := make([]sharegroup.ConsumerID, 0, len(sh.consumers))
	for id := range sh.consumers {
		ids = append(ids, id)
	}
	slices.Sort(ids) // histories replay in the same order
	for _, id := range ids {
		s.leavePrefetch(sh.consumers[id])
		sh.consumers[id].End(reason)
	}
	for _, a := range sh.parked {
		a.done <- reason
	}
	sh.consumers = nil
	sh.stale = nil
	sh.parked = nil
	s.unguard(sh)
	s.dues.remove(sh)
	sh.enforced = false
	s.deactivate(sh)
}

// subscribe notifies the group of future appends.
func (s *shard) subscribe(sh *shareGroup) {
	if !sh.active {
		sh.active = true
		sh.topic.state.active = addShare(sh.topic.state.active, sh)
		sh.extend()
	}
}

func (s *shard) deactivate(sh *shareGroup) {
	sh.active = false
	l := &sh.topic.state
	l.active = removeShare(l.active, sh)
}

// lead starts serving, after all earlier entries are applied. Unused groups stay in
// follower state.
func (s *shard) lead(term uint64) {
	s.stepDown(errNotLeading)
	s.term = term
	s.claims.open = s.claims.enabled
	for _, t := range s.topics {
		for _, p := range t.state.parts {
			p.trim.asked = 0 // an earlier term's trim may have been lost
		}
		s.floorsMoved(t)
		for _, sh := range t.state.shares {
			s.releaseInheritedMarks(sh)
			s.updateEnforcement(sh)
			s.guard(sh)
		}
	}
	s.collect() // publish ready counts before announcing leadership
}

// activate switches a group's windows to leader state.
func (s *shard) activate(sh *shareGroup) {
	if sh.group != nil {
		return
	}
	sh.group = sharegroup.NewGroup(sh.policy)
	sh.group.SetClock(s.clock.wall)
	for _, w := range sh.windows {
		w.known = w.part.visibleEnd()
		sh.group.Lead(w.part.Index, w.Window, s.term, w.known)
		w.extend()
	}
	s.reacquireBound(sh)
	s.claims.add(sh)
	s.reviewClaims(sh)
}

// stepDown drops all in-flight state and ends all consumers.
func (s *shard) stepDown(reason error) {
	if s.term == 0 {
		return
	}
	s.term = 0
	s.lapsed, s.paused = false, false
	for _, sh := range s.claims.close() {
		sh.stopWaiting()
	}
	s.section = s.section[:0]
	s.urgent = false
	s.cuts = s.cuts[:0]
	s.clearTrimQueue()
	s.commitQoS2() // fails, which notifies the waiters
	for _, t := range s.topics {
		for _, sh := range t.state.shares {
			if sh.group == nil {
				continue
			}
			s.endConsumers(sh, reason)
			for _, w := range sh.windows {
				sh.group.Unlead(w.part.Index)
				w.reservedTo = 0
				w.keyCursor = nil
			}
			sh.group = nil
			sh.deadLetters = nil
			sh.deadLetterBatch = nil
			sh.sessionHolders = nil
			sh.heldDeadLetters = nil
			sh.deadLetterBytes = 0
			sh.notifyDeadLettersDone()
			s.touch(sh)
		}
	}
	s.resume() // fails the waiting acquires
}

// join adds a consumer.
func (s *shard) join(sh *shareGroup, conn kernel.ConnectionID, opt kernel.ConsumerOptions, to kernel.Receiver) (*Consumer, error) {
	if sh.gone {
		return nil, fsm.ShareGroupNotFound(sh.ID)
	}
	if s.term == 0 {
		return nil, errNotLeading
	}
	s.activate(sh)
	id, err := sh.group.Join(sharegroup.Options{
		Exclusive: opt.Exclusive, Pull: opt.Pull, Batch: opt.Fetches, Unthrottled: opt.AutoSettle, Connection: uint64(conn),
		Priority: opt.Priority, WasActive: opt.WasActive, Since: opt.Since, Timeout: int64(max(opt.Timeout, 0)),
	})
	if errors.Is(err, sharegroup.ErrExclusive) {
		return nil, kernel.Errorf(kernel.CodeAccessRefused, "group", sh.Address().Group, "conflict with an exclusive consumer")
	}
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeInternal, "group", sh.Address().Group, "%v", err)
	}
	m := &Consumer{share: sh, shard: s, id: id, to: to, auto: opt.AutoSettle, pull: opt.Pull, fetches: opt.Fetches, tag: opt.Tag, priority: opt.Priority}
	if opt.Session != "" {
		m.session = kernel.SessionName(sh.Address().Tenant, opt.Session)
	}
	if sh.consumers == nil {
		sh.consumers = make(map[sharegroup.ConsumerID]*Consumer)
	}
	sh.consumers[id] = m
	if sh.group.Timeout(id) > 0 {
		s.watchTimeouts(sh)
	}
	m.rampUp.start(sh.group, id, &opt)
	s.joinPrefetch(m, opt.SharedPrefetch)
	s.subscribe(sh)
	s.queue(sh)
	sh.publish() // Leave and Stats count it from now on
	return m, nil
}

// leave removes a consumer after processing its queued acks.
func (s *shard) leave(m *Consumer) {
	sh := m.share
	if sh.gone || sh.consumers[m.id] != m {
		return
	}
	s.processRequests(m, s.clock.mono()) // it may have acked since this step began
	s.leavePrefetch(m)
	s.endFetch(m, errNotLeading)
	sh.group.Leave(m.id, true) //nolint:errcheck // the consumer is known to the group
	delete(sh.consumers, m.id)
	delete(sh.stale, m.id)
	s.closeSessionHolder(sh, m.session, false)
	if len(s.qos2Ops) > 0 {
		s.collect() // its session may be forgotten next
	}
	if len(sh.consumers) == 0 && len(sh.sessionHolders) > 0 {
		sh.group.Exact()
	}
	s.queue(sh)
	sh.publish()
	if len(sh.consumers) == 0 && !sh.enforced {
		s.deactivate(sh)
	}
}

func (s *shard) stopMember(m *Consumer) {
	if sh := m.share; !sh.gone && sh.consumers[m.id] == m {
		s.processRequests(m, s.clock.mono())
		s.leavePrefetch(m)
		sh.group.Stop(m.id) //nolint:errcheck // the consumer is known to the group
		s.queue(sh)
		sh.publish()
	}
}

// tick does periodic work.
func (s *shard) tick() {
	s.ticks++
	for _, sh := range s.stalled {
		sh.stalled = false
		if !sh.gone {
			s.queue(sh)
		}
	}
	clear(s.stalled)
	s.stalled = s.stalled[:0]
	s.retryDeadLetters()
	s.checkTimeouts()
	s.expireLocks()
	for _, sh := range s.refilling.take() {
		s.queue(sh)
	}
	s.lowerMarks()
	s.sweep()
}
