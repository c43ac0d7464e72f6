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
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// Entry batching. While one entry is in flight the next is filled, and is sent
// concurrently only if it is large.
const (
	entryTarget = 128 << 10 // size at which an entry is sent concurrently
	entryCap    = 512 << 10 // bytes from which no record is added
	entriesMax  = 8         // in flight at the same time

	settleCap   = 64 << 10              // settlement bytes that are sent without delay
	settleDelay = 10 * time.Millisecond // batching delay for fewer settlements

	pendingBytes = 48 // memory overhead per publish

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
	room   func() error
	boot   uint64
	// delay starts the settlement batching timer.
	delay func()
	// flushLags reports whether publishers should wait for the snapshot writer.
	flushLags func() bool

	sendMu      sync.Mutex // held from take to Propose, which preserves order
	mu          sync.Mutex
	term        uint64 // 0 while not leading
	reachedTerm uint64 // see reached
	stopped     bool
	counter     uint64
	open        *pendingEntry
	full        []*pendingEntry // full entries waiting to be sent
	proposals   []*proposal     // sent and unresolved
	running     int             // proposals that Raft is still processing
	waiting     bool            // settleTimeout will be called
	lapsed      bool            // settlements have waited long enough
	bytes       atomic.Int64
	unblocked   kernel.Notifier

	tails        map[PartitionID]*tail
	changes      changes
	batches      []*batch // for reuse
	kept         int      // bytes in them
	spareEntries []*pendingEntry
	spare        []*proposal
}

func newProposer(boot uint64, limit int64, out *completer, c clock) *proposer {
	p := &proposer{boot: boot, limit: limit, out: out, clock: c, tails: make(map[PartitionID]*tail), changes: make(changes)}
	p.room = func() error { return nil }
	p.delay = func() {}
	p.flushLags = func() bool { return false }
	p.open = p.newEntry()
	return p
}

// encodedBatch is a ready RecordBatch to be added to an entry.
type encodedBatch struct {
	raw         []byte
	first       PartitionID    // the target that checks the producer's sequence; 0 for any
	id          kernel.DedupID // may be zero
	transaction Transaction    // may be zero
}

// appendBatch is Replica.AppendBatch.
func (p *proposer) appendBatch(set *TargetSet, e *encodedBatch, done kernel.Completion, token uint64) error {
	raw := e.raw
	first := e.first
	n, size := p.sizeOf(set, raw)
	p.mu.Lock()
	if err := p.admitAppend(done); err != nil {
		p.mu.Unlock()
		return err
	}
	if p.refuses(set, n, size) {
		p.mu.Unlock()
		return errQueueFull
	}
	d := p.entryFor(len(raw))
	p.enter(set, d.proposal, n, size)
	b := d.open(set, p.newBatch())
	b.set = nil // nothing joins it
	if i := slices.Index(b.targets, first); i > 0 {
		b.targets = slices.Clone(b.targets)
		b.targets[0], b.targets[i] = first, b.targets[0]
	}
	b.raw = append(b.raw, raw...)
	b.key.ID = e.id
	b.transaction = e.transaction
	p.added(d, len(raw)+keySectionSize(&b.key)+b.transaction.SectionSize())
	d.addCompletion(done, token, b, 0, false)
	due := p.due()
	p.mu.Unlock()
	if due {
		p.SendDue()
	}
	return nil
}

// admit reports whether something may be added now.
func (p *proposer) admit() error {
	switch {
	case p.stopped:
		return errStopped
	case p.term == 0:
		return errNotLeading
	case p.bytes.Load() > 4*p.limit:
		return errBusy
	}
	return p.room()
}

// entryFor returns the open entry, or a new one if it is full.
func (p *proposer) entryFor(size int) *pendingEntry {
	if d := p.open; d.size+size > entryCap && !d.empty() {
		p.full = append(p.full, d)
		p.open = p.newEntry()
	}
	return p.open
}

// added accounts for something of size bytes that waits for its commit.
func (p *proposer) added(d *pendingEntry, size int) {
	d.size += size
	d.urgent = true
	held := int64(size) + pendingBytes
	d.proposal.bytes += held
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
	d := p.entryFor(len(section))
	d.settles = append(d.settles, section...)
	d.size += len(section)
	d.urgent = d.urgent || urgent || len(d.settles) >= settleCap
	p.leave(d)
}

