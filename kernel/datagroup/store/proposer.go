package store

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/invariants"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// A Raft entry and its fsync cost far more than a message, so the proposer puts all publishes, settlements and commands
// that arrive during one commit into the next entry. Publishes and commands need no timer for that. Settlements alone
// wait for a timer, because no client waits for them. With distant replicas an entry does not wait for a whole commit;
// see overlap.go.
//
// An entry goes through these states:
//
//	open       It takes more content. There is always exactly one open entry.
//	full       It has reached entryCap or was closed early, and waits for its turn.
//	in flight  Raft has it. The state machine takes its proposal when it applies the entry.
//	unknown    Raft has failed it, but a later leader may still commit it.
//	resolved   It was applied, or certainly not applied, or unknownTimeout has passed. The
//	           completer tells its publishers which.
//
// The invariants are:
//
//   - Entries are proposed in the order in which they were filled. sendMu and lastSent keep that order.
//   - Each publish and each command gets exactly one outcome, and success only after its entry was applied.
//   - An unknown entry counts as not applied only when the state machine has reached a later term
//     without it, and no checkpoint has replaced entries meanwhile.
//   - The settlements of an entry that was not applied are proposed again while their term lasts. After
//     that, consumers repeat their acks at the next leader.

// These constants control the batching of entries. While one entry is in flight the next is filled, and is sent
// concurrently only if it is large or may overlap.
const (
	entryTarget = 128 << 10 // size at which an entry is sent concurrently
	entryCap    = 512 << 10 // bytes from which no record is added
	entriesMax  = 8         // most entries in flight at the same time

	settleCap   = 64 << 10              // settlement bytes that are sent without delay
	settleDelay = 10 * time.Millisecond // batching delay for fewer settlements

	pendingBytes = 48 // memory overhead per publish

	commitSamples = 8 // about how many of the latest commits make up their mean time

	unknownTimeout = 10 * time.Second // wait before reporting an unknown outcome
)

// proposer batches records, settlements and commands into log entries. mu guards all
// state.
type proposer struct {
	log    replicator
	out    *completer
	clock  clock
	limit  int64       // budget of bytes in flight
	shared *NodeBudget // divides limit for waiting publishers; may be nil
	room   func(usesReserve bool) error
	boot   uint64
	// delay starts the settlement batching timer.
	delay func()
	// flushLags reports whether publishers should wait for the snapshot writer.
	flushLags func() bool

	packer   *pack.Packer // nil if no batch is packed
	onlyCopy func() bool  // reports whether the group has no other replica
	// packsInline keeps a simulation deterministic, by starting no goroutine.
	packsInline bool

	sendMu   sync.Mutex    // held from take until the entry is proposed or has its place in lastSent
	lastSent chan struct{} // nil, or closed once the last entry is proposed; sendMu guards it

	mu          sync.Mutex
	term        uint64 // 0 while not leading
	reachedTerm uint64 // see Reached
	stopped     bool
	counter     uint64
	open        *pendingEntry
	full        []*pendingEntry // full entries waiting to be sent
	proposals   []*proposal     // sent and unresolved
	running     int             // proposals that Raft is still processing
	timerArmed  bool            // settleTimeout will be called
	lapsed      bool            // settlements have waited long enough
	overlap     overlap
	meanCommit  atomic.Int64 // see Replica.CommitTime
	bytes       atomic.Int64
	unblocked   kernel.Notifier

	tails        map[PartitionID]*tail
	changes      changes
	batches      []*batch // for reuse
	kept         int      // bytes in them
	spareEntries []*pendingEntry
	spare        []*proposal

	// applying holds the guards of the entry that is being applied. Only the state machine's goroutine uses it.
	applying []*maxLengthGuard
}

