package fsm

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/invariants"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// A migration copies the partition of another broker, and keeps the source's offsets. The source's aborted records and
// markers, and the records that it has deleted, leave gaps. The log allows those as it does after compaction. The gaps
// between batches are also listed in the partition's Outcomes, so that share groups do not count them as messages.
//
// The invariants are:
//
//   - A command applies only if the partition ends where its range begins, and holds nothing but copies.
//     The end of the log is therefore the only position that a migration needs, and a repeated command
//     has no effect.
//   - A partition that has offsets ends in a batch. A range that ends in a gap gets a commit marker without
//     a producer at its last offset, which takes consumers to the end as it does after a transaction.

// Copy is a range of another broker's partition.
type Copy struct {
	From, To int64 // the offsets that it covers; To is exclusive
	// Batches holds the batches of the range that have records, in order and with their base offsets.
	Batches []byte
	Start   int64 // the first offset of the source; at most To
	Epoch   int32 // the source's leader epoch of the offset before To; -1 if it is unknown
}

// CopyPosition is how far a partition is copied.
type CopyPosition struct {
	Start, End int64 // of the log
	// Copied is the end of the last Copy. The offsets from there on were written by clients.
	Copied int64
	Epoch  int32 // of that Copy, or -1
}

// CopyCommand appends a range to a partition. now is the timestamp in ms of the marker that closes a range which ends in
// a gap. CopyCommand fails if a batch is malformed, out of order or outside the range.
func CopyCommand(p PartitionID, c *Copy, now int64) ([]byte, error) {
	row := &storepb.Copy{Partition: uint64(p), From: uint64(c.From), Start: uint64(c.Start), Epoch: c.Epoch}
	if c.From < 0 || c.To <= c.From || c.To > maxCopiedOffset || c.Start < 0 || c.Start > c.To {
		return nil, record.ErrInvalid
	}

	var batches [][]byte
	next := c.From
	for rest := c.Batches; len(rest) > 0; {
		batch, after, err := record.Split(rest)
		if err != nil {
			return nil, err
		}

		base := record.BaseOffset(batch)
		inRange := base >= next && base < c.To && record.LastOffset(batch) < c.To
		if !inRange || record.IsControl(batch) || CheckBatch(batch) != nil {
			return nil, record.ErrInvalid
		}
		row.Gaps = append(row.Gaps, uint64(base-next))
		batches = append(batches, batch)
		next, rest = record.LastOffset(batch)+1, after
	}

	if next < c.To {
		row.Gaps = append(row.Gaps, uint64(c.To-1-next))
		batches = append(batches, record.Marker{ProducerID: -1, ProducerEpoch: -1, Commit: true, Timestamp: now}.Batch())
	}

	command := codec.AppendBytes([]byte{cmdCopy}, appendMessage(nil, row))
	command = slices.Grow(command, len(c.Batches))
	for _, batch := range batches {
		command = append(command, batch...)
		record.Stamp(command[len(command)-len(batch):], 0, 0)
	}
	return command, nil
}

// maxCopiedOffset keeps the sum of the ends of a topic's partitions from overflowing.
const maxCopiedOffset = 1 << 50

// CopiedEnd returns the end of the last Copy, or 0. It is safe for concurrent use.
func (p *Partition) CopiedEnd() int64 { return int64(p.copied.Load().GetEnd()) }

// CopyPosition returns how far a partition is copied. It waits for a running Apply.
func (m *Machine) CopyPosition(p *Partition) CopyPosition {
	m.Lock()
	defer m.Unlock()

	at := CopyPosition{Start: p.Log.Start(), End: p.Log.End(), Epoch: -1}
	if copied := p.copied.Load(); copied != nil {
		at.Copied, at.Epoch = int64(copied.End), copied.Epoch
	}
	return at
}

// copiedBatch is a batch of a cmdCopy.
type copiedBatch struct {
	base    int64
	section entry.Section
}

