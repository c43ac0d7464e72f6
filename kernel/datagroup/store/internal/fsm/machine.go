package fsm

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// Config connects a Machine to its data group.
type Config struct {
	Group      uint32 // ID of the data group
	Dispatcher Dispatcher
	Proposer   Proposer
	Completer  Completer
	FlushBytes int64 // log size at which a flush is due
	Metrics    *Metrics
	Discards   *kernel.Discards
	// Account returns the account of a topic's tenant, or nil if it is unknown. It may be nil.
	Account func(kernel.TopicID) *account.Account
	// Fail reports an entry that cannot be applied. It is called with the Machine's lock
	// held. Later entries are ignored.
	Fail func(error)
}

// Metrics holds a Machine's counters. They are safe for concurrent use.
type Metrics struct {
	Records    atomic.Uint64 // appended, counted once per target
	Bytes      atomic.Uint64 // of entries applied
	Entries    atomic.Uint64 // applied
	Duplicates atomic.Uint64 // records dropped by deduplication ID
	// ProducersForgotten counts the idle producers that a partition has forgotten early because their
	// tenant was short of memory.
	ProducersForgotten atomic.Uint64
}

// Machine is the replicated state machine. It is safe for concurrent use, except where a
// method says otherwise.
type Machine struct {
	Config
	storage Storage // zero for an in-memory group
	// ForwardDue is notified when Unforwarded may return more.
	ForwardDue kernel.Notifier

	sync.Mutex // held by Apply, Restore and segment installation, so the log has one writer
	log        *log.Log
	logRef     atomic.Pointer[log.Log] // same as log, readable without the lock
	table

	nextPartition PartitionID
	nextGroup     ShareGroupID
	producers     dedup.Producers
	senders       dedup.Senders
	transactional map[PartitionID]*Partition // partitions whose transactions field is set
	forwarding    map[PartitionID]*Partition // partitions that may keep records for MQTT subscribers
	packetIDs     packetIDTables
	DedupIDs      dedup.IDTable
	index         uint64       // last applied index
	term          uint64       // of the last applied entry
	time          int64        // log time; see advanceTime
	sharedTime    atomic.Int64 // same as time, readable without the lock
	sinceFlush    atomic.Int64 // see Unflushed
	nextFlush     int64        // value of sinceFlush at which Apply requests a flush
	flushDue      bool         // requested by the current entry
	diverged      bool         // the entry has cancelled a merge that this replica has installed
	mergeDue      *dueMerge
	compactDue    *log.CompactionStep
	splitDue      *storepb.Split // requested by the current entry
	split         *storepb.Split // the last one, or nil; never modified
	splitIndex    atomic.Uint64  // log index of that split
	withdrawn     uint32         // the new group of the last split that was withdrawn
	broken        bool           // Apply or Restore has failed, so entries are ignored

	// State of the running Apply.
	reader      entry.Reader // reader.Term is the term in which the entry was built
	numbered    numbered
	key         kernel.IdempotencyKey // idempotency key of the next batch
	transaction entry.Section         // of the next batch; its Number is 0 if there is none

	firstSequence kernel.FirstSequence // of the next batch

	forward  []PartitionID   // partitions that keep the next batch for MQTT subscribers
	batches  uint64          // batches of the entry so far
	dropped  []uint64        // indexes of its duplicate and fenced QoS 2 batches
	entry    raftgroup.Entry // entry.Term is the term in which Raft logged it, which may be later
	body     *log.Body
	bodyEnd  int      // of the last appended batch in the entry
	proposal Proposal // nil unless this process proposed the entry
	touched  []*Partition

	batchOrder    record.TimeOrder // of the current batch, which is read only once for all its targets
	hasBatchOrder bool
	packedBody    *log.Body // of the current batch, if that is packed and has been linked
}

// New returns an empty Machine. Call SetLog before Apply, and Attach if the group is durable.
func New(cfg Config) *Machine {
	m := &Machine{
		Config:        cfg,
		table:         newTable(),
		nextPartition: 1,
		nextGroup:     1,
		packetIDs:     make(packetIDTables),
		nextFlush:     cfg.FlushBytes,
	}
	m.transactional = make(map[PartitionID]*Partition)
	m.forwarding = make(map[PartitionID]*Partition)
	m.producers.Init(func(id PartitionID) *account.Account { return m.accountOf(m.parts[id]) })
	m.DedupIDs.Init(m.dedupWindow)
	return m
}

