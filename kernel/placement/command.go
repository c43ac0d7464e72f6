package placement

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/sharegroup"
)

// Commands: the first byte of a command section's body. Their fields are in
// docs/formats/entry.md.
const (
	cmdBarrier          = 1 // no effect; marks all earlier entries as applied
	cmdCreatePartitions = 2
	cmdDropTopic        = 3
	cmdSetRetention     = 4
	cmdCreateGroup      = 5
	cmdSetOwner         = 6
	cmdDropGroup        = 7
	cmdPut              = 8
	cmdFlush            = 9
	cmdCreateLimited    = 10
	cmdSetLimits        = 11
	cmdMark             = 12 // set a mark on a share group, optionally only if it is still empty
	cmdMerge            = 15
	cmdCompact          = 16 // one step of key compaction

	cmdUpdate      = 20 // change a session's packet IDs
	cmdQoS2        = 21 // change outbound QoS 2 deliveries
	cmdFence       = 22 // raise a session's epoch
	cmdPutIfStored = 23 // cmdPut, unless a QoS 2 batch of the entry was dropped
	cmdForget      = 24 // delete a session's QoS 2 state

	cmdCreateAt = 26 // create a group at given offsets
)

// Command limits, checked before logging.
const (
	maxName = 1 << 16 // bytes of a tenant, group or topic name
)

func barrierCommand() []byte { return []byte{cmdBarrier} }

func flushCommand() []byte { return []byte{cmdFlush} }

func appendRetention(dst []byte, r kernel.Retention) []byte {
	dst = entry.AppendBool(entry.AppendBool(dst, r.Delete), r.Evictable)
	dst = binary.AppendVarint(dst, int64(r.Age))
	dst = binary.AppendVarint(dst, r.Bytes)
	dst = binary.AppendVarint(dst, int64(r.Dedup))
	c := &r.Compaction
	if dst = entry.AppendBool(dst, c.Enabled); c.Enabled {
		dst = binary.BigEndian.AppendUint64(dst, math.Float64bits(c.DirtyRatio))
		for _, n := range [...]int64{int64(c.MinLag), int64(c.MaxLag), int64(c.TombstoneAge), int64(c.FlushAge), c.FlushBytes} {
			dst = binary.AppendVarint(dst, n)
		}
	}
	return dst
}

func decodeRetention(d *entry.Decoder) kernel.Retention {
	duration := func() time.Duration { return time.Duration(d.Varint()) }
	r := kernel.Retention{Delete: d.Bool(), Evictable: d.Bool(), Age: duration(), Bytes: d.Varint(), Dedup: duration()}
	if d.Bool() {
		r.Compaction = kernel.Compaction{
			Enabled: true, DirtyRatio: math.Float64frombits(d.Uint64()),
			MinLag: duration(), MaxLag: duration(), TombstoneAge: duration(), FlushAge: duration(), FlushBytes: d.Varint(),
		}
	}
	return r
}

func createPartitionsCommand(topic kernel.TopicID, specs []PartitionSpec, revision uint64) []byte {
	b := append([]byte{cmdCreatePartitions}, topic[:]...)
	b = binary.AppendUvarint(b, revision)
	b = binary.AppendUvarint(b, uint64(len(specs)))
	for _, s := range specs {
		b = binary.AppendUvarint(b, uint64(s.Index))
		b = entry.AppendBool(appendRetention(b, s.Retention), s.Ordered)
	}
	return b
}

func topicCommand(kind byte, topic kernel.TopicID, revision uint64) []byte {
	b := append([]byte{kind}, topic[:]...)
	return binary.AppendUvarint(b, revision)
}

func setRetentionCommand(topic kernel.TopicID, r kernel.Retention, revision uint64) []byte {
	return appendRetention(topicCommand(cmdSetRetention, topic, revision), r)
}

func createGroupCommand(spec GroupSpec, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdCreateGroup}, revision)
	return appendGroupSpec(b, spec)
}

func appendGroupSpec(b []byte, s GroupSpec) []byte {
	b = append(b, s.Topic[:]...)
	b = append(b, byte(s.Address.Kind))
	b = entry.AppendString(b, s.Address.Tenant)
	b = entry.AppendString(b, s.Address.Group)
	b = entry.AppendString(b, s.Address.Topic)
	b = entry.AppendBool(b, s.Owner)
	return entry.AppendBool(b, s.FromStart)
}

