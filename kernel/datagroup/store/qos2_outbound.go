package store

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// A bound record moves to its session's holder: a pull consumer that survives
// connections. After a restart or failover the holders reacquire their records before
// any delivery.

// qos2Request is a consumer's QoS 2 operation on a record.
type qos2Request struct {
	op        byte
	reject    bool // with OpAccept: reject the record and free the packet ID
	id        kernel.QoS2ID
	partition int32
	offset    int64
}

// SetEpoch names the consumer's attachment to its session. BindQoS2 fails with CodeFenced
// once FenceSession has replaced it.
func (m *Consumer) SetEpoch(epoch uint64) { m.epoch.Store(epoch) }

// BindQoS2 binds an acquired record to the consumer's session. The binding is durable
// once kernel.QoS2Receiver.Bound is called. The consumer must have joined with a
// Session. None of the QoS 2 methods blocks.
func (m *Consumer) BindQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.qos2Action(qos2Request{op: fsm.OpBind, id: id, partition: partition, offset: offset})
}

// AcceptQoS2 acks a bound record; Received is called when that is durable.
func (m *Consumer) AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.qos2Action(qos2Request{op: fsm.OpAccept, id: id, partition: partition, offset: offset})
}

// RejectQoS2 rejects a bound record and frees its packet ID.
func (m *Consumer) RejectQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.qos2Action(qos2Request{op: fsm.OpAccept, reject: true, id: id, partition: partition, offset: offset})
}

// CompleteQoS2 frees the packet ID of an accepted record.
func (m *Consumer) CompleteQoS2(id kernel.QoS2ID) {
	m.qos2Action(qos2Request{op: fsm.OpComplete, id: id})
}

func (m *Consumer) qos2Action(a qos2Request) {
	m.mu.Lock()
	m.qos2Requests = append(m.qos2Requests, a)
	enlist := !m.queued
	m.queued = true
	m.mu.Unlock()
	if enlist {
		m.shard.enlist(m)
	}
}

// Reacquire takes back records that the session held before, unless another consumer has
// them. It waits for the shard.
func (m *Consumer) Reacquire(places []kernel.RecordID) []bool {
	held := make([]bool, len(places))
	m.shard.call(func() {
		sh := m.share
		if sh.gone || sh.consumers[m.id] != m {
			return
		}
		for i, p := range places {
			held[i] = m.shard.reacquire(sh, m.id, p)
		}
		m.shard.resumeIfClaimed(sh)
		m.shard.queue(sh)
	})
	return held
}

// Read calls fn with one record of the group's topic, and reports whether it was
// there. It waits for the group's goroutine, on which fn runs. The error is
// CodeUnavailable while the record is in the object store and not loaded.
func (m *Consumer) Read(p kernel.RecordID, fn func(*kernel.View)) (ok bool, err error) {
	m.shard.call(func() {
		w := m.share.window(p.Partition)
		if m.share.gone || w == nil {
			return
		}
		c := w.part.Log.Cursor()
		defer c.Release()
		c.SeekTo(p.Offset)
		switch v, readErr := c.Next(); {
		case log.AsPending(readErr) != nil:
			err = (&Partition{w.part}).translate(readErr)
		case v != nil && v.Offset == p.Offset:
			ok = true
			fn(v)
		}
	})
	return ok, err
}

// qos2Wait is a consumer's pending notification of a commit.
type qos2Wait struct {
	consumer     *Consumer
	bound, taken []uint16
	offsets      []kernel.RecordID // the bound records
}