func newProposer(boot uint64, limit int64, out *completer, c clock) *proposer {
	p := &proposer{boot: boot, limit: limit, out: out, clock: c, tails: make(map[PartitionID]*tail), changes: make(changes)}
	p.room = func(bool) error { return nil }
	p.delay = func() {}
	p.overlap.roundTrip = func() time.Duration { return 0 }
	p.flushLags = func() bool { return false }
	p.open = p.newEntry()
	return p
}

// EncodedBatch is a ready RecordBatch to be added to an entry.
type EncodedBatch struct {
	Raw []byte // validated by the caller, and copied by the replica
	// First is the target that checks the producer's sequence, or 0 for any. If it takes the batch, so do the others.
	First PartitionID
	// ID may be zero. A target that has seen it drops the batch and completes without an error.
	ID kernel.DedupID
	// Transaction may be zero. Otherwise the batch has one target, and completes with CodePrecondition if that has ended
	// the transaction, or has another transaction of the same producer open.
	Transaction Transaction
	// FirstSequence must be zero before cluster version 3.
	FirstSequence kernel.FirstSequence
	More          bool // see RecordOptions.More
}

// appendBatch adds a pre-encoded batch to the open entry; see Replica.AppendEncoded.
func (p *proposer) appendBatch(set *TargetSet, e *EncodedBatch, done kernel.Completion, token uint64) error {
	raw := e.Raw
	first := e.First
	n, size := p.sizeOf(set, raw)

	var buffer []byte
	if len(raw) >= largeRecord { // it is copied only once, and without the lock
		buffer = withMargins(raw)
	}

	p.mu.Lock()
	if err := p.admitAppend(done, false); err != nil {
		p.mu.Unlock()
		return err
	}
	if err := p.checkRoom(set, n, size); err != nil {
		p.mu.Unlock()
		return err
	}

	pending := p.entryFor(len(raw))
	p.countAgainstLimits(set, pending.proposal, n, size)
	b := pending.open(set, p.newBatch())
	b.set = nil // nothing joins it
	if i := slices.Index(b.targets, first); i > 0 {
		b.targets = slices.Clone(b.targets)
		b.targets[0], b.targets[i] = first, b.targets[0]
	}

	if buffer != nil {
		b.buffer, b.raw = buffer, buffer[entryMargin:entryMargin+len(raw)]
	} else {
		b.raw = append(b.raw, raw...)
	}
	b.key.ID = e.ID
	b.transaction = e.Transaction
	b.firstSequence = e.FirstSequence
	urgent := pending.urgent || !e.More
	p.added(pending, len(raw)+keySectionSize(&b.key)+b.transaction.SectionSize()+entry.FirstSequenceSize)
	pending.urgent = urgent
	pending.addCompletion(done, token, b, 0, false)
	p.unlockAndSchedule(pending)
	return nil
}

// proposeNow implements Replica.ProposeNow.
func (p *proposer) proposeNow() {
	p.mu.Lock()
	p.lapsed = !p.open.empty()
	p.mu.Unlock()
	p.SendDue()
}

// admit returns an error if no append may be added now. usesReserve is that of kernel.IdempotencyKey. The caller holds mu.
func (p *proposer) admit(usesReserve bool) error {
	switch {
	case p.stopped:
		return errStopped
	case p.term == 0:
		return errNotLeading
	}

	if err := p.room(usesReserve); err != nil {
		return err
	}
	if p.bytes.Load() > 4*p.limit {
		return errBusy
	}
	return nil
}

// entryFor returns the open entry, or a new one if it is full.
func (p *proposer) entryFor(size int) *pendingEntry {
	if e := p.open; e.size+size > entryCap && !e.empty() {
		p.closeEntry()
	}
	return p.open
}

// closeEntry makes the open entry full, and opens the next. The caller holds mu.
func (p *proposer) closeEntry() {
	p.full = append(p.full, p.open)
	p.open = p.newEntry()
}

// added accounts for a record, batch or command of size bytes that was added to e. It marks e as urgent, because a
// caller waits for the commit.
func (p *proposer) added(e *pendingEntry, size int) {
	e.size += size
	e.urgent = true
	held := int64(size) + pendingBytes
	e.proposal.bytes += held
	p.bytes.Add(held)
}

