package store

import (
	"bytes"
	"encoding/binary"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/record"
)

// pending is a publish awaiting its completion.
type pending struct {
	done  kernel.Completion
	token uint64
	batch int32 // index of its batch in the entry
	delta int32 // index of its record in the batch

	needsKV  bool // it is answered only after the KV writes of its entry
	answered bool // it overtook a KV write
}

// proposal is an in-flight log entry with the callers that await its outcome.
type proposal struct {
	counter    uint64
	term       uint64 // the term in which its settlements were made
	pend       []pending
	commands   []chan<- fsm.CommandResult // in entry order, capacity 1; nil if not awaited
	settles    []byte                     // its settlement sections, to repeat them
	changes    []kernel.TopicID           // topics that it changes; see the type changes
	bytes      int64                      // held against the in-flight budget
	guards     []guarded                  // amounts held against length limits
	proposedAt int64                      // monotonic nanoseconds

	// unknown is set when Raft cannot tell the outcome. Applying any entry of a term above suspect proves that this
	// proposal's entry was lost. deadline is the monotonic time in nanoseconds at which the wait for an outcome ends.
	unknown  bool
	suspect  uint64
	deadline int64
	skipped  bool // an installed checkpoint may contain it

	answered bool // its callers have their results; only the completer uses it
	examined bool // completer.overtake has seen it

	fsm.Outcome // set when it is resolved
}

// result returns the outcome of one publish.
func (pr *proposal) result(p *pending) kernel.Result {
	if pr.Err != nil {
		return kernel.Result{Offset: -1, Err: pr.Err}
	}

	switch {
	case int(p.batch) < len(pr.Results):
	case pr.Outdated:
		return kernel.Result{Offset: -1, Err: errUnknown}
	default:
		return kernel.Result{Offset: -1}
	}

	r := pr.Results[p.batch]
	if r.Err != nil {
		return kernel.Result{Offset: -1, Err: r.Err}
	}
	if r.Base < 0 || r.Unmatched {
		return kernel.Result{Offset: -1, Unmatched: r.Unmatched}
	}
	return kernel.Result{Offset: r.Base + int64(p.delta)}
}

// reset empties the proposal, keeping slices of normal size.
func (pr *proposal) reset() {
	const keep = 1 << 14
	clear(pr.pend) // lets go of the completions
	clear(pr.commands)
	clear(pr.Results)
	clear(pr.Answers)
	clear(pr.Puts)
	old := *pr
	*pr = proposal{commands: old.commands[:0], changes: old.changes[:0]}
	pr.Answers, pr.Puts = old.Answers[:0], old.Puts[:0]
	if cap(old.pend) <= keep {
		pr.pend = old.pend[:0]
	}

	if cap(old.settles) <= 4*keep {
		pr.settles = old.settles[:0]
	}
	if cap(old.Results) <= keep {
		pr.Results = old.Results[:0]
	}
}

// TargetSet is a set of partitions that a record is written to once.
type TargetSet struct {
	parts   []PartitionID
	forward []PartitionID // see Replica.Forwarding
	// forwarding is the latest result of Replica.Forwarding for this set.
	forwarding atomic.Pointer[TargetSet]
	pause      pack.Pause // of the attempts to pack its batches
	// Guarded by the proposer's mutex.
	tails []*tail
	batch *batch // opened last for this set
}

// Partitions returns the partitions of the set. The caller must not change the slice.
func (s *TargetSet) Partitions() []PartitionID { return s.parts }

// Forwarding returns a set like s in which the partitions in forward keep the records until
// Forwarded releases them. It copies forward.
func (rep *Replica) Forwarding(s *TargetSet, forward []PartitionID) *TargetSet {
	if len(forward) == 0 {
		return s
	}
	if known := s.forwarding.Load(); known != nil && slices.Equal(known.forward, forward) {
		return known
	}
	next := rep.newSet(s.parts)
	next.forward = slices.Clone(forward)
	s.forwarding.Store(next)
	return next
}

// tail is a partition's newest batch in the open entry. A record may join only a batch
// that is the newest in all its partitions, which preserves arrival order.
type tail struct {
	newest *batch
	guards []*maxLengthGuard // length limits that reject publishes
}

// batch is one record batch of a pending entry.
type batch struct {
	builder       record.Builder
	raw           []byte // a pre-encoded batch, if not empty
	targets       []PartitionID
	forward       []PartitionID
	set           *TargetSet // the set whose further records may be added; nil if none may
	pendingEntry  *pendingEntry
	index         int32                 // position in the entry
	key           kernel.IdempotencyKey // idempotency key, if any
	transaction   Transaction           // of a pre-encoded batch, if any
	firstSequence kernel.FirstSequence  // of a pre-encoded batch
	buffer        []byte                // see reserveEntry; nil for most batches
	kept          int                   // bytes it holds while it waits for reuse

	origin *TargetSet   // the set that it was opened for
	packed *packedBatch // nil for most batches
	sealed []byte       // the result of bytes, once no record follows

	attributes int16 // record.AttrExpiring and record.AttrPrioritized
}