// handleQoS2 processes a consumer's QoS 2 requests.
func (s *shard) handleQoS2(m *Consumer, acts []qos2Request, now int64) {
	if m.session == "" || len(acts) == 0 || s.term == 0 {
		return
	}
	// Consumer requests precede events, so the group may be deleted without the shard
	// knowing yet.
	if m.share.group == nil || m.share.Deleted.Load() {
		s.handleQoS2Deleted(m, acts)
		return
	}
	sh, wait := m.share, qos2Wait{consumer: m}
	changes, n := s.changes[:0], 0
	for i := range acts {
		a := &acts[i]
		switch a.op {
		case fsm.OpBind:
			w := sh.window(a.partition)
			repeat := sh.bound[kernel.RecordID{Partition: a.partition, Offset: a.offset}] == m.session // after a leader change
			if w == nil || sh.takeStale(m, a.partition, a.offset) || !repeat && !sh.group.Pass(m.id, s.sessionHolder(sh, m.session), a.partition, a.offset) {
				m.notifyBound([]uint16{a.id.PacketID}, errNotHeld)
				continue
			}
			changes = fsm.AppendBind(changes, a.id, m.epoch.Load(), sh.ID, w.part.ID, a.offset)
			wait.bound = append(wait.bound, a.id.PacketID)
			wait.offsets = append(wait.offsets, kernel.RecordID{Partition: a.partition, Offset: a.offset})
		case fsm.OpAccept:
			changes = s.settleBound(m, a, changes, &wait, now)
		default:
			changes = fsm.AppendQoS2Op(changes, fsm.OpComplete, a.id)
		}
		n++
	}
	s.changes = changes
	s.touch(sh)
	if n == 0 {
		return
	}
	s.qos2Ops = fsm.AppendQoS2Run(s.qos2Ops, m.session, n, changes)
	if len(wait.bound)+len(wait.taken) > 0 {
		s.waits = append(s.waits, wait)
	}
}

// handleQoS2Deleted processes requests for a deleted group, whose deliveries count as
// received.
func (s *shard) handleQoS2Deleted(m *Consumer, acts []qos2Request) {
	for i := range acts {
		a := &acts[i]
		packetID := []uint16{a.id.PacketID}
		switch to, _ := m.to.(kernel.QoS2Receiver); {
		case a.op == fsm.OpComplete || a.reject:
			s.qos2Ops = fsm.AppendQoS2Run(s.qos2Ops, m.session, 1, fsm.AppendQoS2Op(nil, fsm.OpComplete, a.id))
		case to == nil:
		case a.op == fsm.OpBind:
			to.Bound(packetID, errNotHeld)
		default:
			to.Received(packetID, nil)
		}
	}
}

// settleBound settles a bound record, unless an earlier connection did.
func (s *shard) settleBound(m *Consumer, a *qos2Request, changes []byte, wait *qos2Wait, now int64) []byte {
	outcome, op := sharegroup.Accept, byte(fsm.OpAccept)
	if a.reject {
		outcome, op = sharegroup.Reject, fsm.OpComplete
	} else {
		wait.taken = append(wait.taken, a.id.PacketID)
	}
	res, err := m.share.group.Settle(a.partition, sharegroup.Ack{
		Consumer: s.sessionHolder(m.share, m.session), First: a.offset, Last: a.offset, Outcome: outcome,
	}, now)
	if err == nil {
		m.share.stat.settled.Add(uint64(res.Records))
		s.metrics.Settled.Add(uint64(res.Records))
	}
	return fsm.AppendQoS2Op(changes, op, a.id)
}

// sessionHolder returns the consumer that holds a session's bound records.
func (s *shard) sessionHolder(sh *shareGroup, session string) sharegroup.ConsumerID {
	if id, ok := sh.sessionHolders[session]; ok {
		return id
	}
	id, err := sh.group.Join(sharegroup.Options{Pull: true, Unthrottled: true, Timeout: kernel.Unlimited})
	if err != nil {
		return 0 // unreachable: a pull consumer can always join
	}
	if sh.sessionHolders == nil {
		sh.sessionHolders = make(map[string]sharegroup.ConsumerID)
	}
	sh.sessionHolders[session] = id
	return id
}