// settle adds settlements made in term. Unless urgent, they are delayed briefly for
// batching.
func (p *proposer) settle(term uint64, section []byte, urgent bool) {
	p.mu.Lock()
	if p.stopped || p.term == 0 || p.term != term {
		p.mu.Unlock() // the term and its in-flight state are over
		return
	}
	e := p.entryFor(len(section))
	e.settles = append(e.settles, section...)
	e.size += len(section)
	e.urgent = e.urgent || urgent || len(e.settles) >= settleCap
	p.unlockAndSchedule(e)
}

// unlockAndSchedule unlocks mu after adding content to e, and sends or schedules it.
func (p *proposer) unlockAndSchedule(e *pendingEntry) {
	due := p.due()
	// The timer is needed even if an entry is in flight, because its completion sends only urgent content.
	wait := !due && !e.urgent && p.armTimer()
	p.mu.Unlock()
	switch {
	case due:
		p.SendDue()
	case wait:
		p.delay()
	}
}

// armTimer marks the batching timer as running, and reports whether the caller must start it.
func (p *proposer) armTimer() bool {
	first := !p.timerArmed
	p.timerArmed = true
	return first
}

// settleTimeout is called when the batching timer fires, settleDelay after p.delay has started it.
func (p *proposer) settleTimeout() {
	p.mu.Lock()
	p.timerArmed, p.lapsed = false, !p.open.empty()
	p.mu.Unlock()
	p.SendDue()
}

// command adds a command and returns its result channel; see changes for the topics.
func (p *proposer) command(body []byte, topics ...kernel.TopicID) (<-chan fsm.CommandResult, error) {
	return p.commandIn(0, body, topics...)
}

// commandIn is like command, but fails unless this node leads in term. A term of 0 stands for any term.
func (p *proposer) commandIn(term uint64, body []byte, topics ...kernel.TopicID) (<-chan fsm.CommandResult, error) {
	p.mu.Lock()
	if err := p.checkTerm(term); err != nil {
		p.mu.Unlock()
		return nil, err
	}

	ch := p.request(p.entryFor(len(body)), body, topics...)
	due := p.due()
	p.mu.Unlock()

	if due {
		p.SendDue()
	}
	return ch, nil
}

// checkTerm returns an error unless this node leads in term, or in any term if that is 0. The caller holds mu.
func (p *proposer) checkTerm(term uint64) error {
	switch {
	case p.stopped:
		return errStopped
	case p.term == 0, term != 0 && term != p.term:
		return errNotLeading
	}
	return nil
}

// request adds a command to a pending entry. The caller holds mu.
func (p *proposer) request(e *pendingEntry, body []byte, topics ...kernel.TopicID) <-chan fsm.CommandResult {
	ch := make(chan fsm.CommandResult, 1)
	e.commands = append(e.commands, body)
	e.proposal.commands = append(e.proposal.commands, ch)
	e.proposal.changes = append(e.proposal.changes, topics...)
	p.changes.begin(topics...)
	p.added(e, len(body))
	return ch
}

// due reports whether a pending entry is to be sent now.
func (p *proposer) due() bool {
	large := len(p.full) > 0 || p.open.size >= entryTarget
	wanted := (p.open.urgent || p.lapsed) && !p.open.empty()

	switch {
	case p.term == 0 || (!large && !wanted):
		return false
	case p.overlap.allowed:
		return p.running < overlapMax
	case large:
		return p.running < entriesMax
	}
	return p.running == 0 // a small entry waits for the one before it, and collects more meanwhile
}

// SendDue proposes the entries that are due.
func (p *proposer) SendDue() {
	p.sendMu.Lock()
	defer p.sendMu.Unlock()
	for {
		p.mu.Lock()
		if !p.due() {
			p.mu.Unlock()
			return
		}

		// The entry is encoded and proposed without mu, so that publishers can fill the next one meanwhile.
		e := p.take()
		h := entry.Header{Time: p.clock.wall(), Boot: p.boot, Counter: e.proposal.counter, Term: e.proposal.term}
		p.mu.Unlock()
		p.send(e, h)
	}
}