// applyCopy applies a cmdCopy. The log refers to the batches inside the command.
func (m *Machine) applyCopy(d *entry.Decoder) {
	var c storepb.Copy
	decodeRow(d, &c)
	from, start := d.ToOffset(c.From), d.ToOffset(c.Start)
	batches, end := m.decodeCopiedBatches(d, from, c.Gaps)

	p := m.parts[PartitionID(c.Partition)]
	if d.Err() != nil || p == nil || p.Log.End() != from || p.CopiedEnd() != from {
		return
	}

	wasEmpty := p.Log.Start() == from
	p.copied.Store(&storepb.Copied{End: uint64(end), Epoch: c.Epoch})
	outcomes := m.excludeGaps(p, batches, end)

	for i := range batches {
		b := &batches[i]
		p.topic.Ends.Add(b.base - p.Log.End())
		m.link(p, b.base, &b.section)
	}

	if invariants.Enabled {
		invariants.Check(p.Log.End() == end, "a copy up to offset %d leaves its partition at %d", end, p.Log.End())
	}
	if outcomes != nil {
		m.emit(p.topic, Event{
			Kind:      EventOutcomes,
			Partition: p,
			Outcomes:  outcomes,
			Offset:    end - from + p.transactions.unstable,
		})
		p.transactions.unstable = 0 // link has added a marker
	}
	if wasEmpty && start > from { // no share group can need the offsets of a gap
		m.trim(p, min(start, firstRecord(batches, end)))
	}
}

// decodeCopiedBatches reads the rest of a cmdCopy. It also returns the offset after the last batch.
func (m *Machine) decodeCopiedBatches(d *entry.Decoder, from int64, gaps []uint64) (batches []copiedBatch, end int64) {
	command := &m.reader.Section
	rest := d.Bytes(len(d.B))
	end = from
	for _, gap := range gaps {
		batch, after, err := record.Split(rest)
		if err != nil || CheckBatch(batch) != nil {
			d.Fail("malformed batch in a copy")
			return nil, 0
		}

		base := d.ToOffset(uint64(end) + uint64(d.ToOffset(gap)))
		batches = append(batches, copiedBatch{base, entry.Section{Body: batch, Off: command.Off + len(command.Body) - len(rest)}})
		end, rest = base+int64(record.LastOffsetDelta(batch))+1, after
	}

	if len(batches) == 0 || len(rest) > 0 {
		d.Fail("the batches of a copy do not match its offsets")
	}
	return batches, end
}

// firstRecord returns the base offset of the first batch, or end if that is the closing marker.
func firstRecord(batches []copiedBatch, end int64) int64 {
	if record.IsControl(batches[0].section.Body) {
		return end
	}
	return batches[0].base
}

// excludeGaps gives a partition the Outcomes that list the gaps of a copy which is about to be appended, and
// returns them. The whole range then counts in Topic.Unstable. It returns nil if there is no gap.
func (m *Machine) excludeGaps(p *Partition, batches []copiedBatch, end int64) *Outcomes {
	var gaps []log.OffsetRange
	from := p.Log.End()
	next := from
	for i := range batches {
		b := &batches[i]
		if record.IsControl(b.section.Body) {
			break
		}
		if b.base > next {
			gaps = append(gaps, log.OffsetRange{First: next, Last: b.base - 1})
		}
		next = b.base + int64(record.LastOffsetDelta(b.section.Body)) + 1
	}
	if next < end {
		gaps = append(gaps, log.OffsetRange{First: next, Last: end - 1})
	}
	if gaps == nil {
		return nil
	}

	m.transactionsOf(p)
	o := p.outcomes.Load().successor(from)
	o.ListedEnd = end
	o.commits.dropFront(o.commits.len() - maxCommitMarkers) // before adding, so no new range is dropped
	for _, gap := range gaps {
		o.commits.add(gap)
	}

	p.outcomes.Store(o)
	p.topic.Unstable.Add(end - from)
	return o
}