// closeSessionHolder removes a session's holder if it is empty or the session ended.
func (s *shard) closeSessionHolder(sh *shareGroup, session string, always bool) {
	id, ok := sh.sessionHolders[session]
	if !ok || sh.group == nil || !always && sh.group.Held(id) > 0 {
		return
	}
	delete(sh.sessionHolders, session)
	sh.group.Leave(id, true) //nolint:errcheck // the consumer is known to the group
	if len(sh.consumers) == 0 {
		sh.group.Exact()
	}
	s.queue(sh)
	s.touch(sh)
}

// reacquireBound gives bound records to their holders at the start of a term.
func (s *shard) reacquireBound(sh *shareGroup) {
	sh.sessionHolders = nil
	for _, p := range sortedIDs(sh.bound) {
		s.reacquire(sh, s.sessionHolder(sh, sh.bound[p]), p)
	}
	s.rejectAllAbandoned(sh)
}

// onQoS2Event applies a binding event from the state machine.
func (s *shard) onQoS2Event(sh *shareGroup, e *event) {
	if e.Kind == fsm.EventForgotten {
		if !sh.gone {
			s.closeSessionHolder(sh, e.Session, true)
		}
		return
	}
	at := kernel.RecordID{Partition: e.Partition.Index, Offset: e.Offset}
	switch {
	case e.Kind == fsm.EventUnbound:
		delete(sh.bound, at)
		if _, ok := sh.abandoned[at]; ok {
			delete(sh.abandoned, at)
			s.updateEnforcement(sh)
		}
	case fsm.IsAbandonedName(e.Session):
		s.onAbandoned(sh, at, &abandonedDelivery{name: e.Session, id: e.QoS2ID})
	default:
		if sh.bound == nil {
			sh.bound = make(map[kernel.RecordID]string)
		}
		sh.bound[at] = e.Session
	}
}

// commitQoS2 proposes this step's QoS 2 changes in one entry with their settlements.
func (s *shard) commitQoS2() {
	if len(s.qos2Ops) == 0 {
		return
	}
	body := fsm.QoS2Command(s.qos2Ops)
	s.qos2Ops = s.qos2Ops[:0]
	f := &qos2Proposal{shard: s, waits: slices.Clone(s.waits)}
	clear(s.waits)
	s.waits = s.waits[:0]
	if err := s.prop.settleWith(s.term, s.section, body, f, len(f.waits) > 0 || s.urgent); err != nil {
		f.Completed(0, kernel.Result{Err: err})
		return
	}
	s.section, s.urgent = s.section[:0], false
}

// qos2Proposal is an in-flight fsm.QoS2Command.
type qos2Proposal struct {
	shard *shard
	waits []qos2Wait
}

// Completed implements kernel.Completion.
func (f *qos2Proposal) Completed(_ uint64, res kernel.Result) {
	failed := res.Err != nil
	for i := range f.waits {
		w := &f.waits[i]
		if m := w.consumer; len(w.bound) > 0 {
			err := res.Err
			if err == nil && f.shard.isFenced(m.session, m.epoch.Load()) {
				err, failed = fsm.ErrFenced, true
			}
			m.notifyBound(w.bound, err)
		}
		if len(w.taken) > 0 {
			if to, ok := w.consumer.to.(kernel.QoS2Receiver); ok {
				to.Received(w.taken, res.Err)
			}
		}
	}
	if failed {
		f.shard.ask(func() { f.shard.undoBinds(f.waits) })
	}
}

// Flush implements kernel.Completion.
func (f *qos2Proposal) Flush() {}

func (m *Consumer) notifyBound(packetIDs []uint16, err error) {
	if to, ok := m.to.(kernel.QoS2Receiver); ok {
		to.Bound(packetIDs, err)
	}
}

// undoBinds requeues records that could not be bound.
func (s *shard) undoBinds(waits []qos2Wait) {
	for i := range waits {
		w := &waits[i]
		sh := w.consumer.share
		id, ok := sh.sessionHolders[w.consumer.session]
		if sh.gone || sh.group == nil || !ok {
			continue
		}
		for _, p := range w.offsets {
			if _, bound := sh.bound[p]; !bound {
				sh.group.Settle(p.Partition, sharegroup.Ack{ //nolint:errcheck // a stale ack is harmless
					Consumer: id, First: p.Offset, Last: p.Offset, Outcome: sharegroup.Release,
				}, s.clock.mono())
			}
		}
		s.queue(sh)
	}
}