// take marks the due entry as in flight and returns it.
func (p *proposer) take() *pendingEntry {
	e := p.open
	if len(p.full) > 0 {
		e = p.full[0]
		p.full = slices.Delete(p.full, 0, 1)
	} else {
		p.open = p.newEntry()
		p.lapsed = false
	}
	p.start(e, p.term)
	return e
}

// start marks an entry of a term as in flight. The caller holds mu.
func (p *proposer) start(e *pendingEntry, term uint64) {
	p.counter++
	pr := e.proposal
	pr.counter = p.counter
	pr.term = term
	pr.proposedAt = p.clock.mono()
	pr.settles = append(pr.settles, e.settles...)
	p.proposals = append(p.proposals, pr)
	p.running++
	p.overlap.beginPause()
	if invariants.Enabled {
		p.checkProposals()
	}
}

// failed handles an entry that will not, or may not, be applied.
func (p *proposer) failed(counter uint64, cause error) {
	p.mu.Lock()
	pr := p.find(counter)
	if pr == nil || pr.unknown {
		p.mu.Unlock()
		return
	}

	// A publisher that is told "not applied" sends its message again, so that answer must be certain. After any other
	// error a later leader may still commit the entry, and the proposal waits for the state machine.
	p.running--
	if errors.Is(cause, raftgroup.ErrNotApplied) {
		p.remove(pr)
		p.release(pr)
		p.markNotApplied(pr)
		p.out.post(pr)
	} else {
		pr.unknown = true
		pr.suspect = max(p.log.Candidacy(), pr.term)
		pr.deadline = p.clock.mono() + int64(unknownTimeout)
	}

	wait, reached := p.armTimer(), p.reachedTerm
	p.mu.Unlock()
	p.failLost(reached) // the term may have been reached before this call
	if wait {
		p.delay() // send later, because the caller may be inside Propose
	}
}

// markNotApplied fails a proposal with errNotApplied. If its term continues, its settlements are proposed again. The
// caller holds mu.
func (p *proposer) markNotApplied(pr *proposal) {
	if pr.term == p.term && len(pr.settles) > 0 {
		p.requeueSettlements(pr)
	}
	pr.Err = errNotApplied
}

// Reject implements fsm.Proposer.
func (p *proposer) Reject(taken fsm.Proposal) {
	p.mu.Lock()
	p.markNotApplied(taken.(*proposal))
	wait := p.armTimer()
	p.mu.Unlock()
	if wait {
		p.delay()
	}
}

// Take returns the proposal of an entry from this process, or nil if it timed out.
func (p *proposer) Take(boot, counter uint64) fsm.Proposal {
	if boot != p.boot {
		return nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	pr := p.find(counter)
	if pr == nil {
		return nil
	}

	if !pr.unknown {
		p.running--
		took := p.clock.mono() - pr.proposedAt
		p.overlap.committed(time.Duration(took))
		mean := p.meanCommit.Load()
		p.meanCommit.Store(mean + (took-mean)/commitSamples)
	}
	p.remove(pr)
	p.beginApply(pr)
	return pr
}

// Reached records that all entries before term are applied, so unresolved proposals of lower terms are lost.
func (p *proposer) Reached(term uint64) {
	p.mu.Lock()
	p.reachedTerm = max(p.reachedTerm, term)
	p.mu.Unlock()
	p.failLost(term)
}

// failLost fails the proposals that can no longer be applied.
func (p *proposer) failLost(term uint64) {
	p.resolve(func(pr *proposal) bool { return pr.unknown && !pr.skipped && pr.suspect < term }, errNotApplied)
}

// Skip records that a checkpoint replaced unapplied entries, possibly including
// in-flight ones.
func (p *proposer) Skip() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, pr := range p.proposals {
		pr.skipped = true
	}
}

