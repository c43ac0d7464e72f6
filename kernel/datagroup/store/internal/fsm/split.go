package fsm

import (
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// Split describes the division of a data group between itself and a new group.
type Split struct {
	snapshot.Split
	Topics []SplitTopic
	// Copied lists the remote segments whose objects the new group has too. Every other remote segment
	// must be among Omitted.
	Copied []uint64
	// Note is defined by the caller. Both groups keep it until their next split.
	Note []byte
}

// SplitTopic is a topic that the new group of a Split gets, with its share groups.
type SplitTopic struct {
	ID         kernel.TopicID
	Partitions []int32 // nil means all
	// CopyID, if not zero, is the topic's ID in the new group. The topic then also stays, and must have
	// no share groups.
	CopyID kernel.TopicID
}

// Includes reports whether the new group gets a partition.
func (t SplitTopic) Includes(index int32) bool {
	return len(t.Partitions) == 0 || slices.Contains(t.Partitions, index)
}

var errSplitOutdated = &kernel.Error{
	Code:   kernel.CodePrecondition,
	Detail: "the data group has changed since the split was prepared",
}

// SplitCommand splits the group at the end of its entry. The entries that follow it in the same term
// have no effect.
func SplitCommand(s *Split) []byte {
	c := &storepb.Split{Group: s.Group, Epoch: s.Epoch, OmittedSegments: s.Omitted, CopiedSegments: s.Copied, Note: s.Note}
	for _, m := range s.Members {
		c.Members = append(c.Members, &storepb.Split_Member{Id: []byte(m.ID), Address: []byte(m.Address)})
	}

	for _, t := range s.Topics {
		topic := &storepb.Split_Topic{Id: t.ID[:]}
		for _, index := range t.Partitions {
			topic.Partitions = append(topic.Partitions, uint32(index))
		}
		if t.CopyID != (kernel.TopicID{}) {
			topic.CopyId = t.CopyID[:]
		}
		c.Topics = append(c.Topics, topic)
	}

	for _, k := range s.Keys {
		c.Keys = append(c.Keys, &storepb.Split_Keys{
			Prefix:    k.Prefix,
			NewPrefix: k.NewPrefix,
			Skip:      uint32(k.Skip),
			Name:      k.Name,
			Slots:     k.Slots,
		})
	}
	return encodeCommand(cmdSplit, c)
}

// SplitGroup returns the new group of the SplitCommand in an entry, or 0 if it has none.
func SplitGroup(data []byte) uint32 {
	var r entry.Reader
	for ok := r.Reset(data) == nil; ok && r.Next(); {
		if r.Kind == entry.SectionCommand && len(r.Body) > 0 && r.Body[0] == cmdSplit {
			return decodeSplit(entry.NewDecoder(r.Body[1:])).Group
		}
	}
	return 0
}

func decodeSplit(d *entry.Decoder) *storepb.Split {
	c := new(storepb.Split)
	decodeCommand(d, c)
	for _, t := range c.Topics {
		toTopicID(d, t.Id)
		if len(t.CopyId) > 0 {
			toTopicID(d, t.CopyId)
		}
	}
	return c
}

func (m *Machine) splitFiles(c *storepb.Split) *snapshot.Split {
	s := &snapshot.Split{Group: c.Group, Epoch: c.Epoch, Omitted: c.OmittedSegments}
	for _, member := range c.Members {
		s.Members = append(s.Members, raftgroup.Server{ID: string(member.Id), Address: string(member.Address)})
	}

	for _, listed := range c.Topics {
		t := m.topics[kernel.TopicID(listed.Id)]
		if t == nil {
			continue
		}
		for _, p := range t.parts {
			if len(listed.Partitions) == 0 || slices.Contains(listed.Partitions, uint32(p.Index)) {
				s.Partitions = append(s.Partitions, uint64(p.ID))
			}
		}
	}

	for _, k := range c.Keys {
		s.Keys = append(s.Keys, kvstate.Selector{
			Prefix:    k.Prefix,
			NewPrefix: k.NewPrefix,
			Skip:      int(k.Skip),
			Name:      k.Name,
			Slots:     k.Slots,
		})
	}
	return s
}

// requestSplit applies a cmdSplit. beginFlush does the work.
func (m *Machine) requestSplit(d *entry.Decoder) (res CommandResult) {
	c := decodeSplit(d)
	if d.Err() != nil {
		return res
	}

	known := make(map[uint64]bool)
	for _, id := range slices.Concat(c.OmittedSegments, c.CopiedSegments) {
		known[id] = true
	}

	uncopied := slices.ContainsFunc(m.log.RemoteSegments(), func(r log.RemoteSegment) bool { return !known[r.ID] })
	if uncopied || m.reader.Term != m.entry.Term ||
		c.Group <= max(m.Group, m.split.GetGroup(), m.withdrawn) || m.storage.Writer == nil {
		return CommandResult{Err: errSplitOutdated}
	}

	c.Term = m.entry.Term
	c.Divided = false
	m.splitDue = c
	m.flushDue = true
	return res
}

var errSplitLogged = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the data group has been split already"}

// WithdrawSplitCommand makes the group refuse the split to a new group. It fails with CodePrecondition if
// that split is earlier in the log.
func WithdrawSplitCommand(group uint32) []byte {
	return encodeCommand(cmdWithdrawSplit, &storepb.WithdrawSplit{Group: group})
}

// withdrawSplit applies a cmdWithdrawSplit.
func (m *Machine) withdrawSplit(d *entry.Decoder) (res CommandResult) {
	var c storepb.WithdrawSplit
	decodeCommand(d, &c)
	if c.Group <= max(m.split.GetGroup(), m.splitDue.GetGroup()) {
		return CommandResult{Err: errSplitLogged}
	}
	m.withdrawn = max(m.withdrawn, c.Group)
	return res
}

// SplitWithdrawn reports whether the split to a new group can no longer take effect because of a withdrawal.
func (m *Machine) SplitWithdrawn(group uint32) bool {
	m.Lock()
	defer m.Unlock()
	return group <= m.withdrawn
}

// SplitIndex returns the log index of the last split, or 0. It does not block.
func (m *Machine) SplitIndex() uint64 { return m.splitIndex.Load() }

// precedesSplit reports whether the current entry was proposed by a leader that may not have known the last
// split. Its appends could be for partitions that have left.
func (m *Machine) precedesSplit() bool { return m.split != nil && m.reader.Term <= m.split.Term }

// LastSplit returns the new group and the note of the last split, which may be the split that created this group. group
// is 0 if there was none. pending reports whether this replica has yet to write the split's files.
func (m *Machine) LastSplit() (group uint32, note []byte, pending bool) {
	m.Lock()
	defer m.Unlock()
	return m.split.GetGroup(), m.split.GetNote(), m.storage.Writer != nil && m.storage.Writer.Splitting()
}

// divide drops what the other group of the last split owns. It runs in both the source and the new group, on the state
// as of the split's log index.
func (m *Machine) divide() {
	c := m.split
	m.split = &storepb.Split{Group: c.Group, Term: c.Term, Note: c.Note, Divided: true}
	isNew := c.Group == m.Group
	listed := make(map[kernel.TopicID]*storepb.Split_Topic, len(c.Topics))
	for _, t := range c.Topics {
		listed[kernel.TopicID(t.Id)] = t
	}
	foreign := func(p *Partition) bool {
		t := listed[p.topic.ID]
		if len(t.GetCopyId()) > 0 {
			return false
		}
		leaves := t != nil && (len(t.Partitions) == 0 || slices.Contains(t.Partitions, uint32(p.Index)))
		return leaves != isNew
	}

	m.Dispatcher.Notify(Event{Kind: EventClear}) // a shard that leads would count the records as discarded
	m.divideQoS2(c.Group, foreign)
	for _, t := range slices.SortedFunc(maps.Values(m.topics), func(a, b *Topic) int {
		return slices.Compare(a.ID[:], b.ID[:])
	}) {
		m.dropPartitions(t, foreign)
	}
	if isNew {
		m.senders = dedup.Senders{} // each group has its own numbers
		m.renameCopies(c.Topics)
	}
}

// dropPartitions drops the selected partitions of a topic, and the topic if no others remain.
func (m *Machine) dropPartitions(t *Topic, selected func(*Partition) bool) {
	var kept, dropped []*Partition
	for _, p := range t.parts {
		if selected(p) {
			p.Replaced.Store(true)
			m.Proposer.Forget(p.ID)
			dropped = append(dropped, p)
		} else {
			kept = append(kept, p)
		}
	}
	if len(kept) == 0 {
		m.dropTopic(t.ID)
		return
	}

	m.table.mu.Lock()
	t.parts = kept
	for _, p := range dropped {
		delete(m.parts, p.ID)
		delete(m.compacted, p.ID)
	}
	m.table.mu.Unlock()

	for _, p := range dropped {
		t.Ends.Add(-p.Log.End())
		if p.transactions != nil {
			t.Unstable.Add(-p.transactions.unstable)
		}
		m.releasePartition(p)
		m.emit(t, Event{Kind: EventPartitionLeft, Partition: p})
	}
}

// renameCopies gives the topics that both groups keep their SplitTopic.CopyID. It runs in the new group, during Load,
// and is the only change of a Topic.ID.
func (m *Machine) renameCopies(topics []*storepb.Split_Topic) {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	for _, listed := range topics {
		if t := m.topics[kernel.TopicID(listed.Id)]; t != nil && len(listed.CopyId) > 0 {
			delete(m.topics, t.ID)
			t.ID = kernel.TopicID(listed.CopyId)
			m.topics[t.ID] = t
		}
	}
}

// divideQoS2 leaves each outbound delivery in the group of its partition, and the deliveries without a partition in the
// source. Both groups keep the epochs and the inbound packet IDs, because a repeated publish may reach either. The
// source records the copy, so that it is fenced and released too.
func (m *Machine) divideQoS2(group uint32, foreign func(*Partition) bool) {
	isNew := group == m.Group
	for _, name := range slices.Sorted(maps.Keys(m.packetIDs)) {
		t := m.packetIDs[name]
		for _, packetID := range slices.Sorted(maps.Keys(t.deliveries)) {
			delivery := t.deliveries[packetID]
			if p := m.parts[delivery.part]; (p == nil && isNew) || (p != nil && foreign(p)) {
				m.unbind(delivery)
				delete(t.deliveries, packetID)
			}
		}

		switch {
		case IsAbandonedName(name):
			if len(t.deliveries) == 0 {
				delete(m.packetIDs, name)
			}
		case isNew:
			t.copies = nil
		default:
			t.copies = append(t.copies, group)
		}
	}
}

// SessionCopies returns the groups that splits of this one have given a copy of a session's QoS 2 state.
func (m *Machine) SessionCopies(session string) []uint32 {
	m.Lock()
	defer m.Unlock()
	if t := m.packetIDs[session]; t != nil {
		return slices.Clone(t.copies)
	}
	return nil
}

// appendCopies encodes the copies of the tables that have any, by session.
func (ts packetIDTables) appendCopies(b []byte) []byte {
	var with []string
	for session, t := range ts {
		if len(t.copies) > 0 {
			with = append(with, session)
		}
	}

	slices.Sort(with)
	for _, session := range with {
		b = codec.AppendUint(codec.AppendString(b, session), uint64(len(ts[session].copies)))
		for _, group := range ts[session].copies {
			b = codec.AppendUint(b, uint64(group))
		}
	}
	return b
}

func (ts packetIDTables) decodeCopies(d *entry.Decoder) {
	for len(d.B) > 0 && d.Err() == nil {
		t := ts.of(d.String())
		for n := d.CountOf(1); n > 0; n-- {
			t.copies = append(t.copies, uint32(d.Uint()))
		}
	}
}