// SetLog sets the log that holds the records. It must not run concurrently with Apply.
func (m *Machine) SetLog(l *log.Log) {
	m.log = l
	m.logRef.Store(l)
}

// Log returns the current log. Restore replaces it.
func (m *Machine) Log() *log.Log { return m.logRef.Load() }

// Index returns the last applied log index. The caller holds the lock.
func (m *Machine) Index() uint64 { return m.index }

// Apply applies committed entries. It is the only place where offsets are assigned.
func (m *Machine) Apply(entries []raftgroup.Entry) {
	m.Lock()
	for i := range entries {
		if m.broken {
			break
		}
		if err := m.applyEntry(entries[i]); err != nil {
			// Skipping a committed entry would make this replica differ from the others, so it applies no more.
			m.broken = true
			if m.proposal != nil { // it would otherwise never complete
				m.proposal.outcome().Err = ErrUnknown
				m.complete()
			}
			m.Fail(fmt.Errorf("store: apply entry %d: %w", entries[i].Index, err))
		}
	}

	// Shards and publishers are woken once for all the entries, which costs less than once for each.
	m.postResults()
	flush := m.storage.Writer != nil && m.sinceFlush.Load() >= m.nextFlush
	if flush {
		m.nextFlush += m.FlushBytes / 4 // in case the command is lost
	}
	m.Unlock()

	if flush {
		m.Proposer.RequestFlush()
	}

	// A small entry waits until the one before it is applied, so the next entry may be due now.
	m.Proposer.SendDue()
}

func (m *Machine) applyEntry(e raftgroup.Entry) error {
	r := &m.reader
	if err := r.Reset(e.Data); err != nil {
		return err
	}

	// No entry of an earlier term can follow this one, so the proposer learns which of its entries are lost.
	if e.Term > m.term {
		m.term = e.Term
		m.Proposer.Reached(e.Term)
	}
	m.entry = e
	m.index = e.Index
	m.body = nil
	m.batches, m.dropped = 0, m.dropped[:0]

	// The time comes from the entry and not from this node's clock, so that all replicas expire the same state.
	m.advanceTime(r.Time)
	m.DedupIDs.Sweep(m.time)

	// Only the process that proposed the entry has publishers that wait for it. Elsewhere the proposal is nil.
	m.proposal = m.Proposer.Take(r.Boot, r.Counter)
	m.Metrics.Entries.Add(1)
	m.Metrics.Bytes.Add(uint64(len(e.Data)))
	m.sinceFlush.Add(int64(len(e.Data)))
	more, err := m.readSenders()
	if err != nil {
		return err
	}

	// A committed entry can be out of date: its appends may have been sent again, or their partitions may have moved
	// to another data group. Every replica then skips the whole entry.
	if !m.admitSenders() || m.precedesSplit() {
		if m.proposal != nil {
			m.Proposer.Reject(m.proposal)
			m.complete()
		}
		return nil
	}

	for ; more; more = r.Next() {
		if err := m.applySection(&r.Section); err != nil {
			return err
		}
	}

	if r.Err() != nil {
		return r.Err()
	}
	m.recordSenders()
	if m.body != nil {
		m.body.Shorten(m.bodyEnd) // one small record must not keep the entry's KV writes in memory
	}
	if m.proposal != nil {
		m.complete()
	}
	m.startFlushOrCompaction()
	return nil
}

// complete queues the entry's proposal for the completer.
func (m *Machine) complete() {
	m.Proposer.Applied()
	m.proposal.outcome().Index = m.entry.Index
	m.Completer.Add(m.proposal)
	m.proposal = nil
}