// tick fails proposals whose outcome has been unknown for too long.
func (p *proposer) tick() {
	now := p.clock.mono()
	p.resolve(func(pr *proposal) bool { return pr.unknown && now >= pr.deadline }, errUnknown)
}

// abandon fails all proposals in flight with errUnknown. It is called after the log has closed.
func (p *proposer) abandon() {
	p.resolve(func(*proposal) bool { return true }, errUnknown)
}

func (p *proposer) resolve(which func(*proposal) bool, err *kernel.Error) {
	var gone []*proposal
	p.mu.Lock()
	p.proposals = slices.DeleteFunc(p.proposals, func(pr *proposal) bool {
		if !which(pr) {
			return false
		}
		if !pr.unknown {
			p.running--
		}
		pr.Err = err
		p.release(pr)
		gone = append(gone, pr)
		return true
	})
	p.mu.Unlock()
	p.out.post(gone...)
}

func (p *proposer) find(counter uint64) *proposal {
	for _, pr := range p.proposals {
		if pr.counter == counter {
			return pr
		}
	}
	return nil
}

func (p *proposer) remove(pr *proposal) {
	p.proposals = slices.DeleteFunc(p.proposals, func(x *proposal) bool { return x == pr })
}

// lead starts accepting proposals in term.
func (p *proposer) lead(term uint64) {
	p.mu.Lock()
	if !p.stopped {
		p.term = term
	}
	p.mu.Unlock()
}

// stepDown stops accepting and fails unsent entries.
func (p *proposer) stepDown() { p.drop(errNotLeading, false) }

// stop is a permanent stepDown.
func (p *proposer) stop() { p.drop(errStopped, true) }

func (p *proposer) drop(err *kernel.Error, stop bool) {
	// A batch that was taken but not yet proposed is sent first, which keeps the order.
	p.sendMu.Lock()
	defer p.sendMu.Unlock()
	p.awaitSent()

	p.mu.Lock()
	p.term, p.stopped = 0, p.stopped || stop
	var gone []*proposal
	for _, e := range append(p.full, p.open) {
		e.proposal.Err = err
		p.release(e.proposal)
		gone = append(gone, e.proposal)
	}

	clear(p.full)
	p.full, p.open = p.full[:0], p.newEntry()
	stopped := p.stopped
	p.mu.Unlock()

	p.out.post(gone...)
	if stopped {
		p.unblocked.Broadcast()
	}
}

// publication is a record with its idempotency key and KV writes, to be added to one
// entry.
type publication struct {
	set     *TargetSet // nil: there are only the writes
	r       *kernel.Record
	key     kernel.IdempotencyKey // may be zero
	command []byte                // encoded KV writes, or nil
	done    kernel.Completion
	token   uint64
	more    bool          // see RecordOptions.More
	burst   *kernel.Burst // see RecordOptions.Burst
	// freesSpace exempts the publication from disk alarms; see Replica.deletesKey.
	freesSpace bool
}

// publish implements all single-record appends.
func (rep *Replica) publish(p *publication) error {
	err := rep.prop.append(p, rep.limits.RecordBytes)
	switch {
	case !isQueueFull(err), p.key.Retried:
		return err
	case p.key.Session == "" && !p.key.Atomic: // the targets that have room take it
		return rep.appendLacking(p)
	}
	// A rejected publish leaves its packet ID unused.
	_, full := rep.prop.split(p.set, int64(len(p.r.Value)))
	rep.refused(full, p.r)
	return err
}