// pendingEntry is a log entry being filled. The proposer owns it.
type pendingEntry struct {
	senders  []senderSection
	batches  []*batch
	trims    []byte // trim sections
	settles  []byte // settlement sections
	commands [][]byte
	size     int  // bytes of the entry so far, roughly
	urgent   bool // a caller is waiting for the commit
	proposal *proposal

	// Buffers of encode: all bytes but those of the batches, and the parts of the entry.
	framing []byte
	parts   [][]byte
}

func (e *pendingEntry) empty() bool {
	return len(e.batches) == 0 && len(e.trims) == 0 && len(e.settles) == 0 && len(e.commands) == 0
}

// open adds a batch for a set.
func (e *pendingEntry) open(set *TargetSet, b *batch) *batch {
	b.set, b.origin = set, set
	b.sealed = nil
	b.targets = set.parts
	b.forward = set.forward
	b.pendingEntry = e
	b.index = int32(len(e.batches))
	b.builder.Reset()
	b.builder.SetAttributes(record.AttrBrokerEncoded)
	b.attributes = 0
	b.transaction = Transaction{}
	b.firstSequence = kernel.FirstSequenceDefault
	b.raw, b.key = b.raw[:0], kernel.IdempotencyKey{}
	e.batches = append(e.batches, b)
	e.size += entry.BatchSectionSize(len(set.parts), record.HeaderSize) + entry.ForwardSectionSize(len(b.forward))
	set.batch = b
	for _, t := range set.tails {
		t.newest = b
	}
	return b
}

// joinable returns the batch of set that the next record may join, or nil.
func (e *pendingEntry) joinable(set *TargetSet) *batch {
	b := set.batch
	if b == nil || b.set != set || b.pendingEntry != e {
		return nil
	}
	for _, t := range set.tails {
		if t.newest != b {
			return nil
		}
	}
	return b
}

// flag sets the batch's attributes if r has its own expiry time or a priority.
func (b *batch) flag(r *kernel.Record) {
	before := b.attributes
	for i := range r.Headers {
		switch h := &r.Headers[i]; {
		case h.Key == kernel.HeaderExpiresAt:
			b.attributes |= record.AttrExpiring
		case kernel.HeaderHasName(h.Key, kernel.HeaderPriorityAlias) && parsePriority(h.Value) > 0:
			b.attributes |= record.AttrPrioritized
		}
	}
	if b.attributes != before {
		b.builder.SetAttributes(record.AttrBrokerEncoded | b.attributes)
	}
}

// addCompletion registers a completion for a record of b.
func (e *pendingEntry) addCompletion(done kernel.Completion, token uint64, b *batch, delta int32, needsKV bool) {
	if done != nil {
		e.number(done, token, b)
		e.proposal.pend = append(e.proposal.pend, pending{
			done:    done,
			token:   token,
			batch:   b.index,
			delta:   delta,
			needsKV: needsKV,
		})
	}
}

// encode returns the encoded log entry. The slice is newly allocated, because the Raft log keeps it.
func (e *pendingEntry) encode(h entry.Header) []byte {
	framing := h.Append(e.framing[:0])
	for i := range e.senders {
		framing = entry.AppendSenderSection(framing, &e.senders[i].Appends)
	}

	parts, joined := e.parts[:0], 0 // framing[:joined] is in parts
	for _, b := range e.batches {
		if b.key.Session != "" {
			framing = entry.AppendQoS2Section(framing, &b.key)
		}
		if b.key.ID != (kernel.DedupID{}) {
			framing = entry.AppendIDSection(framing, b.key.ID)
		}
		if b.transaction.Number != 0 {
			framing = entry.AppendTransactionSection(framing, &b.transaction)
		}
		framing = entry.AppendFirstSequenceSection(framing, b.firstSequence)
		if len(b.forward) > 0 {
			framing = entry.AppendForwardSection(framing, b.forward)
		}

		batch := b.bytes()
		if b.packed != nil {
			framing = entry.AppendPackedPrefix(framing, b.targets, batch, &b.packed.Packed)
			batch = b.packed.buffer.Bytes
		} else {
			framing = entry.AppendBatchPrefix(framing, b.targets, len(batch))
		}
		parts, joined = append(parts, framing[joined:], batch), len(framing)
	}

	framing = append(framing, e.trims...) // before any seeks in the settlements
	framing = append(framing, e.settles...)
	for _, c := range e.commands {
		framing = entry.AppendCommandSection(framing, c)
	}

	parts = append(parts, framing[joined:])
	data := e.join(parts)
	clear(parts)
	if cap(framing) <= keepFraming {
		e.framing, e.parts = framing, parts
	}
	return data
}

