package placement

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/storage/record"
)

// TargetSet is a set of partitions that a record is written to once.
type TargetSet struct {
	parts []PartitionID
	// Guarded by the proposer's mutex.
	tails []*tail
	batch *batch // opened last for this set
}

// Partitions returns the partitions of the set. The caller does not change
// the slice.
func (s *TargetSet) Partitions() []PartitionID { return s.parts }

// tail is a partition's newest batch in the open entry. A record may join only a batch
// that is the newest in all its partitions, which preserves arrival order.
type tail struct {
	newest *batch
	guards []*maxLengthGuard // length limits that reject publishes
}

// batch is one record batch of a pending entry.
type batch struct {
	builder record.Builder
	raw     []byte // a pre-encoded batch, if not empty
	targets []PartitionID
	set     *TargetSet // whose records may join; nil for a ready batch
	draft   *pendingEntry
	index   int32                 // position in the entry
	key     kernel.IdempotencyKey // idempotency key, if any
	kept    int                   // bytes it holds while it waits for reuse

	expiring bool // a record has an expiry of its own
}

// pendingEntry is a log entry being filled. The proposer owns it.
type pendingEntry struct {
	batches  []*batch
	trims    []byte // trim sections
	settles  []byte // settlement sections
	commands [][]byte
	size     int  // bytes of the entry so far, roughly
	urgent   bool // a caller is waiting for the commit
	proposal *proposal
}

func (d *pendingEntry) empty() bool {
	return len(d.batches) == 0 && len(d.trims) == 0 && len(d.settles) == 0 && len(d.commands) == 0
}

// open adds a batch for a set.
func (d *pendingEntry) open(set *TargetSet, b *batch) *batch {
	b.set, b.targets, b.draft, b.index = set, set.parts, d, int32(len(d.batches))
	b.builder.Reset()
	b.builder.SetAttributes(record.AttrOwn)
	b.expiring = false
	b.raw, b.key = b.raw[:0], kernel.IdempotencyKey{}
	d.batches = append(d.batches, b)
	d.size += entry.BatchSectionSize(len(set.parts), record.HeaderSize)
	set.batch = b
	for _, t := range set.tails {
		t.newest = b
	}
	return b
}

// joinable returns the batch of set that the next record may join, or nil.
func (d *pendingEntry) joinable(set *TargetSet) *batch {
	b := set.batch
	if b == nil || b.set != set || b.draft != d {
		return nil
	}
	for _, t := range set.tails {
		if t.newest != b {
			return nil
		}
	}
	return b
}

// expires marks a batch that gets a record with an expiry of its own.
func (b *batch) expires(r *kernel.Record) {
	if b.expiring {
		return
	}
	for i := range r.Headers {
		if r.Headers[i].Key == kernel.HeaderExpiresAt {
			b.expiring = true
			b.builder.SetAttributes(record.AttrOwn | record.AttrExpiring)
			return
		}
	}
}

// addCompletion registers a completion for a record of b.
func (d *pendingEntry) addCompletion(done kernel.Completion, token uint64, b *batch, delta int32) {
	if done != nil {
		d.proposal.pend = append(d.proposal.pend, pending{done, token, b.index, delta})
	}
}

// encode makes the entry. The slice is new: the log keeps it.
func (d *pendingEntry) encode(h entry.Header) []byte {
	size := entry.HeaderSize + len(d.trims) + len(d.settles)
	for _, b := range d.batches {
		size += entry.BatchSectionSize(len(b.targets), b.size())
		size += keySectionSize(&b.key)
	}
	for _, c := range d.commands {
		size += 1 + 5 + len(c)
	}
	data := h.Append(make([]byte, 0, size))
	for _, b := range d.batches {
		if b.key.Session != "" {
			data = entry.AppendOnceSection(data, &b.key)
		}
		if b.key.ID != (kernel.DedupID{}) {
			data = entry.AppendIDSection(data, b.key.ID)
		}
		data = entry.AppendBatchSection(data, b.targets, b.bytes())
	}
	data = append(data, d.trims...) // before any seeks in the settlements
	data = append(data, d.settles...)
	for _, c := range d.commands {
		data = entry.AppendCommandSection(data, c)
	}
	return data
}

func (b *batch) size() int {
	if len(b.raw) > 0 {
		return len(b.raw)
	}
	return b.builder.Size()
}

func (b *batch) bytes() []byte {
	if len(b.raw) > 0 {
		return b.raw
	}
	return b.builder.Bytes()
}
