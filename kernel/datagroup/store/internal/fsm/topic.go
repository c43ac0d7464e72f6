package fsm

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/sharegroup"
)

func (m *Machine) createPartitions(d *entry.Decoder) (res CommandResult) {
	var c storepb.CreatePartitions
	decodeCommand(d, &c)
	id := toTopicID(d, c.TopicId)
	specs := make([]PartitionSpec, len(c.Partitions))
	for i, p := range c.Partitions {
		specs[i] = toPartitionSpec(d, p)
	}

	if d.Err() != nil {
		return res
	}
	t := m.topics[id]
	if t == nil {
		t = m.newTopic(id, m.nextPartition)
	}

	m.table.mu.Lock()
	defer m.table.mu.Unlock()

	m.topics[id] = t
	t.revision = max(t.revision, c.Revision)
	for _, s := range specs {
		p := t.part(s.Index)
		if p == nil {
			p = m.addPartition(t, m.nextPartition, s)
			m.nextPartition++
			m.addWindows(p)
			t.measure(m.time)
		}
		res.IDs = append(res.IDs, uint64(p.ID))
	}
	return res
}

// newTopic makes a topic that is not in the table yet.
func (m *Machine) newTopic(id kernel.TopicID, first PartitionID) *Topic {
	t := m.Dispatcher.NewTopic(first)
	t.ID = id
	return t
}

// addPartition makes a partition that begins at 0. The caller holds the
// table's lock.
func (m *Machine) addPartition(t *Topic, id PartitionID, s PartitionSpec) *Partition {
	lp, err := m.log.Create(uint64(id), 0)
	if err != nil {
		lp = m.log.Partition(uint64(id)) // restored from the checkpoint's manifest
	}
	p := m.Dispatcher.NewPartition(t, s)
	p.ID = id
	p.Index = s.Index
	p.topic = t
	p.Log = lp
	p.retention = s.Retention
	p.Arrivals.last = untimed
	m.parts[id] = p
	m.trackCompaction(p)
	i, _ := slices.BinarySearchFunc(t.parts, s.Index, func(p *Partition, x int32) int { return cmp.Compare(p.Index, x) })
	t.parts = slices.Insert(t.parts, i, p)
	m.emit(t, Event{Kind: EventPartition, Partition: p})
	return p
}

// addWindows gives the groups of a topic their windows on a new partition.
func (m *Machine) addWindows(p *Partition) {
	for _, g := range p.topic.groups {
		m.addWindow(g, p, sharegroup.New(p.Log.Start()))
	}
}

// addWindow creates a group's window on a partition.
func (m *Machine) addWindow(g *ShareGroup, p *Partition, w *sharegroup.Window) {
	m.emit(p.topic, Event{Kind: EventWindow, Group: g, Partition: p, Window: w})
}

func (m *Machine) dropTopic(id kernel.TopicID) {
	t := m.topics[id]
	if t == nil {
		return
	}

	m.table.mu.Lock()
	delete(m.topics, id)
	for _, p := range t.parts {
		delete(m.parts, p.ID)
		delete(m.compacted, p.ID)
	}

	for _, g := range t.groups {
		m.dropQoS2(g)
		delete(m.groups, g.ID)
		delete(m.names, groupName{id, g.spec.Address.Group})
	}

	groups := t.groups
	t.groups = nil
	m.table.mu.Unlock()

	for _, p := range t.parts {
		m.releasePartition(p)
	}
	for _, g := range groups {
		m.emit(t, Event{Kind: EventGroupDropped, Group: g})
	}
	m.emit(t, Event{Kind: EventTopicDropped})
}

// releasePartition frees the state of a partition that is no longer in the table.
func (m *Machine) releasePartition(p *Partition) {
	delete(m.transactional, p.ID)
	delete(m.forwarding, p.ID)
	m.DedupIDs.Drop(p.ID)
	m.producers.Drop(p.ID)
	m.log.Drop(uint64(p.ID))
	// A partition that a checkpoint replaces may come back. The proposer then keeps its state for it, so that cached
	// target sets and new ones share that state.
	if !p.Replaced.Load() {
		m.Proposer.Forget(p.ID)
	}
}

func (m *Machine) setRetention(d *entry.Decoder) (res CommandResult) {
	var c storepb.SetRetention
	decodeCommand(d, &c)
	id := toTopicID(d, c.TopicId)
	r := c.Retention.Kernel()
	t := m.topics[id]
	if d.Err() != nil {
		return res
	}
	if t == nil {
		res.Err = kernel.Errorf(kernel.CodeNotFound, "topic", id.String(), "not found in the data group")
		return res
	}

	if c.Revision < t.revision {
		return res // overtaken by a later command
	}

	m.table.mu.Lock()
	defer m.table.mu.Unlock()

	t.revision = c.Revision
	for _, p := range t.parts {
		p.retention = r
		if !r.NotesTimeOrder {
			p.forgetTimeOrder()
		}
		m.trackCompaction(p)
		m.emit(t, Event{Kind: EventRetention, Partition: p, Retention: r})
	}
	return res
}

