package fsm

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
)

// Optional sections that follow the producer state, each a kind byte and its content.
const (
	partSenders       = 10
	partProducerTimes = 11
	partSplit         = 12
	partInboundQoS2   = 20
	partOutboundQoS2  = 21
	partQoS2Copies    = 22
	partQoS2Digests   = 23
	partTransactions  = 30
	partIDs           = 40
)

// Snapshot is a copy of the tables at one log index. Copying blocks Apply far less
// than encoding, which takes most of a second for 100,000 topics.
type Snapshot struct {
	head   *storepb.Tables
	topics []topicSnapshot
	parts  []partitionSnapshot // partitions of all topics, in order
	groups []groupSnapshot
	tail   []byte // encoded data after the topics
	ids    []dedup.IDSnapshot

	transactions []transactionSnapshot
}

type topicSnapshot struct {
	id           kernel.TopicID
	revision     uint64
	part, group  int // first indexes in the snapshot
	parts, count int // how many parts and groups
}

type partitionSnapshot struct {
	id        PartitionID
	index     int32
	retention kernel.Retention
	tracking  *storepb.PartitionTracking // nil for most partitions
	copied    *storepb.Copied            // likewise
	gaps      *Gaps                      // likewise
	order     *timeOrder
	newest    int64
}

type groupSnapshot struct {
	share          *ShareGroup // for the fields that never change
	limits         *kernel.Limits
	limitsRevision uint64
	ttlHistory     TTLHistory
	owner          bool
	marks          Mark
	lastConsumer   uint64
	holders        []kernel.ProcessID
}

// spec returns the group's spec at snapshot time.
func (g *groupSnapshot) spec() ShareGroupSpec {
	s := &g.share.spec
	return ShareGroupSpec{Address: s.Address, Topic: s.Topic, Owner: g.owner, FromStart: s.FromStart, Limits: g.limits}
}

// Snapshot copies the tables. The caller must exclude Apply.
func (m *Machine) Snapshot() *Snapshot {
	s := &Snapshot{
		topics: make([]topicSnapshot, 0, len(m.topics)),
		parts:  make([]partitionSnapshot, 0, len(m.parts)),
		groups: make([]groupSnapshot, 0, len(m.groups)),
		head: &storepb.Tables{
			Time:           m.time,
			NextPartition:  uint64(m.nextPartition),
			NextShareGroup: uint64(m.nextGroup),
			TopicCount:     uint64(len(m.topics)),
			WithdrawnSplit: m.withdrawn,
			SplitIndex:     m.splitIndex.Load(),
		},
	}

	for _, t := range m.topics { // a single pass, because publishers wait for it
		s.topics = append(s.topics, topicSnapshot{t.ID, t.revision, len(s.parts), len(s.groups), len(t.parts), len(t.groups)})
		for _, p := range t.parts {
			s.parts = append(s.parts, partitionSnapshot{
				p.ID, p.Index, p.retention, p.tracking(), p.copied.Load(), p.Gaps(), p.order.Load(), p.newest,
			})
		}
		for _, g := range t.groups {
			s.groups = append(s.groups, groupSnapshot{
				g, g.spec.Limits, g.limitsRevision, g.ttlHistory, g.spec.Owner, g.marks, g.lastConsumer, g.holders,
			})
		}
	}

	var times []byte
	s.tail, times = m.producers.AppendTo(s.tail)
	if m.senders.Len() > 0 {
		s.tail = codec.AppendBytes(append(s.tail, partSenders), m.senders.AppendTo(nil))
	}
	if times != nil {
		s.tail = codec.AppendBytes(append(s.tail, partProducerTimes), times)
	}
	if m.split != nil {
		s.tail = codec.AppendBytes(append(s.tail, partSplit), appendMessage(nil, m.split))
	}

	s.tail = codec.AppendBytes(append(s.tail, partInboundQoS2), m.packetIDs.appendTo(nil))
	s.tail = codec.AppendBytes(append(s.tail, partOutboundQoS2), m.packetIDs.appendQoS2(nil))
	if copies := m.packetIDs.appendCopies(nil); copies != nil {
		s.tail = codec.AppendBytes(append(s.tail, partQoS2Copies), copies)
	}
	if digests := m.packetIDs.appendDigests(nil); digests != nil {
		s.tail = codec.AppendBytes(append(s.tail, partQoS2Digests), digests)
	}
	s.transactions = m.snapshotTransactions()
	s.ids = m.DedupIDs.Snapshot()
	return s
}