// leave unlocks mu after adding non-urgent content to d, and sends or schedules it.
func (p *proposer) leave(d *pendingEntry) {
	due := p.due()
	wait := !due && !d.urgent && p.later() // also behind an in-flight entry, whose completion does not send them
	p.mu.Unlock()
	switch {
	case due:
		p.SendDue()
	case wait:
		p.delay()
	}
}

// later reports whether the batching timer must be started.
func (p *proposer) later() bool {
	first := !p.waiting
	p.waiting = true
	return first
}

// settleTimeout is called settleDelay after delay was.
func (p *proposer) settleTimeout() {
	p.mu.Lock()
	p.waiting, p.lapsed = false, !p.open.empty()
	p.mu.Unlock()
	p.SendDue()
}

// command adds a command and returns its result channel; see changes for the topics.
func (p *proposer) command(body []byte, topics ...kernel.TopicID) (<-chan fsm.CommandResult, error) {
	return p.commandIn(0, body, topics...)
}

// commandIn is command in one term only, unless that is 0.
func (p *proposer) commandIn(term uint64, body []byte, topics ...kernel.TopicID) (<-chan fsm.CommandResult, error) {
	p.mu.Lock()
	if p.stopped || p.term == 0 || term != 0 && term != p.term {
		err := errNotLeading
		if p.stopped {
			err = errStopped
		}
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

// request adds a command to a pending entry. The caller holds mu.
func (p *proposer) request(d *pendingEntry, body []byte, topics ...kernel.TopicID) <-chan fsm.CommandResult {
	ch := make(chan fsm.CommandResult, 1)
	d.commands = append(d.commands, body)
	d.proposal.commands = append(d.proposal.commands, ch)
	d.proposal.changes = append(d.proposal.changes, topics...)
	p.changes.begin(topics...)
	p.added(d, len(body))
	return ch
}

// due reports whether a pending entry is to be sent now.
func (p *proposer) due() bool {
	switch {
	case p.running >= entriesMax || p.term == 0:
		return false
	case len(p.full) > 0 || p.open.size >= entryTarget:
		return true
	}
	return p.running == 0 && !p.open.empty() && (p.open.urgent || p.lapsed)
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
		d := p.take()
		h := entry.Header{Time: p.clock.wall(), Boot: p.boot, Counter: d.proposal.counter, Term: d.proposal.term}
		p.mu.Unlock()
		p.send(d, h)
	}
}

// take marks the due entry as in flight and returns it.
func (p *proposer) take() *pendingEntry {
	d := p.open
	if len(p.full) > 0 {
		d = p.full[0]
		p.full = slices.Delete(p.full, 0, 1)
	} else {
		p.open = p.newEntry()
		p.lapsed = false
	}
	p.start(d, p.term)
	return d
}

// start marks an entry of a term as in flight. The caller holds mu.
func (p *proposer) start(d *pendingEntry, term uint64) {
	p.counter++
	f := d.proposal
	f.counter = p.counter
	f.term = term
	f.proposedAt = p.clock.mono()
	f.settles = append(f.settles, d.settles...)
	p.proposals = append(p.proposals, f)
	p.running++
}

// send encodes and proposes an entry. The caller holds sendMu.
func (p *proposer) send(d *pendingEntry, h entry.Header) {
	data := d.encode(h)
	f := d.proposal
	p.recycle(d)
	counter := f.counter
	p.log.Propose(data, func(err error) { p.failed(counter, err) })
}

// failed handles an entry that will not, or may not, be applied.
func (p *proposer) failed(counter uint64, cause error) {
	p.mu.Lock()
	f := p.find(counter)
	if f == nil || f.unknown {
		p.mu.Unlock()
		return
	}
	p.running--
	if errors.Is(cause, raftgroup.ErrNotApplied) {
		p.remove(f)
		p.release(f)
		p.notApplied(f)
		p.out.post(f)
	} else {
		f.unknown = true
		f.suspect = max(p.log.Candidacy(), f.term)
		f.deadline = p.clock.mono() + int64(unknownTimeout)
	}
	wait, came := p.later(), p.reachedTerm
	p.mu.Unlock()
	p.missing(came) // the term may have been reached before this call
	if wait {
		p.delay() // send later, because the caller may be inside Propose
	}
}

// notApplied gives a proposal that outcome, and repeats its settlements. The caller holds mu.
func (p *proposer) notApplied(f *proposal) {
	if f.term == p.term && len(f.settles) > 0 {
		p.retry(f)
	}
	f.Err = errNotApplied
}

// Reject implements fsm.Proposer.
func (p *proposer) Reject(taken fsm.Proposal) {
	p.mu.Lock()
	p.notApplied(taken.(*proposal))
	wait := p.later()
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
	f := p.find(counter)
	if f == nil {
		return nil
	}
	if !f.unknown {
		p.running--
	}
	p.remove(f)
	p.release(f)
	return f
}

// Reached records that all entries before term are applied, so missing ones of lower
// terms are lost.
func (p *proposer) Reached(term uint64) {
	p.mu.Lock()
	p.reachedTerm = max(p.reachedTerm, term)
	p.mu.Unlock()
	p.missing(term)
}

// missing fails the proposals that can no longer be applied.
func (p *proposer) missing(term uint64) {
	p.resolve(func(f *proposal) bool { return f.unknown && !f.skipped && f.suspect < term }, errNotApplied)
}

// Skip records that a checkpoint replaced unapplied entries, possibly including
// in-flight ones.
func (p *proposer) Skip() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.proposals {
		f.skipped = true
	}
}