// createGroup creates a share group. It begins at the command's offsets, or else as its spec says.
func (m *Machine) createGroup(d *entry.Decoder) (res CommandResult) {
	var c storepb.CreateShareGroup
	decodeCommand(d, &c)
	spec := toShareGroupSpec(toTopicID(d, c.TopicId), c.Spec)
	offsets := make(map[int32]int64)
	for _, s := range c.Starts {
		offsets[toPartitionIndex(d, s.PartitionIndex)] = d.ToOffset(s.Offset)
	}

	t := m.topics[spec.Topic]
	if d.Err() != nil {
		return res
	}
	if t == nil {
		res.Err = topicNotFound(spec.Address.Topic)
		return res
	}
	if g := m.names[groupName{spec.Topic, spec.Address.Group}]; g != nil {
		return CommandResult{IDs: []uint64{uint64(g.ID)}}
	}

	m.table.mu.Lock()
	defer m.table.mu.Unlock()

	g := m.addGroup(t, m.nextGroup, spec, c.Revision)
	m.nextGroup++
	for _, p := range t.parts {
		stable, _ := p.Stable() // a later start would split an open transaction
		start := stable
		if spec.FromStart {
			start = p.Log.Start()
		}
		if at, ok := offsets[p.Index]; ok { // the log may have been cut since
			start = min(max(at, p.Log.Start()), stable)
		}

		w := sharegroup.New(start)
		p.Gaps().Settle(w, start)
		m.addWindow(g, p, w)
	}

	if spec.Limits != nil { // measure visits all groups of the topic
		t.measure(m.time)
	}
	return CommandResult{IDs: []uint64{uint64(g.ID)}}
}

// addGroup makes a share group without windows. The caller holds the table's
// lock.
func (m *Machine) addGroup(t *Topic, id ShareGroupID, spec ShareGroupSpec, revision uint64) *ShareGroup {
	g := m.Dispatcher.NewShareGroup(t, spec)
	g.ID = id
	g.topic = t
	g.spec = spec
	g.revision = revision
	g.limitsRevision = revision
	m.groups[id] = g
	m.names[groupName{t.ID, spec.Address.Group}] = g
	i, _ := t.searchGroup(id)
	t.groups = slices.Insert(t.groups, i, g)
	m.emit(t, Event{Kind: EventGroup, Group: g})
	return g
}

func (m *Machine) setOwner(d *entry.Decoder) (res CommandResult) {
	var c storepb.SetOwner
	decodeCommand(d, &c)
	id := ShareGroupID(c.ShareGroup)
	if d.Err() != nil {
		return res
	}

	g := m.groups[id]
	if g == nil {
		res.Err = ShareGroupNotFound(id)
		return res
	}

	m.table.mu.Lock()
	g.spec.Owner = c.Owner
	m.table.mu.Unlock()
	m.emit(g.topic, Event{Kind: EventOwner, Group: g, Owner: c.Owner})
	return res
}

func (m *Machine) dropGroup(id ShareGroupID) {
	g := m.groups[id]
	if g == nil {
		return
	}

	m.dropQoS2(g)
	m.table.mu.Lock()
	delete(m.groups, id)
	delete(m.names, groupName{g.topic.ID, g.spec.Address.Group})
	if i, ok := g.topic.searchGroup(id); ok {
		g.topic.groups = slices.Delete(g.topic.groups, i, i+1)
	}
	m.table.mu.Unlock()

	g.topic.trackClosed()
	if g.spec.Limits != nil {
		g.topic.measure(m.time)
	}
	m.emit(g.topic, Event{Kind: EventGroupDropped, Group: g})
}

// mark sets the flags, the last consumer or the holders of a share group, unless the listed partitions have grown too much.
func (m *Machine) mark(d *entry.Decoder) (res CommandResult) {
	var c storepb.Mark
	decodeCommand(d, &c)
	id := ShareGroupID(c.ShareGroup)

	for _, end := range c.Ends {
		p := m.parts[PartitionID(end.Partition)]
		offset := d.ToOffset(end.Offset)
		if p == nil {
			continue
		}

		res.Growth += p.Log.End() - offset
		if p.Log.End() < offset || uint64(res.Growth) > c.MaxGrowth {
			res.Err = ErrNotEmpty
		}
	}

	g := m.groups[id]
	if g == nil {
		res.Err = ShareGroupNotFound(id)
	}

	if d.Err() == nil && res.Err == nil {
		m.table.mu.Lock()
		g.marks |= Mark(c.Marks)
		g.topic.hasClosed = g.topic.hasClosed || g.isClosed()
		if c.LastConsumer != 0 {
			g.lastConsumer = c.LastConsumer
		}
		if c.Holders != nil {
			g.holders = convertIDs[kernel.ProcessID](c.Holders.Processes)
		}
		m.table.mu.Unlock()
	}
	return res
}