func (m *Machine) applySection(s *entry.Section) error {
	switch s.Kind {
	case entry.SectionQoS2:
		s.Key.ID = m.key.ID
		m.key = s.Key
		return checkKey(&s.Key)
	case entry.SectionSender:
		return fmt.Errorf("%w: a sender section follows another kind", entry.ErrFormat)
	case entry.SectionID:
		m.key.ID = s.Key.ID
	case entry.SectionTransaction:
		m.transaction = entry.Section{Kind: s.Kind, Number: s.Number, Body: s.Body}
	case entry.SectionFirstSequence:
		m.firstSequence = s.FirstSequence
	case entry.SectionForward:
		m.forward = append(m.forward[:0], s.Targets...)
	case entry.SectionBatch:
		err := m.applyBatch(s)
		m.forward = m.forward[:0]
		m.firstSequence = kernel.FirstSequenceDefault
		if m.transaction.Kind != 0 {
			m.transaction = entry.Section{}
		}
		return err
	case entry.SectionSettlement:
		if m.reader.Term != m.entry.Term {
			return nil // made in another term, whose in-flight state is gone
		}
		g, p := m.groups[s.Group], m.parts[s.Partition]
		if g != nil && p != nil && p.topic == g.topic {
			m.emit(g.topic, Event{Kind: EventSettled, Group: g, Partition: p, Data: s.Body})
		}
	case entry.SectionTrim:
		if p := m.parts[s.Partition]; p != nil && m.reader.Term == m.entry.Term {
			m.trim(p, s.Start)
		}
	case entry.SectionCommand:
		if m.outdated(s.Body) {
			m.answer(CommandResult{})
			return nil
		}
		return m.applyCommand(s.Body)
	}
	return nil
}

// trim advances the start of a partition, as far as its transactions allow.
func (m *Machine) trim(p *Partition, start int64) {
	start = min(start, p.Needed())
	p.Log.Trim(start)
	p.Arrivals.trim(start)
	p.trimClockSteps()
	p.trimTimeOrder()
	p.gaps.Store(p.Gaps().trimmed(p.Log.Start()))
	m.emit(p.topic, Event{Kind: EventTrimmed, Partition: p, Offset: p.Log.Start(), Gaps: p.Gaps()})
	m.trimOutcomes(p)
}

// applyBatch gives a batch its offsets in each of its targets. Targets that do
// not exist (any more) discard it.
func (m *Machine) applyBatch(s *entry.Section) error {
	if err := checkSection(s); err != nil {
		return fmt.Errorf("%w: %w", entry.ErrFormat, err)
	}

	// A repeated or fenced QoS 2 publish is stored nowhere. It still gets a result, because its publisher waits for
	// one.
	res := BatchResult{Base: -1}
	name := m.key.ID
	if ok, err := m.admitPacketID(); !ok {
		s.Targets = s.Targets[:0]
		res.Err = err
		m.dropped = append(m.dropped, m.batches)
	}

	m.batches++
	m.hasBatchOrder = false
	m.packedBody = nil
	for i, id := range s.Targets {
		p := m.parts[id]
		if p == nil {
			m.countDiscarded(kernel.DiscardDeleted, int64(record.Count(s.Body)))
			continue
		}
		if name != (kernel.DedupID{}) && m.isDuplicate(p, name) {
			continue
		}

		base := p.Log.End()
		duplicate := false
		if i == 0 && record.ProducerID(s.Body) >= 0 { // the first target decides for all
			base, duplicate, res.Err = m.producers.Check(id, s.Body, m.transaction.Number, m.firstSequence, base, m.time)
			if t := &m.transaction; t.Number != 0 && res.Err == nil && !duplicate {
				m.addToTransaction(p, base, s.Body, t.Number, t.Body)
			}
		}

		if res.Err != nil {
			break
		}
		if len(s.Targets) == 1 || (i == 0 && record.Attributes(s.Body)&record.AttrBrokerEncoded == 0) {
			res.Base = base
		}
		if duplicate {
			break
		}

		if slices.Contains(m.forward, id) {
			m.keepBatch(p, base, s.Body)
		}
		m.link(p, base, s)
	}

	if m.proposal != nil {
		res.Unmatched = record.Attributes(s.Body)&record.AttrBrokerEncoded != 0 && m.areClosed(s.Targets)
		o := m.proposal.outcome()
		o.Results = append(o.Results, res)
	}
	if n := &m.numbered; len(n.sections) > 0 {
		n.results = append(n.results, res)
	}
	return nil
}

// CheckBatch returns an error unless b can be appended to the log as one batch.
func CheckBatch(b []byte) error {
	_, rest, err := record.Split(b)
	switch {
	case err != nil:
		return err
	case len(rest) > 0 || record.LastOffsetDelta(b) < 0 || record.Count(b) < 0:
		return record.ErrInvalid
	}
	return nil
}