// tracking copies what the partition knows about expiring and prioritized records. It
// returns nil if there is nothing.
func (p *Partition) tracking() *storepb.PartitionTracking {
	prioritized := p.Prioritized.Load()
	if !p.hasTTL() && p.expiring == 0 && prioritized == 0 && len(p.ClockSteps()) == 0 {
		return nil
	}

	arrivals := appendClockSteps(p.Arrivals.appendTo(nil), p.ClockSteps())
	return &storepb.PartitionTracking{Prioritized: uint64(prioritized), Expiring: uint64(p.expiring), Arrivals: arrivals}
}

// AppendTo encodes the tables; equal machines give equal bytes. It is not safe for
// concurrent use.
func (s *Snapshot) AppendTo(b []byte) []byte {
	slices.SortFunc(s.topics, func(a, b topicSnapshot) int { return slices.Compare(a.id[:], b.id[:]) })
	w := &rowWriter{b: slices.Grow(b, s.size())}
	w.write(s.head)

	for i := range s.topics {
		t := &s.topics[i]
		w.writeTopic(t)
		for k := range t.parts {
			w.writePartition(&s.parts[t.part+k])
		}
		for k := range t.count {
			w.writeShareGroup(&s.groups[t.group+k])
		}
	}

	b = append(w.b, s.tail...)
	if len(s.transactions) > 0 {
		b = codec.AppendBytes(append(b, partTransactions), appendTransactionSnapshots(nil, s.transactions))
	}
	if len(s.ids) > 0 {
		b = codec.AppendBytes(append(b, partIDs), dedup.AppendIDs(nil, s.ids))
	}
	return b
}

// size estimates the encoded size generously, to avoid regrowing a large slice.
func (s *Snapshot) size() int {
	n := 64 + len(s.tail) + 32*len(s.topics) + 56*len(s.parts) + 32*len(s.groups)
	for i := range s.parts {
		if t := s.parts[i].tracking; t != nil {
			n += 16 + len(t.Arrivals)
		}
	}

	for i := range s.groups {
		g := &s.groups[i]
		a := g.share.Address()
		n += len(a.Tenant) + len(a.Group) + len(a.Topic) + 20*len(g.ttlHistory)
		if g.limits != nil {
			n += 48 + len(g.limits.DeadLetterExchange)
		}
	}
	return n
}

// rowWriter appends length-prefixed messages to b. It reuses one message of each type, so
// that large tables need no memory beyond their encoding.
type rowWriter struct {
	b       []byte
	scratch []byte

	topic          storepb.Topic
	partition      storepb.Partition
	partitionSpec  storepb.PartitionSpec
	shareGroup     storepb.ShareGroup
	shareGroupSpec storepb.ShareGroupSpec
}

func (w *rowWriter) write(msg proto.Message) {
	w.scratch = appendMessage(w.scratch[:0], msg)
	w.b = codec.AppendBytes(w.b, w.scratch)
}

func (w *rowWriter) writeTopic(t *topicSnapshot) {
	w.topic = storepb.Topic{Id: t.id[:], Revision: t.revision, PartitionCount: uint64(t.parts), ShareGroupCount: uint64(t.count)}
	w.write(&w.topic)
}

func (w *rowWriter) writePartition(p *partitionSnapshot) {
	spec := PartitionSpec{Index: p.index, Retention: p.retention}
	w.partition = storepb.Partition{
		Id:        uint64(p.id),
		Spec:      setPartitionSpec(&w.partitionSpec, spec),
		Tracking:  p.tracking,
		Copied:    p.copied,
		Gaps:      p.gaps.encode(),
		TimeOrder: p.order.encode(p.newest),
	}
	w.write(&w.partition)
}

func (w *rowWriter) writeShareGroup(g *groupSnapshot) {
	w.shareGroup = storepb.ShareGroup{
		Id:             uint64(g.share.ID),
		Revision:       g.share.revision,
		Spec:           setShareGroupSpec(&w.shareGroupSpec, g.spec()),
		Marks:          uint32(g.marks),
		LastConsumer:   g.lastConsumer,
		Holders:        convertIDs[uint32](g.holders),
		LimitsRevision: g.limitsRevision,
	}

	for _, s := range g.ttlHistory {
		span := &storepb.TTLSpan{Partition: uint64(s.Partition), End: uint64(s.End), Ttl: int64(s.TTL)}
		w.shareGroup.TtlHistory = append(w.shareGroup.TtlHistory, span)
	}
	w.write(&w.shareGroup)
}

