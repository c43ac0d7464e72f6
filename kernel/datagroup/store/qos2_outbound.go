package store

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// Before a record is sent with MQTT QoS 2, it is bound: the log ties it to a session and a packet ID. A bound record
// moves to its session's holder, an internal pull consumer that outlives the session's connections. After a restart or
// failover the holders reacquire their records before any delivery.

// qos2Binding is the session and the packet ID to which a record is bound.
type qos2Binding struct {
	session string
	id      kernel.QoS2ID
}

// qos2Request is a consumer's QoS 2 operation on a record.
type qos2Request struct {
	op        byte
	reject    bool // with OpAccept: reject the record and free the packet ID
	id        kernel.QoS2ID
	partition int32
	offset    int64
}

// SetEpoch sets the session epoch of the consumer's connection. BindQoS2 fails with CodeFenced once FenceSession has set
// a later epoch.
func (c *Consumer) SetEpoch(epoch uint64) { c.epoch.Store(epoch) }

// BindQoS2 binds an acquired record to the consumer's session. The binding is durable
// once kernel.QoS2Receiver.Bound is called. The consumer must have joined with a
// Session. None of the QoS 2 methods blocks.
func (c *Consumer) BindQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	c.qos2Action(qos2Request{op: fsm.OpBind, id: id, partition: partition, offset: offset})
}

// AcceptQoS2 acks a bound record; Received is called when that is durable.
func (c *Consumer) AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	c.qos2Action(qos2Request{op: fsm.OpAccept, id: id, partition: partition, offset: offset})
}

// RejectQoS2 rejects a bound record and frees its packet ID.
func (c *Consumer) RejectQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	c.qos2Action(qos2Request{op: fsm.OpAccept, reject: true, id: id, partition: partition, offset: offset})
}

// CompleteQoS2 frees the packet ID of an accepted record.
func (c *Consumer) CompleteQoS2(id kernel.QoS2ID) {
	c.qos2Action(qos2Request{op: fsm.OpComplete, id: id})
}

func (c *Consumer) qos2Action(a qos2Request) {
	c.mu.Lock()
	c.qos2Requests = append(c.qos2Requests, a)
	enlist := !c.queued
	c.queued = true
	c.mu.Unlock()
	if enlist {
		c.shard.enlist(c)
	}
}

// Reacquire takes back records that the session held before, unless another consumer has
// them. It waits for the shard.
func (c *Consumer) Reacquire(places []kernel.RecordID) []bool {
	held := make([]bool, len(places))
	c.shard.call(func() {
		sg := c.share
		if sg.gone || sg.consumers[c.id] != c {
			return
		}
		for i, p := range places {
			held[i] = c.shard.reacquire(sg, c.id, p)
		}
		c.shard.resumeIfClaimed(sg)
		c.shard.queue(sg)
	})
	return held
}