// settleWith adds settlements and a command, in one entry.
func (p *proposer) settleWith(term uint64, section, command []byte, done kernel.Completion, urgent bool) error {
	p.mu.Lock()
	if p.stopped || p.term == 0 || p.term != term { // 0 if the shard just stepped down
		p.mu.Unlock()
		return errNotLeading
	}
	d := p.entryFor(len(section) + len(command))
	d.settles = append(d.settles, section...)
	d.size += len(section)
	wasUrgent := d.urgent
	d.post(command, done, 0)
	p.added(d, len(command))
	d.urgent = wasUrgent || urgent || len(d.settles) >= settleCap
	p.leave(d)
	return nil
}

// abandonedDelivery is a shard's state for a delivery whose session ended.
type abandonedDelivery struct {
	name     string
	id       kernel.QoS2ID
	rejected bool // the rejection is logged and the unbind is in flight
}

// onAbandoned handles a newly abandoned delivery.
func (s *shard) onAbandoned(sh *shareGroup, at kernel.RecordID, o *abandonedDelivery) {
	if sh.abandoned == nil {
		sh.abandoned = make(map[kernel.RecordID]*abandonedDelivery)
	}
	sh.abandoned[at] = o
	if s.term == 0 || sh.gone {
		return
	}
	served := sh.group != nil
	s.updateEnforcement(sh)
	if served {
		s.rejectAbandoned(sh, at, o)
	}
	s.queue(sh)
}

// rejectAbandoned acquires an abandoned record and rejects it.
func (s *shard) rejectAbandoned(sh *shareGroup, at kernel.RecordID, o *abandonedDelivery) {
	w := sh.window(at.Partition)
	if w == nil || w.Settled(at.Offset) {
		s.endAbandoned(o)
		return
	}
	to := s.sessionHolder(sh, "") // the holder for abandoned records
	if from, ok := sh.sessionHolders[fsm.AbandonedSession(o.name)]; !ok || !sh.group.Pass(from, to, at.Partition, at.Offset) {
		s.reacquire(sh, to, at)
	}
	// This fails only if the client has already rejected the record.
	_, _ = sh.group.Settle(at.Partition, sharegroup.Ack{
		Consumer: to, First: at.Offset, Last: at.Offset, Outcome: sharegroup.Reject,
	}, s.clock.mono())
	s.closeSessionHolder(sh, "", false)
}

func (s *shard) endAbandoned(o *abandonedDelivery) {
	if !o.rejected {
		o.rejected = true
		s.qos2Ops = fsm.AppendQoS2Run(s.qos2Ops, o.name, 1, fsm.AppendQoS2Op(nil, fsm.OpComplete, o.id))
	}
}

// endSettledAbandoned unbinds a window's settled abandoned records.
func (s *shard) endSettledAbandoned(sh *shareGroup, w *window) {
	if len(sh.abandoned) == 0 || s.term == 0 {
		return
	}
	for _, at := range sortedIDs(sh.abandoned) {
		if at.Partition == w.part.Index && w.Settled(at.Offset) {
			s.endAbandoned(sh.abandoned[at])
		}
	}
}

// rejectAllAbandoned runs at the start of a term.
func (s *shard) rejectAllAbandoned(sh *shareGroup) {
	for _, at := range sortedIDs(sh.abandoned) {
		o := sh.abandoned[at]
		o.rejected = false
		s.rejectAbandoned(sh, at, o)
	}
}

// sortedIDs returns the keys in order, so that simulations are deterministic.
func sortedIDs[T any](of map[kernel.RecordID]T) []kernel.RecordID {
	places := make([]kernel.RecordID, 0, len(of))
	for p := range of {
		places = append(places, p)
	}
	slices.SortFunc(places, func(a, b kernel.RecordID) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	return places
}