// appendLacking appends a publish that a full target has rejected to the other targets, as appendPartly does. It first
// leaves out the targets that already have the message's deduplication ID, so that those cannot reject it.
func (rep *Replica) appendLacking(p *publication) error {
	if p.key.ID == (kernel.DedupID{}) {
		return rep.appendPartly(p)
	}

	missing := rep.fsm.MissingTargets(p.set.parts, p.key.ID, rep.prop.clock.wall())
	switch {
	case len(missing) > 0:
		p.set = rep.Forwarding(rep.Targets(missing...), p.set.forward)
		if err := rep.prop.append(p, rep.limits.RecordBytes); !isQueueFull(err) {
			return err
		}
		return rep.appendPartly(p)
	case p.command != nil:
		p.set = nil // only the KV writes remain
		return rep.prop.append(p, rep.limits.RecordBytes)
	}

	if p.done != nil {
		p.done.Completed(p.token, kernel.Result{Offset: -1})
		p.done.Flush()
	}
	return nil
}

// append adds a publish to the open entry. After kernel.ErrQueueFull nothing has been added.
func (p *proposer) append(pub *publication, most int) error {
	size := len(pub.command)
	if pub.set != nil {
		n := record.EncodedSize(pub.r)
		if n > most {
			return tooLarge(n, most)
		}
		size += n
	}

	// The checks and the addition share one critical section. Otherwise two publishers could both take the last place
	// in a queue with a length limit.
	p.mu.Lock()
	err := p.admitAppend(pub.done, pub.key.UsesReserve)
	isExempt := err != nil && pub.freesSpace && kernel.CodeOf(err) == kernel.CodePressure
	if err != nil && !isExempt {
		p.mu.Unlock()
		return err
	}
	if pub.set != nil && !pub.key.IgnoresLimit {
		if err := p.checkRoom(pub.set, 1, int64(len(pub.r.Value))); err != nil {
			p.mu.Unlock()
			return err
		}
	}

	// Adding content makes an entry urgent. If the publisher has announced more, the entry gets its earlier urgency
	// back below, so that a burst of publishes shares one commit.
	e := p.entryFor(size)
	urgent := e.urgent || !pub.more
	if pub.set != nil {
		p.addRecord(e, pub)
	}
	if pub.command != nil {
		switch { // the completion of a record covers both
		case pub.key.Session != "":
			e.post(fsm.PutIfStoredCommand(int32(len(e.batches)-1), pub.command), nil, 0)
		case pub.set != nil:
			e.post(pub.command, nil, 0)
		default:
			e.post(pub.command, pub.done, pub.token)
		}
		p.added(e, len(pub.command))
	}

	e.urgent = urgent
	if pub.burst != nil && urgent && len(p.full) == 0 { // a full entry has nothing to wait for
		p.mu.Unlock()
		pub.burst.DeferOnce(p)
		return nil
	}
	p.unlockAndSchedule(e)
	return nil
}

// BurstEnded implements kernel.Deferrer.
func (p *proposer) BurstEnded(*kernel.Burst) {
	p.mu.Lock()
	due := p.due()
	p.mu.Unlock()
	if due {
		p.SendDue()
	}
}

// addRecord adds a record to an entry. An idempotent record gets its own batch so that it can be dropped alone. The
// caller holds mu.
func (p *proposer) addRecord(e *pendingEntry, pub *publication) {
	var b *batch
	idempotent, extra := !pub.key.IsZero(), 0
	if !idempotent {
		b = e.joinable(pub.set)
	}
	if b == nil {
		b = e.open(pub.set, p.newBatch())
		if len(pub.r.Value) >= largeRecord {
			b.reserveEntry(record.EncodedSize(pub.r))
		}
	}
	if idempotent {
		b.set, b.key = nil, pub.key // nothing joins it
		extra = keySectionSize(&b.key)
	}

	before := b.builder.Size()
	delta := b.builder.Append(pub.r)
	b.flag(pub.r)
	p.countAgainstLimits(pub.set, e.proposal, 1, int64(len(pub.r.Value)))
	p.added(e, b.builder.Size()-before+extra)
	e.addCompletion(pub.done, pub.token, b, delta, pub.command != nil)
}