// Restore replaces the whole state with the checkpoint of a peer. After an error the replica must stop.
func (m *Machine) Restore(meta checkpoint.Meta, r io.Reader) error {
	sv, rest, err := snapshot.Read(r, meta.Size)
	if err != nil {
		return fmt.Errorf("store: restore checkpoint %s: %w", meta.ID(), err)
	}

	records, err := m.storage.OpenLog(sv.Manifest)
	if err != nil {
		return fmt.Errorf("store: restore checkpoint %s: %w", meta.ID(), err)
	}

	// Opening the log has deleted the replaced segments, but they keep their disk space while they are open. Closing them
	// early fails their readers, so it is done only if the keys need that space.
	if m.storage.Keys.DB.CheckLoad(sv.Chain.Size(), 0) != nil {
		m.Lock()
		m.closeReplaced(m.log)
		m.Unlock()
	}

	keyErr := m.Completer.Run(func() error { return m.storage.Keys.Load(sv.Chain, rest, meta.Index) })
	m.Lock()
	defer m.Unlock()

	m.storage.Writer.Reset(sv.Manifest)
	m.Clear()
	old := m.log
	m.index, m.broken = meta.Index, false
	m.SetLog(records)
	if err := errors.Join(keyErr, m.Load(sv)); err != nil {
		m.broken = true // the old state is gone
		return fmt.Errorf("store: restore checkpoint %s: %w", meta.ID(), err)
	}

	m.storage.Fetcher.Notify()
	m.closeReplaced(old)
	return nil
}

// closeReplaced closes a log that a checkpoint replaces. It may be called again for the same log.
func (m *Machine) closeReplaced(old *log.Log) {
	if err := old.Close(); err != nil {
		m.storage.Logger.Warn().Err(err).Msg("failed to close the segment files replaced by a checkpoint")
	}
}

// Clear drops all state before a Load. Remaining consumers and readers are redirected
// to the leader rather than told that their topic was deleted. The caller must exclude Apply.
func (m *Machine) Clear() {
	m.Dispatcher.Notify(Event{Kind: EventClear})
	for _, p := range m.parts {
		p.Replaced.Store(true)
	}
	for id := range m.topics {
		m.dropTopic(id)
	}
	clear(m.packetIDs)
	m.senders = dedup.Senders{}
	m.split = nil
	m.sinceFlush.Store(0)
	m.nextFlush = m.FlushBytes
}

// Load fills an empty machine, whose log is open on the same manifest, and
// tells the Dispatcher. The caller must exclude Apply.
func (m *Machine) Load(sv *snapshot.State) error {
	m.Proposer.Skip()
	if sv.Tables == nil {
		return nil // nothing was ever saved
	}
	if err := m.load(sv); err != nil {
		return err
	}
	if m.split != nil && !m.split.Divided {
		m.divide()
	}
	m.postResults()
	return nil
}

func (m *Machine) load(sv *snapshot.State) error {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()

	d := entry.NewDecoder(sv.Tables)
	var head storepb.Tables
	decodeRow(d, &head)
	m.setTime(head.Time)
	m.withdrawn = head.WithdrawnSplit
	m.splitIndex.Store(head.SplitIndex)
	m.nextPartition = PartitionID(head.NextPartition)
	m.nextGroup = ShareGroupID(head.NextShareGroup)
	for n := head.TopicCount; n > 0 && d.Err() == nil; n-- {
		m.decodeTopic(d)
	}

	m.producers.Decode(d, m.time)
	m.decodeParts(d)
	if d.Err() != nil {
		return d.Err()
	}

	for _, ws := range sv.Windows {
		g, p := m.groups[ws.Group], m.parts[ws.Partition]
		if g == nil || p == nil {
			return fmt.Errorf("%w: window of group %d on partition %d", entry.ErrFormat, ws.Group, ws.Partition)
		}
		w, rest, err := sharegroup.Decode(ws.Data)
		if err != nil || len(rest) > 0 {
			return fmt.Errorf("%w: window of group %d: %w", entry.ErrFormat, ws.Group, err)
		}
		m.addWindow(g, p, w)
	}
	return nil
}