// tick fails proposals whose outcome has been unknown for too long.
func (p *proposer) tick() {
	now := p.clock.mono()
	p.resolve(func(f *proposal) bool { return f.unknown && now >= f.deadline }, errUnknown)
}

// abandon answers everything in flight: the log has ended.
func (p *proposer) abandon() {
	p.resolve(func(*proposal) bool { return true }, errUnknown)
}

func (p *proposer) resolve(which func(*proposal) bool, err *kernel.Error) {
	var gone []*proposal
	p.mu.Lock()
	p.proposals = slices.DeleteFunc(p.proposals, func(f *proposal) bool {
		if !which(f) {
			return false
		}
		if !f.unknown {
			p.running--
		}
		f.Err = err
		p.release(f)
		gone = append(gone, f)
		return true
	})
	p.mu.Unlock()
	p.out.post(gone...)
}

func (p *proposer) find(counter uint64) *proposal {
	for _, f := range p.proposals {
		if f.counter == counter {
			return f
		}
	}
	return nil
}

func (p *proposer) remove(f *proposal) {
	p.proposals = slices.DeleteFunc(p.proposals, func(x *proposal) bool { return x == f })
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
	p.mu.Lock()
	p.term, p.stopped = 0, p.stopped || stop
	var gone []*proposal
	for _, d := range append(p.full, p.open) {
		d.proposal.Err = err
		p.release(d.proposal)
		gone = append(gone, d.proposal)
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
	more    bool // see Replica.AppendMore
}

// publish implements all single-record appends.
func (rep *Replica) publish(p *publication) error {
	err := rep.prop.append(p, rep.limits.RecordBytes)
	switch {
	case err != error(errQueueFull), p.key.Retried:
		return err
	case p.key.Session == "" && !p.key.Atomic:
		return rep.appendLacking(p)
	}
	// A rejected publish leaves its packet ID unused.
	_, full := rep.prop.split(p.set, int64(len(p.r.Value)))
	rep.refused(full, p.r)
	return err
}

// appendLacking is appendPartly, except that a full target that already has the message
// does not reject it.
func (rep *Replica) appendLacking(p *publication) error {
	if p.key.ID == (kernel.DedupID{}) {
		return rep.appendPartly(p)
	}
	missing := rep.fsm.MissingTargets(p.set.parts, p.key.ID, rep.prop.clock.wall())
	switch {
	case len(missing) > 0:
		p.set = rep.Forwarding(rep.Targets(missing...), p.set.forward)
		if err := rep.prop.append(p, rep.limits.RecordBytes); err != error(errQueueFull) {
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

// append adds a publish to the open entry. errQueueFull: a target is full, and
// nothing has been added.
func (p *proposer) append(pub *publication, most int) error {
	size := len(pub.command)
	if pub.set != nil {
		n := record.EncodedSize(pub.r)
		if n > most {
			return errTooLarge
		}
		size += n
	}
	p.mu.Lock()
	if err := p.admitAppend(pub.done); err != nil {
		p.mu.Unlock()
		return err
	}
	if pub.set != nil && p.refuses(pub.set, 1, int64(len(pub.r.Value))) {
		p.mu.Unlock()
		return errQueueFull
	}
	d := p.entryFor(size)
	if pub.more {
		urgent := d.urgent
		p.addRecord(d, pub)
		d.urgent = urgent
		p.leave(d)
		return nil
	}
	if pub.set != nil {
		p.addRecord(d, pub)
	}
	if pub.command != nil {
		switch { // the completion of a record covers both
		case pub.key.Session != "":
			d.post(fsm.PutIfStoredCommand(int32(len(d.batches)-1), pub.command), nil, 0)
		case pub.set != nil:
			d.post(pub.command, nil, 0)
		default:
			d.post(pub.command, pub.done, pub.token)
		}
		p.added(d, len(pub.command))
	}
	due := p.due()
	p.mu.Unlock()
	if due {
		p.SendDue()
	}
	return nil
}

// addRecord adds a record to an entry. An idempotent one gets its own batch so that it
// can be dropped alone. The caller holds mu.
func (p *proposer) addRecord(d *pendingEntry, pub *publication) {
	var b *batch
	idempotent, extra := !pub.key.IsZero(), 0
	if !idempotent {
		b = d.joinable(pub.set)
	}
	if b == nil {
		b = d.open(pub.set, p.newBatch())
	}
	if idempotent {
		b.set, b.key = nil, pub.key // nothing joins it
		extra = keySectionSize(&b.key)
	}
	before := b.builder.Size()
	delta := b.builder.Append(pub.r)
	b.flag(pub.r)
	p.enter(pub.set, d.proposal, 1, int64(len(pub.r.Value)))
	p.added(d, b.builder.Size()-before+extra)
	d.addCompletion(pub.done, pub.token, b, delta, pub.command != nil)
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
	var d *pendingEntry
	if n := len(p.spareEntries); n > 0 {
		d = p.spareEntries[n-1]
		p.spareEntries = p.spareEntries[:n-1]
	} else {
		d = new(pendingEntry)
	}
	if n := len(p.spare); n > 0 {
		d.proposal = p.spare[n-1]
		p.spare = p.spare[:n-1]
	} else {
		d.proposal = new(proposal)
	}
	d.size = entry.HeaderSize
	return d
}

// recycle takes back a pending entry that has been encoded.
func (p *proposer) recycle(d *pendingEntry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range d.batches {
		b.set = nil
		b.pendingEntry = nil
		b.targets = nil
		b.kept = max(b.builder.Size(), cap(b.raw))
		if p.kept+b.kept <= keepBatches {
			p.kept += b.kept
			p.batches = append(p.batches, b)
		}
	}
	clear(d.batches)
	clear(d.commands)
	clear(d.senders)
	settles := d.settles[:0]
	if cap(settles) > 2*settleCap {
		settles = nil
	}
	*d = pendingEntry{batches: d.batches[:0], commands: d.commands[:0], senders: d.senders[:0], settles: settles, trims: d.trims[:0], framing: d.framing, parts: d.parts}
	if len(p.spareEntries) < keepSpareEntries {
		p.spareEntries = append(p.spareEntries, d)
	}
}

// completed recycles finished proposals and releases their bytes.
func (p *proposer) completed(proposals []*proposal) {
	var bytes int64
	p.mu.Lock()
	for _, f := range proposals {
		bytes += f.bytes
		f.reset()
		if len(p.spare) < keepSpareEntries {
			p.spare = append(p.spare, f)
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

// wait is Replica.Wait.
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
			return nil // on a slow disk, continue up to Append's limit
		}
	}
}