// How much a proposer keeps for reuse.
const (
	keepBatches      = 4 << 20 // bytes
	keepSpareEntries = 8
)

func (p *proposer) newBatch() *batch {
	if n := len(p.batches); n > 0 {
		b := p.batches[n-1]
		p.batches = p.batches[:n-1]
		p.kept -= b.kept
		return b
	}
	return new(batch)
}

func (p *proposer) newEntry() *pendingEntry {
	var e *pendingEntry
	if n := len(p.spareEntries); n > 0 {
		e = p.spareEntries[n-1]
		p.spareEntries = p.spareEntries[:n-1]
	} else {
		e = new(pendingEntry)
	}

	if n := len(p.spare); n > 0 {
		e.proposal = p.spare[n-1]
		p.spare = p.spare[:n-1]
	} else {
		e.proposal = new(proposal)
	}
	e.size = entry.HeaderSize
	return e
}

// recycle takes back a pending entry that has been encoded.
func (p *proposer) recycle(e *pendingEntry) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, b := range e.batches {
		if b.packed != nil {
			b.packed.buffer.Release()
			b.packed = nil
		}
		b.set, b.origin = nil, nil
		b.sealed = nil
		b.pendingEntry = nil
		b.targets = nil
		b.kept = max(b.builder.Size(), cap(b.raw))
		if b.buffer == nil && p.kept+b.kept <= keepBatches { // the log may keep the buffer
			p.kept += b.kept
			p.batches = append(p.batches, b)
		} else {
			*b = batch{} // its TargetSet may still refer to it
		}
	}

	clear(e.batches)
	clear(e.commands)
	clear(e.senders)
	settles := e.settles[:0]
	if cap(settles) > 2*settleCap {
		settles = nil
	}

	*e = pendingEntry{
		batches:  e.batches[:0],
		commands: e.commands[:0],
		senders:  e.senders[:0],
		settles:  settles,
		trims:    e.trims[:0],
		framing:  e.framing,
		parts:    e.parts,
	}
	if len(p.spareEntries) < keepSpareEntries {
		p.spareEntries = append(p.spareEntries, e)
	}
}

// completed recycles finished proposals and releases their bytes.
func (p *proposer) completed(proposals []*proposal) {
	var bytes int64
	p.mu.Lock()
	for _, pr := range proposals {
		bytes += pr.bytes
		pr.reset()
		if len(p.spare) < keepSpareEntries {
			p.spare = append(p.spare, pr)
		}
	}
	p.mu.Unlock()
	if p.bytes.Add(-bytes) <= p.shared.inFlight(p.limit)/2 {
		p.unblocked.Broadcast()
	}
}

// tailOf returns the tail of a partition. The caller holds mu.
func (p *proposer) tailOf(id PartitionID) *tail {
	t := p.tails[id]
	if t == nil {
		t = new(tail)
		p.tails[id] = t
	}
	return t
}

// Forget drops the tail of a partition that is gone.
func (p *proposer) Forget(id PartitionID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.tails, id)
}

// maxPublishDelay bounds one wait, so that the publisher's connection still gets
// to read acks and heartbeats.
const maxPublishDelay = 2 * time.Second

func (p *proposer) congested() bool {
	return p.bytes.Load() > p.shared.inFlight(p.limit) || p.flushLags()
}

// wait implements Replica.Wait.
func (p *proposer) wait(stop <-chan struct{}) error {
	if !p.congested() {
		return nil
	}

	timer := time.NewTimer(maxPublishDelay)
	defer timer.Stop()

	for {
		opened := p.unblocked.Wait()
		if !p.congested() {
			return nil
		}

		p.mu.Lock()
		stopped := p.stopped
		p.mu.Unlock()

		if stopped {
			return errStopped
		}

		select {
		case <-opened:
		case <-stop:
			return nil
		case <-timer.C:
			if p.bytes.Load() > 2*p.limit { // half of admit's limit; the rest is for publishers past wait
				return errBusy
			}
			return nil
		}
	}
}
