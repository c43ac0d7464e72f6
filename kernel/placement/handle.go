package placement

import (
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// topicState is a shard's state for one topic.
type topicState struct {
	at     int // place in the shard's list
	parts  []*partition
	shares []*shareGroup
	active []*shareGroup // groups with consumers, which are notified of appends immediately
}

// handle processes one event.
func (s *shard) handle(e *event) {
	switch e.kind {
	case evExtended:
		s.extended(e.part, e.n)
	case evSettled:
		if err := s.settled(e); err != nil {
			s.log.Error().Err(err).Uint64("group", uint64(e.share.id)).Msg("failed to decode a settlement in the log; messages may be redelivered")
		}
	case evTrimmed:
		s.trimmed(e.part, e.n)
	case evPartition:
		s.addPartition(e.part)
	case evGroup:
		s.addShare(e.share)
	case evWindow:
		s.addWindow(e.share, &window{Window: e.window, part: e.part})
	case evOwner:
		e.share.owner = e.on
		s.floorsMoved(e.share.topic)
	case evRetention:
		e.part.trim.retention = e.retention
		s.floorMoved(e.part)
	case evLimits:
		s.applyLimits(e.share, e.limits)
	case evDropped:
		s.dropShare(e.share)
	case evTopicDropped:
		s.dropTopic(e.topic)
	case evLead:
		s.lead(uint64(e.n))
		e.call()
	case evUnlead:
		s.stepDown(errNotLeading)
	case evSnapshot:
		s.snapshot(e.snapshot)
	case evBound, evUnbound, evForgotten:
		s.onQoS2Event(e)
	case evTick:
		s.tick()
	case evLease: // paused deliveries resume in this step
	case evCall:
		e.call()
	}
}

// extended tells the active shares about new records.
func (s *shard) extended(p *partition, expiring int64) {
	if expiring > p.trim.expiring {
		p.trim.expiring = expiring
		for _, sh := range p.topic.state.shares {
			s.updateEnforcement(sh)
		}
	}
	for _, sh := range p.topic.state.active {
		if w := sh.window(p.index); w != nil {
			if sh.enforced {
				s.reserveForWaiting(sh, w, p.log.End())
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
	w.known = w.part.log.End()
	sh.add(w)
	if sh.group != nil {
		sh.group.Lead(w.part.index, w.Window, s.term, w.known)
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
	s.endConsumers(sh, kernel.Errorf(kernel.CodeDropped, "group", sh.spec.Address.Group, "the queue or group was deleted"))
	sh.gone = true
	sh.windows, sh.group, sh.deadLetters, sh.deadLetterBatch = nil, nil, nil, nil
	sh.notifyDeadLettersDone()
	sh.sessionHolders, sh.bound, sh.abandoned = nil, nil, nil
	l := &sh.topic.state
	l.shares = removeShare(l.shares, sh)
	s.floorsMoved(sh.topic)
	sh.stat.ready.Store(0)
	sh.stat.held.Store(0)
	sh.stat.seen.Store(-1)
	sh.stat.consumers.Store(0)
}

// endConsumers ends all consumers of a group.
func (s *shard) endConsumers(sh *shareGroup, reason error) {
	ids := make([]sharegroup.ConsumerID, 0, len(sh.consumers))
	for id := range sh.consumers {
		ids = append(ids, id)
	}
	slices.Sort(ids) // histories replay in the same order
	for _, id := range ids {
		s.leavePrefetch(sh.consumers[id])
		sh.consumers[id].end(reason)
	}
	for _, a := range sh.parked {
		a.done <- reason
	}
	sh.consumers, sh.stale, sh.parked = nil, nil, nil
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
	for _, t := range s.topics {
		for _, p := range t.state.parts {
			p.trim.asked = 0 // an earlier term's trim may have been lost
		}
		s.floorsMoved(t)
		for _, sh := range t.state.shares {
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
	for _, w := range sh.windows {
		w.known = w.part.log.End()
		sh.group.Lead(w.part.index, w.Window, s.term, w.known)
	}
	s.reacquireBound(sh)
}

// stepDown drops all in-flight state and ends all consumers.
func (s *shard) stepDown(reason error) {
	if s.term == 0 {
		return
	}
	s.term = 0
	s.lapsed = false
	s.section, s.urgent, s.cuts = s.section[:0], false, s.cuts[:0]
	s.clearTrimQueue()
	s.commitQoS2() // fails, which notifies the waiters
	for _, t := range s.topics {
		for _, sh := range t.state.shares {
			if sh.group == nil {
				continue
			}
			s.endConsumers(sh, reason)
			for _, w := range sh.windows {
				sh.group.Unlead(w.part.index)
				w.reservedTo = 0
			}
			sh.group, sh.deadLetters, sh.deadLetterBatch, sh.sessionHolders = nil, nil, nil, nil
			sh.deadLetterBytes = 0
			sh.notifyDeadLettersDone()
			s.touch(sh)
		}
	}
	s.resume() // fails the waiting acquires
}

// join adds a member.
func (s *shard) join(sh *shareGroup, opt kernel.ConsumerOptions, to kernel.Receiver) (*Consumer, error) {
	if sh.gone {
		return nil, noGroup(sh.id)
	}
	if s.term == 0 {
		return nil, errNotLeading
	}
	s.activate(sh)
	id, err := sh.group.Join(sharegroup.Options{Exclusive: opt.Exclusive, Pull: opt.Pull})
	if errors.Is(err, sharegroup.ErrExclusive) {
		return nil, kernel.Errorf(kernel.CodeAccessRefused, "group", sh.spec.Address.Group, "conflict with an exclusive consumer")
	}
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeInternal, "group", sh.spec.Address.Group, "%v", err)
	}
	m := &Consumer{share: sh, shard: s, id: id, to: to, auto: opt.AutoSettle, pull: opt.Pull, tag: opt.Tag}
	if opt.Session != "" {
		m.session = kernel.SessionName(sh.spec.Address.Tenant, opt.Session)
	}
	if sh.consumers == nil {
		sh.consumers = make(map[sharegroup.ConsumerID]*Consumer)
	}
	sh.consumers[id] = m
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
	sh.group.Leave(m.id, true) //nolint:errcheck // it is a member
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
		sh.group.Stop(m.id) //nolint:errcheck // it is a member
		s.queue(sh)
		sh.publish()
	}
}

// purge archives a group's ready records and proposes the settlement. A following
// barrier shows when it is applied.
func (s *shard) purge(sh *shareGroup) (n int64, err error) {
	if sh.gone {
		return 0, noGroup(sh.id)
	}
	if s.term == 0 {
		return 0, errNotLeading
	}
	s.activate(sh)
	sh.extend()
	for _, w := range sh.windows {
		k, _ := w.Purge()
		n += k
	}
	s.touch(sh)
	s.collect()
	return n, nil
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
	s.lowerMarks()
	s.sweep()
}