func decodeGroupSpec(d *entry.Decoder) (s GroupSpec) {
	s.Topic = d.TopicID()
	s.Address.Kind = kernel.TopicKind(d.Byte())
	s.Address.Tenant, s.Address.Group, s.Address.Topic = d.String(), d.String(), d.String()
	s.Owner, s.FromStart = d.Bool(), d.Bool()
	return s
}

func setOwnerCommand(id GroupID, owner bool) []byte {
	return entry.AppendBool(binary.AppendUvarint([]byte{cmdSetOwner}, uint64(id)), owner)
}

func dropGroupCommand(id GroupID, revision uint64) []byte {
	return binary.AppendUvarint(binary.AppendUvarint([]byte{cmdDropGroup}, uint64(id)), revision)
}

// applyCommand applies one command. All commands are idempotent.
func (m *fsm) applyCommand(body []byte) error {
	d := &entry.Decoder{B: body}
	var res commandResult
	switch kind := d.Byte(); kind {
	case cmdBarrier:
	case cmdCreatePartitions:
		res = m.createPartitions(d)
	case cmdDropTopic:
		id := d.TopicID()
		if d.Uvarint(); d.Err == nil {
			m.dropTopic(id)
		}
	case cmdMark:
		res = m.mark(d)
	case cmdSetRetention:
		res = m.setRetention(d)
	case cmdCreateGroup:
		res = m.createGroup(d)
	case cmdSetOwner:
		res = m.setOwner(d)
	case cmdDropGroup:
		id := GroupID(d.Uvarint())
		if d.Uvarint(); d.Err == nil {
			m.dropGroup(id)
		}
	case cmdCreateLimited:
		revision, spec := d.Uvarint(), decodeGroupSpec(d)
		spec.Limits = decodeLimits(d)
		res = m.makeGroup(d, spec, nil, revision)
	case cmdCreateAt:
		res = m.createAt(d)
	case cmdSetLimits:
		res = m.setLimits(d)
	case cmdFence, cmdUpdate, cmdForget:
		res = m.applySession(kind, d)
	case cmdQoS2:
		m.applyQoS2(d)
	case cmdPutIfStored:
		if _, dropped := slices.BinarySearch(m.dropped, d.Uvarint()); !dropped && d.Err == nil {
			m.writeKeyed(d.B)
		}
	case cmdPut:
		m.writeKeyed(d.B)
	case cmdCompact:
		m.compact(d)
	case cmdMerge:
		m.merge(d)
	case cmdFlush:
		m.flushDue = true
	default:
		d.Fail(fmt.Sprintf("command kind %d", kind))
	}
	if d.Err == nil {
		m.answer(res)
	}
	return d.Err
}

func (m *fsm) createPartitions(d *entry.Decoder) (res commandResult) {
	id, revision := d.TopicID(), d.Uvarint()
	n := d.Count(3)
	specs := make([]PartitionSpec, 0, n)
	for ; n > 0 && d.Err == nil; n-- {
		specs = append(specs, PartitionSpec{Index: int32(d.Int(math.MaxInt32)), Retention: decodeRetention(d), Ordered: d.Bool()})
	}
	if d.Err != nil {
		return res
	}
	t := m.topics[id]
	if t == nil {
		t = &topic{id: id}
		m.assignShard(t, m.nextPartition, len(specs) > 0 && specs[0].Ordered)
	}
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	m.topics[id] = t
	t.revision = max(t.revision, revision)
	for _, s := range specs {
		p := t.part(s.Index)
		if p == nil {
			p = m.addPartition(t, m.nextPartition, s)
			m.nextPartition++
			m.addWindows(p)
			t.measure(m.time)
		}
		res.ids = append(res.ids, uint64(p.id))
	}
	return res
}

// assignShard chooses a new topic's shard by its first partition. Ordered topics share one.
func (m *fsm) assignShard(t *topic, first PartitionID, ordered bool) {
	if t.ordered = ordered; ordered {
		first = 0
	}
	t.shard = m.shards[uint64(first)%uint64(len(m.shards))]
}