const (
	// largeRecord is the size in bytes from which a record is encoded straight into the buffer of its entry.
	// No other record follows it.
	largeRecord = entryCap
	// entryMargin is the room for the rest of that entry on each side of the record's batch, in bytes.
	entryMargin = 2 << 10
)

// reserveEntry gives a new batch for a record of size bytes a buffer that can become the entry.
func (b *batch) reserveEntry(size int) {
	end := entryMargin + record.HeaderSize + size
	b.buffer = make([]byte, end+entryMargin)
	b.builder.ResetTo(b.buffer[entryMargin:entryMargin:end])
	b.builder.SetAttributes(record.AttrBrokerEncoded)
}

// withMargins returns a copy of a large batch in a buffer that can become its entry, like that of reserveEntry.
func withMargins(raw []byte) []byte {
	var margin [entryMargin]byte
	return bytes.Join([][]byte{margin[:], raw, margin[:]}, nil) // unlike make, it does not clear the memory first
}

// join concatenates the parts of the entry, which are framing and batches in turn. If the other parts fit into the
// margins of a batch with a buffer, that batch is not copied.
func (e *pendingEntry) join(parts [][]byte) []byte {
	for i, b := range e.batches {
		before, batch, after := parts[:2*i+1], parts[2*i+1], parts[2*i+2:]
		inBuffer := b.buffer != nil && &batch[0] == &b.buffer[entryMargin]
		if !inBuffer || totalLength(before) > entryMargin || totalLength(after) > entryMargin {
			continue
		}

		begin := entryMargin - totalLength(before)
		data := b.buffer[begin:begin]
		for _, part := range before {
			data = append(data, part...)
		}
		data = data[:len(data)+len(batch)]
		for _, part := range after {
			data = append(data, part...)
		}
		return data
	}
	return bytes.Join(parts, nil) // unlike make, it does not clear the memory first
}

func totalLength(parts [][]byte) (n int) {
	for _, part := range parts {
		n += len(part)
	}
	return n
}

// keepFraming is the size in bytes up to which a pending entry keeps its framing buffer.
const keepFraming = 32 << 10

// bytes returns the batch as the log stores it. No record may be added afterwards.
func (b *batch) bytes() []byte {
	if b.sealed != nil {
		return b.sealed
	}

	b.sealed = b.raw
	if len(b.raw) == 0 {
		b.sealed = b.builder.Bytes()
	}
	record.Stamp(b.sealed, 0, 0)
	return b.sealed
}

// setTable interns target sets, so that publishers to the same partitions share batches.
// Unreferenced sets are collected. Their cleanups keep the table alive, so it is allocated apart from
// the replica, which may refer to sets.
type setTable struct {
	mu   sync.RWMutex
	sets map[string]weak.Pointer[TargetSet]
	one  map[PartitionID]weak.Pointer[TargetSet]
}

// Targets returns the immutable, interned set of the partitions, for Append. Missing
// partitions discard their records.
func (rep *Replica) Targets(parts ...PartitionID) *TargetSet {
	if len(parts) == 1 {
		return rep.sets.single(rep, parts[0])
	}

	parts = slices.Clone(parts)
	slices.Sort(parts)
	parts = slices.Compact(parts)
	key := make([]byte, 0, 8*len(parts))
	for _, p := range parts {
		key = binary.BigEndian.AppendUint64(key, uint64(p))
	}

	t := rep.sets
	t.mu.Lock()
	defer t.mu.Unlock()

	if s := t.sets[string(key)].Value(); s != nil {
		return s
	}
	s := rep.newSet(parts)
	if t.sets == nil {
		t.sets = make(map[string]weak.Pointer[TargetSet])
	}
	t.sets[string(key)] = weak.Make(s)
	runtime.AddCleanup(s, t.cleanSet, string(key))
	return s
}

// single returns the interned set of one partition.
func (t *setTable) single(rep *Replica, id PartitionID) *TargetSet {
	t.mu.RLock()
	s := t.one[id].Value()
	t.mu.RUnlock()

	if s != nil {
		return s
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if s := t.one[id].Value(); s != nil {
		return s
	}
	s = rep.newSet([]PartitionID{id})
	if t.one == nil {
		t.one = make(map[PartitionID]weak.Pointer[TargetSet])
	}
	t.one[id] = weak.Make(s)
	runtime.AddCleanup(s, t.cleanOne, id)
	return s
}

func (t *setTable) cleanSet(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sets[key].Value() == nil { // otherwise a new set has this key
		delete(t.sets, key)
	}
}

func (t *setTable) cleanOne(id PartitionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.one[id].Value() == nil {
		delete(t.one, id)
	}
}

func (rep *Replica) newSet(parts []PartitionID) *TargetSet {
	s := &TargetSet{parts: parts}
	p := rep.prop
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range parts {
		s.tails = append(s.tails, p.tailOf(id))
	}
	return s
}