// Read calls fn with one record of the group's topic, and reports whether it was
// there. It waits for the group's goroutine, on which fn runs. The error is
// CodeUnavailable while the record cannot be read.
func (c *Consumer) Read(p kernel.RecordID, fn func(*kernel.View)) (ok bool, err error) {
	c.shard.call(func() {
		w := c.share.window(p.Partition)
		if c.share.gone || w == nil {
			return
		}

		cursor := w.part.Log.Cursor()
		defer cursor.Release()

		cursor.SeekTo(p.Offset)
		switch v, readErr := cursor.Next(); {
		case log.AsPending(readErr) != nil:
			err = (&Partition{w.part}).translate(readErr)
		case v != nil && v.Offset == p.Offset:
			ok = true
			c.share.stat.retries.add(p, resent)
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
func (s *shard) handleQoS2(c *Consumer, acts []qos2Request, now int64) {
	if c.session == "" || len(acts) == 0 || s.term == 0 {
		return
	}

	// Consumer requests precede events, so the group may be deleted without the shard
	// knowing yet.
	if c.share.gone || c.share.Deleted.Load() {
		s.handleQoS2Deleted(c, acts)
		return
	}

	// A consumer of an earlier term repeats its requests when it joins again. Its ID may now be that of another
	// consumer.
	if c.group != c.share.group {
		return
	}

	sg, wait := c.share, qos2Wait{consumer: c}
	changes, n := s.changes[:0], 0
	for i := range acts {
		a := &acts[i]
		switch a.op {
		case fsm.OpBind:
			w := sg.window(a.partition)

			// A consumer repeats its binds after a leader change or a broken stream. A bind that had failed must not
			// succeed if the record was bound again meanwhile, because the client would get the record under both packet
			// IDs.
			at, binding := kernel.RecordID{Partition: a.partition, Offset: a.offset}, qos2Binding{c.session, a.id}
			repeat := sg.bound[at] == binding || sg.binding[at] == binding
			if w == nil || sg.takeStale(c, a.partition, a.offset) ||
				(!repeat && !sg.group.Pass(c.id, s.sessionHolder(sg, c.session), a.partition, a.offset)) {
				c.notifyBound([]uint16{a.id.PacketID}, errNotHeld)
				continue
			}

			if !repeat {
				sg.noteBinding(at, binding)
			}
			changes = fsm.AppendBind(changes, a.id, c.epoch.Load(), sg.ID, w.part.ID, a.offset)
			wait.bound = append(wait.bound, a.id.PacketID)
			wait.offsets = append(wait.offsets, at)
		case fsm.OpAccept:
			changes = s.settleBound(c, a, changes, &wait, now)
		default:
			changes = fsm.AppendQoS2Op(changes, fsm.OpComplete, a.id)
		}
		n++
	}

	s.changes = changes
	s.markChanged(sg)
	if n == 0 {
		return
	}

	s.qos2Ops = fsm.AppendQoS2Run(s.qos2Ops, c.session, n, changes)
	if len(wait.bound)+len(wait.taken) > 0 {
		s.waits = append(s.waits, wait)
	}
}

// noteBinding records a bind until it is applied or has failed.
func (sg *shareGroup) noteBinding(at kernel.RecordID, b qos2Binding) {
	if sg.binding == nil {
		sg.binding = make(map[kernel.RecordID]qos2Binding)
	}
	sg.binding[at] = b
}

// handleQoS2Deleted processes requests for a deleted group, whose deliveries count as
// received.
func (s *shard) handleQoS2Deleted(c *Consumer, acts []qos2Request) {
	for i := range acts {
		a := &acts[i]
		packetID := []uint16{a.id.PacketID}
		switch to, _ := c.to.(kernel.QoS2Receiver); {
		case a.op == fsm.OpComplete || a.reject:
			s.qos2Ops = fsm.AppendQoS2Run(s.qos2Ops, c.session, 1, fsm.AppendQoS2Op(nil, fsm.OpComplete, a.id))
		case to == nil:
		case a.op == fsm.OpBind:
			to.Bound(packetID, errNotHeld)
		default:
			to.Received(packetID, nil)
		}
	}
}

// settleBound settles a bound record, unless an earlier connection did.
func (s *shard) settleBound(c *Consumer, a *qos2Request, changes []byte, wait *qos2Wait, now int64) []byte {
	outcome, op := sharegroup.Accept, byte(fsm.OpAccept)
	if a.reject {
		outcome, op = sharegroup.Reject, fsm.OpComplete
	} else {
		wait.taken = append(wait.taken, a.id.PacketID)
	}

	res, err := c.share.group.Settle(a.partition, sharegroup.Ack{
		Consumer: s.sessionHolder(c.share, c.session),
		First:    a.offset,
		Last:     a.offset,
		Outcome:  outcome,
	}, now)
	if err == nil {
		c.share.stat.retries.reset()
		s.countSettled(c.share, res.Records, outcome == sharegroup.Accept)
	}
	return fsm.AppendQoS2Op(changes, op, a.id)
}

// sessionHolder returns the consumer that holds a session's bound records.
func (s *shard) sessionHolder(sg *shareGroup, session string) sharegroup.ConsumerID {
	if id, ok := sg.sessionHolders[session]; ok {
		return id
	}
	id, err := sg.group.Join(sharegroup.Options{Pull: true, Unthrottled: true, Timeout: kernel.Unlimited})
	if err != nil {
		return 0 // unreachable: a pull consumer can always join
	}
	if sg.sessionHolders == nil {
		sg.sessionHolders = make(map[string]sharegroup.ConsumerID)
	}
	sg.sessionHolders[session] = id
	return id
}

// closeSessionHolder removes a session's holder if it is empty. The holder of a session that has ended
// may already have records of the next session with its name.
func (s *shard) closeSessionHolder(sg *shareGroup, session string) {
	id, ok := sg.sessionHolders[session]
	if !ok || sg.group == nil || sg.group.Held(id) > 0 {
		return
	}
	delete(sg.sessionHolders, session)
	sg.group.Leave(id, true) //nolint:errcheck // the consumer is known to the group
	if len(sg.consumers) == 0 {
		sg.group.Exact()
	}
	s.queue(sg)
	s.markChanged(sg)
}

// reacquireBound gives bound records to their holders at the start of a term.
func (s *shard) reacquireBound(sg *shareGroup) {
	for _, p := range sortedIDs(sg.bound) {
		s.reacquire(sg, s.sessionHolder(sg, sg.bound[p].session), p)
	}
	s.rejectAllAbandoned(sg)
}

// onQoS2Event applies a binding event from the state machine.
func (s *shard) onQoS2Event(sg *shareGroup, e *event) {
	if e.Kind == fsm.EventForgotten {
		if !sg.gone {
			s.closeSessionHolder(sg, e.Session)
		}
		return
	}

	at := kernel.RecordID{Partition: e.Partition.Index, Offset: e.Offset}
	switch {
	case e.Kind == fsm.EventUnbound:
		delete(sg.bound, at)
		if _, ok := sg.abandoned[at]; ok {
			delete(sg.abandoned, at)
			s.updateEnforcement(sg)
		}
	case fsm.IsAbandonedName(e.Session):
		s.onAbandoned(sg, at, &abandonedDelivery{name: e.Session, id: e.QoS2ID})
	default:
		if sg.bound == nil {
			sg.bound = make(map[kernel.RecordID]qos2Binding)
		}
		sg.bound[at] = qos2Binding{e.Session, e.QoS2ID}
		delete(sg.binding, at)
	}
}

// commitQoS2 proposes this step's QoS 2 changes in one entry with their settlements.
func (s *shard) commitQoS2() {
	if len(s.qos2Ops) == 0 {
		return
	}
	body := fsm.QoS2Command(s.qos2Ops)
	s.qos2Ops = s.qos2Ops[:0]
	pr := &qos2Proposal{shard: s, waits: slices.Clone(s.waits)}
	clear(s.waits)
	s.waits = s.waits[:0]
	if err := s.prop.settleWith(s.term, s.section, body, pr, len(pr.waits) > 0 || s.urgent); err != nil {
		pr.Completed(0, kernel.Result{Err: err})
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
func (pr *qos2Proposal) Completed(_ uint64, res kernel.Result) {
	failed := res.Err != nil
	for i := range pr.waits {
		w := &pr.waits[i]
		if c := w.consumer; len(w.bound) > 0 {
			err := res.Err
			if err == nil && pr.shard.isFenced(c.session, c.epoch.Load()) {
				err, failed = fsm.ErrFenced, true
			}
			c.notifyBound(w.bound, err)
		}

		if len(w.taken) > 0 {
			if to, ok := w.consumer.to.(kernel.QoS2Receiver); ok {
				to.Received(w.taken, res.Err)
			}
		}
	}

	if failed {
		pr.shard.ask(func() { pr.shard.undoBinds(pr.waits) })
	}
}

// Flush implements kernel.Completion.
func (pr *qos2Proposal) Flush() {}

func (c *Consumer) notifyBound(packetIDs []uint16, err error) {
	if to, ok := c.to.(kernel.QoS2Receiver); ok {
		to.Bound(packetIDs, err)
	}
}

// undoBinds requeues records that could not be bound.
func (s *shard) undoBinds(waits []qos2Wait) {
	for i := range waits {
		w := &waits[i]
		sg := w.consumer.share
		id, ok := sg.sessionHolders[w.consumer.session]
		if sg.group != w.consumer.group || !ok {
			continue
		}

		for _, p := range w.offsets {
			delete(sg.binding, p)
			if _, bound := sg.bound[p]; !bound {
				sg.group.Settle(p.Partition, sharegroup.Ack{ //nolint:errcheck // a stale ack is harmless
					Consumer: id,
					First:    p.Offset,
					Last:     p.Offset,
					Outcome:  sharegroup.Release,
				}, s.clock.mono())
			}
		}
		s.closeSessionHolder(sg, w.consumer.session)
		s.queue(sg)
	}
}

// settleWith adds settlements and a command, in one entry.
func (p *proposer) settleWith(term uint64, section, command []byte, done kernel.Completion, urgent bool) error {
	p.mu.Lock()
	if p.stopped || p.term == 0 || p.term != term { // 0 if the shard just stepped down
		p.mu.Unlock()
		return errNotLeading
	}

	e := p.entryFor(len(section) + len(command))
	e.settles = append(e.settles, section...)
	e.size += len(section)
	wasUrgent := e.urgent
	e.post(command, done, 0)
	p.added(e, len(command))
	e.urgent = wasUrgent || urgent || len(e.settles) >= settleCap
	p.unlockAndSchedule(e)
	return nil
}

// abandonedDelivery is a shard's state for a delivery whose session ended.
type abandonedDelivery struct {
	name     string
	id       kernel.QoS2ID
	rejected bool // the rejection is logged and the unbind is in flight
}

// onAbandoned handles a newly abandoned delivery.
func (s *shard) onAbandoned(sg *shareGroup, at kernel.RecordID, o *abandonedDelivery) {
	if sg.abandoned == nil {
		sg.abandoned = make(map[kernel.RecordID]*abandonedDelivery)
	}
	sg.abandoned[at] = o
	if s.term == 0 || sg.gone {
		return
	}
	served := sg.group != nil
	s.updateEnforcement(sg)
	if served {
		s.rejectAbandoned(sg, at, o)
	}
	s.queue(sg)
}

// rejectAbandoned acquires an abandoned record and rejects it.
func (s *shard) rejectAbandoned(sg *shareGroup, at kernel.RecordID, o *abandonedDelivery) {
	w := sg.window(at.Partition)
	if w == nil || w.Settled(at.Offset) {
		s.endAbandoned(o)
		return
	}

	to := s.sessionHolder(sg, "") // the holder for abandoned records
	if from, ok := sg.sessionHolders[fsm.AbandonedSession(o.name)]; !ok || !sg.group.Pass(from, to, at.Partition, at.Offset) {
		s.reacquire(sg, to, at)
	}

	// This fails only if the client has already rejected the record.
	_, _ = sg.group.Settle(at.Partition, sharegroup.Ack{
		Consumer: to,
		First:    at.Offset,
		Last:     at.Offset,
		Outcome:  sharegroup.Reject,
		Reason:   sharegroup.Abandoned,
	}, s.clock.mono())
	s.closeSessionHolder(sg, "")
}

func (s *shard) endAbandoned(o *abandonedDelivery) {
	if !o.rejected {
		o.rejected = true
		s.qos2Ops = fsm.AppendQoS2Run(s.qos2Ops, o.name, 1, fsm.AppendQoS2Op(nil, fsm.OpComplete, o.id))
	}
}

// endSettledAbandoned unbinds a window's settled abandoned records.
func (s *shard) endSettledAbandoned(sg *shareGroup, w *window) {
	if len(sg.abandoned) == 0 || s.term == 0 {
		return
	}
	for _, at := range sortedIDs(sg.abandoned) {
		if at.Partition == w.part.Index && w.Settled(at.Offset) {
			s.endAbandoned(sg.abandoned[at])
		}
	}
}

// rejectAllAbandoned runs at the start of a term.
func (s *shard) rejectAllAbandoned(sg *shareGroup) {
	for _, at := range sortedIDs(sg.abandoned) {
		o := sg.abandoned[at]
		o.rejected = false
		s.rejectAbandoned(sg, at, o)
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