// link appends a batch to a partition at offset base. The batch is not copied: the log refers to its bytes in the Raft
// entry.
func (m *Machine) link(p *Partition, base int64, s *entry.Section) {
	body, off, length := m.locate(s)
	delta := record.LastOffsetDelta(s.Body)
	if p.hasTTL() { // before the records become visible
		p.Arrivals.append(m.time, base, p.ttl)
	}
	if record.Attributes(s.Body)&record.AttrExpiring != 0 {
		p.expiring = base + int64(delta) + 1
	}

	if p.topic.prioritizing && mayHavePriority(s.Body) {
		p.Prioritized.Store(base + int64(delta) + 1)
	}
	count := uint64(record.Count(s.Body))
	if p.transactions != nil {
		p.countUnstable(s.Body)
		if record.IsControl(s.Body) {
			count = 0
		}
	}

	// A Kafka producer's batch already has the time that its response reports, and a copy keeps that of
	// its source.
	hasTime := record.Attributes(s.Body)&record.AttrLogAppendTime != 0 || base < p.CopiedEnd()
	getsAppendTime := p.retention.LogAppendTime && !hasTime
	if p.retention.NotesTimeOrder && !record.IsControl(s.Body) {
		m.noteTimes(p, s, base, getsAppendTime)
	}
	if getsAppendTime {
		p.Log.LinkWithAppendTime(base, body, off, length, delta)
	} else {
		p.Log.Link(base, body, off, length, delta, record.MaxTimestamp(s.Body))
	}

	p.topic.Published.Add(count)
	p.topic.Ends.Add(int64(delta) + 1)
	if p.topic.Bytes.on.Load() {
		p.topic.Bytes.add(p, s, base+int64(delta)+1)
	}

	m.Metrics.Records.Add(count)
	m.touch(p)
}

// touch makes post emit an EventExtended for a partition.
func (m *Machine) touch(p *Partition) {
	if !p.touched {
		p.touched = true
		m.touched = append(m.touched, p)
	}
}

// postResults releases the events and the completed proposals, once per Apply.
func (m *Machine) postResults() {
	for _, p := range m.touched {
		p.touched = false
		m.emit(p.topic, Event{Kind: EventExtended, Partition: p, Offset: p.expiring})
	}
	clear(m.touched)
	m.touched = m.touched[:0]
	m.Dispatcher.Post()
	m.Completer.Post()
	m.body = nil
	m.packedBody = nil
	m.entry = raftgroup.Entry{}
	m.proposal = nil
}

// answer records a command's result for its caller.
func (m *Machine) answer(res CommandResult) {
	if m.proposal != nil {
		o := m.proposal.outcome()
		o.Answers = append(o.Answers, res)
	}
}

// writeKV queues KV writes, which are applied before the entry completes.
func (m *Machine) writeKV(puts []byte) {
	if m.proposal == nil {
		m.Completer.AddPuts(m.entry.Index, puts)
		return
	}
	o := m.proposal.outcome()
	o.Puts = append(o.Puts, puts)
}

// countDiscarded counts n records of the entry being applied, on the node that proposed it.
func (m *Machine) countDiscarded(reason kernel.DiscardReason, n int64) {
	if m.proposal != nil {
		m.Discards.Add(reason, n, kernel.DiscardSource{})
	}
}

// isDuplicate reports whether the partition already has id, and records it if not.
func (m *Machine) isDuplicate(p *Partition, id kernel.DedupID) bool {
	known := m.DedupIDs.Seen(p.ID, id, m.time)
	if known {
		m.Metrics.Duplicates.Add(1)
		m.countDiscarded(kernel.DiscardDuplicate, 1)
	}
	return known
}

// dedupWindow returns a partition's deduplication window in milliseconds.
func (m *Machine) dedupWindow(id PartitionID) int64 {
	p := m.parts[id]
	if p == nil {
		return 0
	}
	keep := p.retention.DedupWindow()
	return int64((keep + time.Millisecond - 1) / time.Millisecond)
}

// MissingTargets returns the targets that have not applied a message with id. The others
// hold it durably.
func (m *Machine) MissingTargets(targets []PartitionID, id kernel.DedupID, now int64) (missing []PartitionID) {
	m.Lock()
	defer m.Unlock()
	now = max(now, m.time)
	for _, part := range targets {
		if !m.DedupIDs.Contains(part, id, now) {
			missing = append(missing, part)
		}
	}
	return missing
}