// decodeTopic reads a topic with its partitions and share groups. The caller holds the
// table's lock.
func (m *Machine) decodeTopic(d *entry.Decoder) {
	var row storepb.Topic
	decodeRow(d, &row)
	id := toTopicID(d, row.Id)
	var t *Topic
	var part storepb.Partition
	for range row.PartitionCount {
		decodeRow(d, &part)
		spec := toPartitionSpec(d, part.Spec)
		if d.Err() != nil || m.log.Partition(part.Id) == nil {
			d.Fail("partition missing from the manifest")
			return
		}

		if t == nil {
			t = m.newTopic(id, PartitionID(part.Id))
		}
		p := m.addPartition(t, PartitionID(part.Id), spec)
		t.Ends.Add(p.Log.End())
		p.copied.Store(part.Copied)
		if part.Gaps != nil {
			m.loadGaps(d, p, part.Gaps)
		}
		if part.TimeOrder != nil {
			p.loadTimeOrder(d, part.TimeOrder)
		}
		if part.Tracking != nil {
			m.loadTracking(d, p, part.Tracking)
		}
	}

	if t == nil {
		t = m.newTopic(id, 0)
	}
	t.revision = row.Revision
	m.topics[t.ID] = t
	for n := row.ShareGroupCount; n > 0 && d.Err() == nil; n-- {
		m.decodeShareGroup(d, t)
	}
	t.prioritizing = t.hasPriorityGroup() // so that measure keeps the offsets just read
	t.measure(m.time)
}

func (m *Machine) loadTracking(d *entry.Decoder, p *Partition, row *storepb.PartitionTracking) {
	p.expiring = d.ToOffset(row.Expiring)
	p.Prioritized.Store(d.ToOffset(row.Prioritized))
	arrivals := entry.NewDecoder(row.Arrivals)
	p.Arrivals.decode(arrivals, ttlMarks)
	p.decodeClockSteps(arrivals)
	if arrivals.Done() != nil {
		d.Fail("malformed time index")
	}
	m.emit(p.topic, Event{Kind: EventExtended, Partition: p, Offset: p.expiring})
}

func (m *Machine) decodeShareGroup(d *entry.Decoder, t *Topic) {
	var row storepb.ShareGroup
	decodeRow(d, &row)
	var history TTLHistory
	for _, s := range row.TtlHistory {
		history = append(history, TTLSpan{PartitionID(s.Partition), d.ToOffset(s.End), time.Duration(s.Ttl)})
	}

	if row.Spec == nil {
		d.Fail("share group without a spec")
	}
	if d.Err() != nil {
		return
	}

	spec := toShareGroupSpec(t.ID, row.Spec)
	limits := spec.Limits
	spec.Limits = nil // the Dispatcher gets them together with the TTL history
	g := m.addGroup(t, ShareGroupID(row.Id), spec, row.Revision)
	g.marks = Mark(row.Marks)
	g.lastConsumer = row.LastConsumer
	g.holders = convertIDs[kernel.ProcessID](row.Holders)
	g.limitsRevision = row.LimitsRevision
	if limits != nil {
		g.spec.Limits = limits
		g.ttlHistory = history
		m.emit(t, Event{Kind: EventLimits, Group: g, Limits: &LimitsChange{limits, history}})
	}
}

// decodeParts reads the optional sections.
func (m *Machine) decodeParts(d *entry.Decoder) {
	for len(d.B) > 0 && d.Err() == nil {
		kind := d.Byte()
		part := entry.NewDecoder(d.Prefixed())
		switch kind {
		case partSenders:
			m.senders.Decode(part)
		case partProducerTimes:
			m.producers.DecodeTimes(part)
		case partSplit:
			m.split = decodeSplit(part)
		case partQoS2Copies:
			m.packetIDs.decodeCopies(part)
		case partInboundQoS2:
			m.packetIDs.decode(part)
		case partQoS2Digests:
			m.packetIDs.decodeDigests(part)
		case partOutboundQoS2:
			m.decodeQoS2(part)
		case partTransactions:
			m.decodeTransactions(part)
		case partIDs:
			m.DedupIDs.Decode(part, func(id PartitionID) bool { return m.parts[id] != nil })
		default:
			d.Fail(fmt.Sprintf("unknown checkpoint section %d, probably from a later release", kind))
		}

		if part.Done() != nil {
			d.Fail(fmt.Sprintf("malformed checkpoint section %d", kind))
		}
	}
}