// addPartition makes a partition that begins at 0. The caller holds the
// table's lock.
func (m *fsm) addPartition(t *topic, id PartitionID, s PartitionSpec) *partition {
	lp, err := m.log.Create(uint64(id), 0)
	if err != nil {
		lp = m.log.Partition(uint64(id)) // restored from the checkpoint's manifest
	}
	p := &partition{id: id, index: s.Index, topic: t, log: lp, retention: s.Retention}
	p.trim.retention = s.Retention
	p.arrivals.last = untimed
	m.parts[id] = p
	m.trackCompaction(p)
	i, _ := slices.BinarySearchFunc(t.parts, s.Index, func(p *partition, x int32) int { return cmp.Compare(p.index, x) })
	t.parts = slices.Insert(t.parts, i, p)
	m.emit(t.shard, event{kind: evPartition, part: p})
	return p
}

// addWindows gives the groups of a topic their windows on a new partition.
func (m *fsm) addWindows(p *partition) {
	for _, g := range p.topic.groups {
		m.addWindow(g, p, sharegroup.New(p.log.Start()))
	}
}

// addWindow creates a group's window on a partition. Unsettled records count as ready
// until the shard updates it.
func (m *fsm) addWindow(g *shareGroup, p *partition, w *sharegroup.Window) {
	end := p.log.End()
	g.stat.ready.Add(w.Unsettled(end))
	g.stat.seen.Store(max(g.stat.seen.Load(), 0) + end)
	m.emit(p.topic.shard, event{kind: evWindow, share: g, part: p, window: w})
}

func (m *fsm) dropTopic(id kernel.TopicID) {
	t := m.topics[id]
	if t == nil {
		return
	}
	m.table.mu.Lock()
	delete(m.topics, id)
	gone := make(map[PartitionID]bool, len(t.parts))
	for _, p := range t.parts {
		gone[p.id] = true
		delete(m.parts, p.id)
		delete(m.compacted, p.id)
	}
	for _, g := range t.groups {
		m.dropQoS2(g)
		delete(m.groups, g.id)
		delete(m.names, groupName{id, g.spec.Address.Group})
	}
	groups := t.groups
	t.groups = nil
	m.table.mu.Unlock()
	m.producers.Drop(gone)
	for _, p := range t.parts {
		m.ids.Drop(p.id)
		m.log.Drop(uint64(p.id))
		m.prop.forget(p.id)
	}
	for _, g := range groups {
		m.emit(t.shard, event{kind: evDropped, share: g})
	}
	m.emit(t.shard, event{kind: evTopicDropped, topic: t})
}

func (m *fsm) setRetention(d *entry.Decoder) (res commandResult) {
	id, revision := d.TopicID(), d.Uvarint()
	r := decodeRetention(d)
	t := m.topics[id]
	if d.Err != nil {
		return res
	}
	if t == nil {
		res.err = kernel.Errorf(kernel.CodeNotFound, "topic", id.String(), "not found in the data group")
		return res
	}
	if revision < t.revision {
		return res // overtaken by a later command
	}
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	t.revision = revision
	for _, p := range t.parts {
		if p.retention.Age == 0 && r.Age > 0 {
			p.age.reset(m.time) // append times were not recorded, so ages count from now
		}
		p.retention = r
		m.trackCompaction(p)
		m.emit(t.shard, event{kind: evRetention, part: p, retention: r})
	}
	return res
}

func (m *fsm) createGroup(d *entry.Decoder) (res commandResult) {
	revision, spec := d.Uvarint(), decodeGroupSpec(d)
	return m.makeGroup(d, spec, nil, revision)
}

// makeGroup makes a group that begins at offsets, if there are any, else as spec
// says.
func (m *fsm) makeGroup(d *entry.Decoder, spec GroupSpec, offsets map[int32]int64, revision uint64) (res commandResult) {
	t := m.topics[spec.Topic]
	if d.Err != nil {
		return res
	}
	if t == nil {
		res.err = noTopic(spec.Address.Topic)
		return res
	}
	if g := m.names[groupName{spec.Topic, spec.Address.Group}]; g != nil {
		return commandResult{ids: []uint64{uint64(g.id)}}
	}
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	g := m.addGroup(t, m.nextGroup, spec, revision)
	m.nextGroup++
	for _, p := range t.parts {
		start := p.log.End()
		if spec.FromStart {
			start = p.log.Start()
		}
		if at, ok := offsets[p.index]; ok { // the log may have been cut since
			start = min(max(at, p.log.Start()), p.log.End())
		}
		m.addWindow(g, p, sharegroup.New(start))
	}
	if spec.Limits != nil { // measure visits all groups of the topic
		t.measure(m.time)
	}
	return commandResult{ids: []uint64{uint64(g.id)}}
}

