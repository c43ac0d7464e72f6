package placement

import (
	"bufio"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/kernel/placement/internal/repair"
	"github.com/trivium-mq/trivium/kernel/placement/internal/snapshot"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// fsm is the replicated state machine. It reads only log entries, calls no adapter and
// does no I/O. Apply and the snapshot writer's segment installation both hold mu, so the log has
// one writer.
type fsm struct {
	mu     sync.Mutex
	log    *log.Log
	logRef atomic.Pointer[log.Log] // same as log, readable without mu
	// open opens the log as of the last manifest; the others are of checkpoints
	// that are kept.
	open func(alone bool, kept ...*log.Manifest) (*log.Log, error)
	// loadKeys replaces the KV state with that of the checkpoint at index. rest is the
	// remainder of its payload.
	loadKeys func(chain kvstate.Chain, rest *bufio.Reader, index uint64) error
	table

	nextPartition PartitionID
	nextGroup     GroupID
	producers     dedup.Producers
	packetIDs     packetIDTables
	ids           dedup.IDTable
	index         uint64 // last applied index
	term          uint64
	time          int64 // monotonic entry time
	sinceFlush    atomic.Int64
	nextFlush     int64
	flushDue      bool // requested by the current entry
	mergeDue      []uint64
	compactDue    *log.CompactionStep

	prop       *proposer
	out        *completer
	shards     []*shard
	snapshots  *snapshot.Writer // nil for an in-memory group
	fetcher    *repair.Fetcher  // nil for an in-memory group
	flushBytes int64
	metrics    *Metrics
	discards   *kernel.Discards
	fail       func(error)
	broken     bool

	// State of the running Apply.
	sequence int32 // of the last batch; see session_order.go

	reader   entry.Reader
	key      kernel.IdempotencyKey // idempotency key of the next batch
	batches  uint64                // batches of the entry so far
	dropped  []uint64              // indexes of its duplicate and fenced QoS 2 batches
	entry    raftgroup.Entry
	body     *log.Body
	proposal *proposal
	touched  []*partition
	events   [][]event // by shard
	landed   []task
}

func newFSM(shards []*shard, metrics *Metrics) *fsm {
	m := &fsm{table: newTable(), nextPartition: 1, nextGroup: 1, shards: shards, metrics: metrics, packetIDs: make(packetIDTables)}
	for _, s := range shards {
		s.isFenced = m.isFenced
	}
	m.producers.Init()
	m.ids.Init(m.dedupWindow)
	m.events = make([][]event, len(shards))
	return m
}

// Apply applies committed entries: offsets are given here, and nowhere else.
func (m *fsm) Apply(entries []raftgroup.Entry) {
	m.mu.Lock()
	for i := range entries {
		if m.broken {
			break
		}
		if err := m.applyEntry(entries[i]); err != nil {
			m.broken = true
			if m.proposal != nil { // it would otherwise never complete
				m.proposal.err = errUnknown
				m.complete()
			}
			m.fail(fmt.Errorf("placement: apply entry %d: %w", entries[i].Index, err))
		}
	}
	m.post()
	flush := m.snapshots != nil && m.sinceFlush.Load() >= m.nextFlush
	if flush {
		m.nextFlush += m.flushBytes / 4 // in case the command is lost
	}
	m.mu.Unlock()
	if flush {
		m.prop.requestFlush()
	}
	m.prop.sendDue()
}

func (m *fsm) applyEntry(e raftgroup.Entry) error {
	r := &m.reader
	if err := r.Reset(e.Data); err != nil {
		return err
	}
	if e.Term > m.term {
		m.term = e.Term
		m.prop.reached(e.Term)
	}
	m.entry, m.index, m.body, m.proposal = e, e.Index, nil, nil
	m.batches, m.dropped = 0, m.dropped[:0]
	m.time = max(m.time, r.Time)
	m.ids.Sweep(m.time)
	if r.Boot == m.prop.boot {
		m.proposal = m.prop.applied(r.Counter)
	}
	m.metrics.Entries.Add(1)
	m.metrics.Bytes.Add(uint64(len(e.Data)))
	m.sinceFlush.Add(int64(len(e.Data)))
	for r.Next() {
		if err := m.applySection(&r.Section); err != nil {
			return err
		}
	}
	if r.Err != nil {
		return r.Err
	}
	if m.proposal != nil {
		m.complete()
	}
	m.startFiles()
	return nil
}

// startFiles starts the flush or compaction that the entry requested. It runs after the
// whole entry, because replay resumes at the next. An entry creates at most one file, so a
// flush wins and the leader proposes the compaction again.
func (m *fsm) startFiles() {
	index := m.entry.Index
	switch {
	case m.flushDue:
		m.beginFlush()
		if m.snapshots != nil && (m.mergeDue != nil || m.compactDue != nil) {
			m.snapshots.ReleaseMerge()
		}
	case m.snapshots == nil:
	case m.mergeDue != nil:
		m.startMerge(m.log.Merge(index, m.mergeDue...), m.mergeDue, 0)
	case m.compactDue != nil:
		m.startMerge(m.log.Compact(index, *m.compactDue), nil, PartitionID(m.compactDue.Partition))
	}
	m.flushDue, m.mergeDue, m.compactDue = false, nil, nil
}

// complete queues the entry's proposal for the completer.
func (m *fsm) complete() {
	m.proposal.index = m.entry.Index
	m.landed = append(m.landed, task{proposal: m.proposal})
	m.proposal = nil
}

func (m *fsm) applySection(s *entry.Section) error {
	switch s.Kind {
	case entry.SectionOnce:
		s.Once.ID = m.key.ID
		m.key = s.Once
		return checkKey(&s.Once)
	case entry.SectionID:
		m.key.ID = s.Once.ID
	case entry.SectionBatch:
		return m.applyBatch(s)
	case entry.SectionSettlement:
		if m.reader.Term != m.entry.Term {
			return nil // made in another term, whose in-flight state is gone
		}
		g, p := m.groups[s.Group], m.parts[s.Partition]
		if g != nil && p != nil && p.topic == g.topic {
			m.emit(g.topic.shard, event{kind: evSettled, share: g, part: p, data: s.Body})
		}
	case entry.SectionTrim:
		if p := m.parts[s.Partition]; p != nil && m.reader.Term == m.entry.Term {
			p.log.Trim(s.Start)
			p.age.trim(s.Start)
			p.arrivals.trim(s.Start)
			m.emit(p.topic.shard, event{kind: evTrimmed, part: p, n: p.log.Start()})
		}
	case entry.SectionCommand:
		if m.outdated(s.Body) {
			m.answer(commandResult{})
			return nil
		}
		return m.applyCommand(s.Body)
	}
	return nil
}

// applyBatch gives a batch its offsets in each of its targets. Targets that do
// not exist (any more) discard it.
func (m *fsm) applyBatch(s *entry.Section) error {
	if err := checkBatch(s.Body); err != nil {
		return fmt.Errorf("%w: %w", entry.ErrFormat, err)
	}
	m.sequence = record.LeaderEpoch(s.Body)
	res := batchResult{base: -1}
	name := m.key.ID
	if ok, err := m.admitKey(); !ok {
		s.Targets, res.err, m.dropped = s.Targets[:0], err, append(m.dropped, m.batches)
	}
	m.batches++
	for i, id := range s.Targets {
		p := m.parts[id]
		if p == nil {
			m.countDiscarded(kernel.DiscardDeleted, int64(record.Count(s.Body)))
			continue
		}
		if name != (kernel.DedupID{}) && m.isDuplicate(p, name) {
			continue
		}
		base := p.log.End()
		duplicate := false
		if i == 0 && record.ProducerID(s.Body) >= 0 { // the first target decides for all
			base, duplicate, res.err = m.producers.Check(id, s.Body, base)
		}
		if res.err != nil {
			break
		}
		if len(s.Targets) == 1 || i == 0 && record.Attributes(s.Body)&record.AttrBrokerEncoded == 0 {
			res.base = base
		}
		if duplicate {
			break
		}
		m.link(p, base, s)
	}
	if m.proposal != nil {
		m.proposal.results = append(m.proposal.results, res)
	}
	return nil
}

// checkBatch reports whether bytes may be linked into the log as one batch.
func checkBatch(b []byte) error {
	_, rest, err := record.Split(b)
	switch {
	case err != nil:
		return err
	case len(rest) > 0 || record.LastOffsetDelta(b) < 0 || record.Count(b) < 0:
		return record.ErrInvalid
	}
	return nil
}

// link puts a batch at the end of a partition.
func (m *fsm) link(p *partition, base int64, s *entry.Section) {
	if m.body == nil {
		m.body = m.log.NewBody(m.entry.Index, m.entry.Data)
	}
	delta := record.LastOffsetDelta(s.Body)
	if p.retention.Age > 0 { // before the records become visible
		p.age.append(m.time, base, retentionScale(p.retention.Age))
	}
	if p.hasTTL() {
		p.arrivals.append(m.time, base, p.ttl)
	}
	if record.Attributes(s.Body)&record.AttrExpiring != 0 {
		p.expiring = base + int64(delta) + 1
	}
	if p.topic.prioritizing && mayHavePriority(s.Body) {
		p.prioritized.Store(base + int64(delta) + 1)
	}
	p.log.Link(base, m.body, s.Off, len(s.Body), delta, record.MaxTimestamp(s.Body))
	count := uint64(record.Count(s.Body))
	p.topic.published.Add(count)
	p.topic.ends.Add(int64(delta) + 1)
	if p.topic.byteCounter.on.Load() {
		p.topic.byteCounter.add(p, s.Body, base+int64(delta)+1)
	}
	m.metrics.Records.Add(count)
	if !p.touched {
		p.touched = true
		m.touched = append(m.touched, p)
	}
}

// emit adds an event for a shard.
func (m *fsm) emit(s *shard, e event) {
	m.events[s.index] = append(m.events[s.index], e)
}

// maxEvents limits the event buffer kept between Apply calls. Startup creates events for
// every topic.
const maxEvents = 1 << 12

// post sends the events to the shards and the proposals to the completer, once per
// Apply.
func (m *fsm) post() {
	for _, p := range m.touched {
		p.touched = false
		m.emit(p.topic.shard, event{kind: evExtended, part: p, n: p.expiring, end: p.log.End()})
	}
	clear(m.touched)
	m.touched = m.touched[:0]
	for i, list := range m.events {
		m.shards[i].post(list)
		clear(list)
		if m.events[i] = list[:0]; cap(list) > maxEvents {
			m.events[i] = nil
		}
	}
	m.out.box.post(m.landed...)
	clear(m.landed)
	m.landed = m.landed[:0]
	m.body, m.entry, m.proposal = nil, raftgroup.Entry{}, nil
}

// answer records a command's result for its caller.
func (m *fsm) answer(res commandResult) {
	if m.proposal != nil {
		m.proposal.answers = append(m.proposal.answers, res)
	}
}

// writeKeyed queues KV writes, which are applied before the entry completes.
func (m *fsm) writeKeyed(puts []byte) {
	f := m.proposal
	if f == nil {
		f = &proposal{index: m.entry.Index}
		m.landed = append(m.landed, task{proposal: f})
	}
	f.keyed = append(f.keyed, puts)
}

// eventKind is the type of a shard event. Events arrive in log order, so a shard's
// durable state is that of its last event.
type eventKind uint8

const (
	evExtended     eventKind = iota + 1 // part has new records; those that expire by themselves lie below n
	evSettled                           // data settles records of share on part
	evTrimmed                           // part starts at n now
	evPartition                         // part was made
	evGroup                             // share was made
	evWindow                            // share has a window on part
	evOwner                             // share is an owner (on) or not
	evRetention                         // part has another retention
	evDropped                           // share is gone
	evTopicDropped                      // topic is gone, after its shares
	evLead                              // leadership of term n begins
	evUnlead                            // leadership ends
	evSnapshot                          // add the durable windows to a snapshot
	evBound                             // record n of part is bound to session
	evUnbound                           // the record is no longer bound
	evForgotten                         // the session ended and has no bound records
	evTick                              // time passes
	evCall                              // call runs
	evLimits                            // share has other limits
	evLease                             // the lease holds again
)

// event is one item in a shard's mailbox; the fields that its kind has are
// set.
type event struct {
	kind      eventKind
	on        bool
	share     *shareGroup
	part      *partition
	topic     *topic
	n         int64
	end       int64
	data      []byte
	window    *sharegroup.Window
	retention kernel.Retention
	limits    *limitsChange
	job       *snapshot.Job
	session   string
	pin       kernel.QoS2ID
	call      func()
}
