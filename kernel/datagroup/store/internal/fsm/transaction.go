package fsm

import (
	"cmp"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// transaction is the part of a Kafka transaction that lies in one partition.
type transaction struct {
	entry.Transaction
	producerID int64
	epoch      int16
	start      int64 // when its first batch was appended, ms
	offsets    offsetRanges
}

func (t *transaction) first() int64 { return t.offsets.at(0).First }

// transactions is a partition's replicated state of transactions, apart from its Outcomes and
// the fencing state in dedup.Producers. The Machine's lock guards it.
type transactions struct {
	open       []*transaction  // by first offset
	forwarding []ForwardRange  // not yet given to MQTT subscribers, ascending
	excluded   []excludedRange // from the last stable offset on, unordered
	unstable   int64           // the partition's part of Topic.Unstable, without that of queued events
}

// excludedRange is a commit marker or a range of aborted offsets.
type excludedRange struct {
	log.OffsetRange
	aborted bool
}

// MarkerTarget is a partition of a WriteMarkersCommand.
type MarkerTarget struct {
	Partition PartitionID
	// Forward keeps the committed records until a ForwardedCommand.
	Forward bool
	// Subject becomes their ForwardRange.Subject.
	Subject string
}

// WriteMarkersCommand ends a transaction in the partitions that have not ended it. number is the one that the
// coordinator gave the transaction.
func WriteMarkersCommand(targets []MarkerTarget, marker record.Marker, number uint64) []byte {
	c := &storepb.WriteMarkers{Number: number}
	for _, t := range targets {
		c.Targets = append(c.Targets, &storepb.WriteMarkers_Target{
			Partition: uint64(t.Partition),
			Forward:   t.Forward,
			Subject:   []byte(t.Subject),
		})
	}
	return append(codec.AppendBytes([]byte{cmdWriteMarkers}, appendMessage(nil, c)), marker.Batch()...)
}

// transactionsOf returns a partition's state, which it creates on first use.
func (m *Machine) transactionsOf(p *Partition) *transactions {
	if p.transactions == nil {
		o := new(Outcomes)
		o.stableLimit.Store(math.MaxInt64)
		m.initTransactions(p, new(transactions), o)
	}
	return p.transactions
}

func (m *Machine) initTransactions(p *Partition, ts *transactions, o *Outcomes) {
	p.transactions = ts
	p.needed.Store(ts.needed())
	p.FirstOutcomes.Store(o)
	p.outcomes.Store(o)
	m.transactional[p.ID] = p
	m.noteForwarding(p)
}

// firstOpen returns the first offset of the oldest open transaction, or math.MaxInt64.
func (ts *transactions) firstOpen() int64 {
	if len(ts.open) == 0 {
		return math.MaxInt64
	}
	return ts.open[0].first()
}

// needed computes Partition.Needed.
func (ts *transactions) needed() int64 {
	offset := ts.firstOpen()
	if len(ts.forwarding) > 0 {
		offset = min(offset, ts.forwarding[0].First)
	}
	return offset
}

func (ts *transactions) indexOpen(producerID int64) int {
	return slices.IndexFunc(ts.open, func(t *transaction) bool { return t.producerID == producerID })
}

// addToTransaction adds a batch that is about to be appended at base to its producer's transaction.
func (m *Machine) addToTransaction(p *Partition, base int64, batch []byte, number uint64, id []byte) {
	ts := m.transactionsOf(p)
	offsets := log.OffsetRange{First: base, Last: base + int64(record.LastOffsetDelta(batch))}
	if i := ts.indexOpen(record.ProducerID(batch)); i >= 0 {
		ts.open[i].offsets.add(offsets)
		return
	}

	t := &transaction{
		Transaction: entry.Transaction{ID: string(id), Number: number},
		producerID:  record.ProducerID(batch),
		epoch:       record.ProducerEpoch(batch),
		start:       m.time,
	}

	t.offsets.add(offsets)
	ts.open = append(ts.open, t)
	p.needed.Store(ts.needed())
	p.outcomes.Load().stableLimit.Store(ts.firstOpen())
}

// countUnstable keeps a batch that is about to be appended out of the topic's message counts, if it
// is a marker or follows an open transaction.
func (p *Partition) countUnstable(batch []byte) {
	if len(p.transactions.open) > 0 || record.IsControl(batch) {
		n := int64(record.LastOffsetDelta(batch)) + 1
		p.transactions.unstable += n
		p.topic.Unstable.Add(n)
	}
}

// writeMarkers applies a cmdWriteMarkers. The log refers to the control batch inside the command.
func (m *Machine) writeMarkers(d *entry.Decoder) {
	var c storepb.WriteMarkers
	decodeRow(d, &c)
	batch := d.Bytes(len(d.B))
	if d.Err() != nil || CheckBatch(batch) != nil {
		d.Fail("malformed control batch")
		return
	}

	marker, ok := record.ParseMarker(batch)
	if !ok {
		d.Fail("control batch without a marker")
		return
	}

	command := &m.reader.Section
	section := &entry.Section{Body: batch, Off: command.Off + len(command.Body) - len(batch)}
	for _, target := range c.Targets {
		p := m.parts[PartitionID(target.Partition)]
		if p != nil && m.producers.End(p.ID, marker, c.Number, m.time) {
			m.endTransaction(p, marker, target, section)
		}
	}
}

// endTransaction appends a marker and advances the last stable offset.
func (m *Machine) endTransaction(p *Partition, marker record.Marker, target *storepb.WriteMarkers_Target, s *entry.Section) {
	ts := m.transactionsOf(p)
	offset := p.Log.End()
	next := p.outcomes.Load().successor(offset)
	exclude := func(r log.OffsetRange) {
		ts.excluded = append(ts.excluded, excludedRange{r, !marker.Commit})
		next.ExcludedAhead += r.Last - r.First + 1
	}
	if i := ts.indexOpen(marker.ProducerID); i >= 0 {
		t := ts.open[i]
		ts.open = slices.Delete(ts.open, i, i+1)
		if !marker.Commit {
			for r := range t.offsets.from(0) {
				exclude(r)
			}
		} else if target.Forward {
			ts.keepTransaction(t, string(target.Subject))
		}
	}
	exclude(log.OffsetRange{First: offset, Last: offset})
	ts.stabilize(next, min(ts.firstOpen(), offset+1))
	next.stableLimit.Store(ts.firstOpen())
	p.needed.Store(ts.needed())
	p.outcomes.Store(next) // before link, which wakes the readers
	m.link(p, offset, s)

	unstable := offset + 1 - next.ListedEnd
	m.emit(p.topic, Event{Kind: EventOutcomes, Partition: p, Outcomes: next, Offset: ts.unstable - unstable})
	ts.unstable = unstable
	m.noteForwarding(p)
}

// stabilize moves the excluded ranges below a new last stable offset to o, which is not shared yet.
func (ts *transactions) stabilize(o *Outcomes, stable int64) {
	if stable == o.ListedEnd {
		return
	}

	o.ListedEnd = stable
	o.commits.dropFront(o.commits.len() - maxCommitMarkers) // before adding, so no new range is dropped
	slices.SortFunc(ts.excluded, func(a, b excludedRange) int { return cmp.Compare(a.First, b.First) })

	n := 0
	for ; n < len(ts.excluded) && ts.excluded[n].First < stable; n++ {
		r := ts.excluded[n]
		o.ExcludedAhead -= r.Last - r.First + 1
		if r.aborted {
			o.aborted.add(r.OffsetRange)
		} else {
			o.commits.add(r.OffsetRange)
		}
	}
	ts.excluded = append([]excludedRange(nil), ts.excluded[n:]...)
}

// trimOutcomes forgets the ranges that lie entirely below the start of the log.
func (m *Machine) trimOutcomes(p *Partition) {
	o := p.outcomes.Load()
	if o == nil {
		return
	}

	aborted := o.aborted.search(p.Log.Start())
	commits := o.commits.search(p.Log.Start())
	if aborted+commits == 0 {
		return
	}

	next := o.successor(p.Log.End())
	next.aborted.dropFront(aborted)
	next.commits.dropFront(commits)
	p.outcomes.Store(next)
	m.emit(p.topic, Event{Kind: EventOutcomes, Partition: p, Outcomes: next})
}