// addGroup makes a share group without windows. The caller holds the table's
// lock.
func (m *fsm) addGroup(t *topic, id GroupID, spec GroupSpec, revision uint64) *shareGroup {
	g := newShareGroup(id, t, spec, revision)
	m.groups[id] = g
	m.names[groupName{t.id, spec.Address.Group}] = g
	t.groups = addShare(t.groups, g)
	m.emit(t.shard, event{kind: evGroup, share: g})
	return g
}

func (m *fsm) setOwner(d *entry.Decoder) (res commandResult) {
	id, owner := GroupID(d.Uvarint()), d.Bool()
	if d.Err != nil {
		return res
	}
	g := m.groups[id]
	if g == nil {
		res.err = noGroup(id)
		return res
	}
	m.table.mu.Lock()
	g.spec.Owner = owner
	m.table.mu.Unlock()
	m.emit(g.topic.shard, event{kind: evOwner, share: g, on: owner})
	return res
}

func (m *fsm) dropGroup(id GroupID) {
	g := m.groups[id]
	if g == nil {
		return
	}
	m.dropQoS2(g)
	m.table.mu.Lock()
	delete(m.groups, id)
	delete(m.names, groupName{g.topic.id, g.spec.Address.Group})
	g.topic.groups = removeShare(g.topic.groups, g)
	m.table.mu.Unlock()
	if g.spec.Limits != nil {
		g.topic.measure(m.time)
	}
	m.emit(g.topic.shard, event{kind: evDropped, share: g})
}

func putCommand(entries []KV) []byte { return kvstate.AppendPuts([]byte{cmdPut}, entries) }

// createCommand encodes a group creation. The leader resolves the start position, so
// replicas apply plain offsets.
func (g *Group) createCommand(spec GroupSpec, revision uint64) ([]byte, error) {
	if spec.Limits != nil {
		if err := checkLimits(spec.Limits); err != nil {
			return nil, err
		}
	}
	t := g.fsm.table.topic(spec.Topic)
	switch kind := spec.Start.Kind; {
	case kind == kernel.AtStart, kind == kernel.AtEnd: // the state machine resolves these exactly
		spec.FromStart, spec.Start.Kind = kind == kernel.AtStart, 0
	case t == nil: // the same batch creates the topic, so it is empty
		spec.Start.Kind = 0
	}
	if spec.Start.Kind == 0 {
		if spec.Limits == nil {
			return createGroupCommand(spec, revision), nil
		}
		return createLimitedCommand(spec, revision), nil
	}
	offsets, err := g.fsm.positions(t, spec.Start)
	if err != nil {
		return nil, err
	}
	return createAtCommand(spec, offsets, revision), nil
}

func noTopic(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "topic", name, "not found in the data group")
}

// createAtCommand encodes the creation of a group at per-partition offsets.
func createAtCommand(spec GroupSpec, offsets map[int32]int64, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdCreateAt}, revision)
	b = entry.AppendBool(appendGroupSpec(b, spec), spec.Limits != nil)
	if spec.Limits != nil {
		b = appendLimits(b, spec.Limits)
	}
	b = binary.AppendUvarint(b, uint64(len(offsets)))
	for _, index := range slices.Sorted(maps.Keys(offsets)) {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(index)), uint64(offsets[index]))
	}
	return b
}

func (m *fsm) createAt(d *entry.Decoder) commandResult {
	revision, spec := d.Uvarint(), decodeGroupSpec(d)
	if d.Bool() {
		spec.Limits = decodeLimits(d)
	}
	offsets := make(map[int32]int64)
	for n := d.Uvarint(); n > 0 && d.Err == nil; n-- {
		index := int32(d.Int(math.MaxInt32))
		offsets[index] = d.Offset()
	}
	return m.makeGroup(d, spec, offsets, revision)
}
