package catalog

import (
	"encoding/binary"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// SlotCount is the number of slots into which a tenant's MQTT client IDs are divided.
const SlotCount = 256

// SlotsKey returns the key of the value that assigns a tenant's slots to data groups.
func SlotsKey(tenant string) string { return SlotsPrefix + tenant }

// slotItem returns the item of a slot in the value of SlotsKey.
func slotItem(value []byte, slot uint8) []byte { return value[int(slot)*SlotSize:] }

// Split describes the move of some topics, partitions and session slots from the data group Source to a new data group.
// They are said to leave the source. A Split is immutable.
type Split struct {
	Source uint32
	Group  uint32 // the new group
	Topics []SplitTopic
	Slots  []SplitSlots
	// Dedicated becomes DataGroup.Dedicated of the new group.
	Dedicated bool
	// Withdrawing is set by WithdrawSplit.
	Withdrawing bool
}

// Lists reports whether a topic, or some of its partitions, leave.
func (s *Split) Lists(topic kernel.TopicID) bool {
	return slices.ContainsFunc(s.Topics, func(t SplitTopic) bool { return t.ID == topic })
}

// SplitTopic is a topic that leaves with its share groups, or some partitions of a spread topic.
type SplitTopic struct {
	ID         kernel.TopicID
	Partitions []int32 // nil means all that are in the source
}

// Includes reports whether a partition leaves if it is in the source.
func (t SplitTopic) Includes(partition int32) bool {
	return len(t.Partitions) == 0 || slices.Contains(t.Partitions, partition)
}

// SplitSlots lists the session slots of one tenant that leave.
type SplitSlots struct {
	Tenant string
	Slots  []uint8
	// Created is the revision that created the tenant. BeginSplit sets it.
	Created uint64
}

// BeginSplit asks the leader of a data group to split it. Until
// FinishSplit, the new group does not exist and nothing has moved. A plain topic takes the
// kernel.Linked topic of its name along.
//
// It fails with CodePrecondition if the request stems from an outdated state: the source is not
// ready or has a pending split, Group is not NextDataGroupID, or something listed is not in the
// source. It fails with CodeInvalid if nothing is listed, or something that cannot leave.
type BeginSplit struct{ Split Split }

// pendingSplit restores a pending split from a snapshot.
type pendingSplit BeginSplit

// FinishSplit creates the new group of a split and moves the topics and slots to it. Only a leader of
// one of the two groups commits it, once the source's log has the split. It has no effect if the
// group exists. It does not depend on BeginSplit, which a recovery of the catalog may have lost.
type FinishSplit struct {
	Split    Split
	Replicas []string // Raft IDs
	Epoch    uint32
	Inboxes  []InboxCopy
}

// WithdrawSplit asks the leader of a split's source to cancel the split. That leader commits FinishSplit if the
// source's log already has the split, and otherwise DropSplit. WithdrawSplit has no effect unless the split to Group is
// pending.
type WithdrawSplit struct{ Group uint32 }

// DropSplit ends the pending split to Group, and records that group as Deleted so that its ID is not used
// again. Only the leader of the source commits it, once the source's log has the withdrawal. It has no effect
// unless the split is pending.
type DropSplit struct{ Group uint32 }

func (op WithdrawSplit) apply(s *State, res *Result) error {
	pending := s.splitTo(op.Group)
	if pending == nil || pending.Withdrawing {
		return nil
	}
	split := *pending
	split.Withdrawing = true
	return pendingSplit{split}.apply(s, res)
}

func (op DropSplit) apply(s *State, res *Result) error {
	pending := s.splitTo(op.Group)
	if pending == nil {
		return nil
	}
	s.splits = s.splits.Delete(numberKey(pending.Source))
	return PutDataGroup{DataGroup{ID: op.Group}}.apply(s, res)
}

// InboxCopy describes an inbox topic that a split creates in the new group. When session slots of a tenant move, the
// new group gets its own copy of the tenant's inbox topic.
type InboxCopy struct {
	From kernel.TopicID // in the source
	ID   kernel.TopicID
	Name string
}

func (op BeginSplit) apply(s *State, res *Result) error {
	split := op.Split
	if err := s.checkSplit(&split); err != nil {
		return err
	}
	split.Topics = s.withLinked(&split)
	split.Slots = slices.Clone(split.Slots)
	for i := range split.Slots {
		split.Slots[i].Created = s.TenantCreated(split.Slots[i].Tenant)
	}
	return pendingSplit{split}.apply(s, res)
}

// withLinked returns the topics of a split, and the partitions of the kernel.Linked topics that go with them.
func (s *State) withLinked(split *Split) []SplitTopic {
	at := kernel.Location{Group: split.Source}
	topics := slices.Clip(split.Topics)
	for _, leaving := range split.Topics {
		plain, _ := s.TopicByID(leaving.ID)
		linked, ok := s.Topic(plain.Tenant, kernel.Linked, plain.Name)
		if !ok || plain.Kind != kernel.Plain || !linked.StoredAt(at) || split.Lists(linked.ID) {
			continue
		}
		if len(leaving.Partitions) == 0 {
			topics = append(topics, SplitTopic{ID: linked.ID})
			continue
		}

		partitions := slices.DeleteFunc(linked.PartitionsAt(at), func(i int32) bool { return !leaving.Includes(i) })
		if linked.Spread != nil && len(partitions) > 0 {
			topics = append(topics, SplitTopic{ID: linked.ID, Partitions: partitions})
		}
	}
	return topics
}

func (op pendingSplit) apply(s *State, res *Result) error {
	s.splits = s.splits.Put(numberKey(op.Split.Source), &op.Split)
	return res.changed(BeginSplit(op))
}

func (s *State) checkSplit(split *Split) error {
	source, ok := s.DataGroup(split.Source)
	_, pending := s.PendingSplit(split.Source)
	switch {
	case !ok || !source.Ready || len(source.Replicas) == 0:
		return kernel.NewError(kernel.CodePrecondition, "data group %d is not ready", split.Source)
	case pending:
		return kernel.NewError(kernel.CodePrecondition, "data group %d is already being split", split.Source)
	// A split is planned against an earlier state, in which another ID may have been free.
	case split.Group != s.NextDataGroupID():
		return kernel.NewError(kernel.CodePrecondition, "the next data group is %d, not %d", s.NextDataGroupID(), split.Group)
	case len(split.Topics)+len(split.Slots) == 0:
		return kernel.NewError(kernel.CodeInvalid, "the split of data group %d moves nothing", split.Source)
	}

	topics := make(map[kernel.TopicID]bool)
	for _, t := range split.Topics {
		if topics[t.ID] {
			return kernel.Errorf(kernel.CodeInvalid, "topic", t.ID.String(), "listed twice")
		}
		topics[t.ID] = true
		if err := s.checkSplitTopic(split.Source, t); err != nil {
			return err
		}
	}

	tenants := make(map[string]bool)
	for _, slots := range split.Slots {
		if tenants[slots.Tenant] || len(slots.Slots) == 0 {
			return kernel.Errorf(kernel.CodeInvalid, "vhost", slots.Tenant, "listed twice or without slots")
		}
		tenants[slots.Tenant] = true
		// A slot may have moved since the split was planned.
		value, ok := s.Value(SlotsKey(slots.Tenant))
		for _, slot := range slots.Slots {
			if !ok || binary.BigEndian.Uint32(slotItem(value, slot)) != split.Source {
				return kernel.Errorf(kernel.CodePrecondition, "vhost", slots.Tenant, "session slot %d is not in data group %d",
					slot, split.Source)
			}
		}
	}
	return nil
}

func (s *State) checkSplitTopic(source uint32, leaving SplitTopic) error {
	at := kernel.Location{Group: source}
	t, ok := s.TopicByID(leaving.ID)
	switch {
	case !ok:
		return kernel.Errorf(kernel.CodePrecondition, "topic", leaving.ID.String(), "not found")
	case !s.CanLeave(t):
		return kernel.Errorf(kernel.CodeInvalid, "topic", t.Name, "cannot move to another data group")
	case len(leaving.Partitions) > 0 && t.Spread == nil:
		return kernel.Errorf(kernel.CodeInvalid, "topic", t.Name, "only the partitions of a topic with %s=%s can be separated",
			kernel.Placement, kernel.PlacementSpread)
	case !t.StoredAt(at):
		return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "not in %v", at)
	}

	for _, i := range leaving.Partitions {
		if i < 0 || i >= t.Partitions || t.LocationOf(i) != at {
			return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "partition %d is not in %v", i, at)
		}
	}
	return nil
}

// CanLeave reports whether a Split may list a topic. Delayed messages stay in the tenant's home, and
// an inbox topic follows its slots.
func (s *State) CanLeave(t *kernel.Topic) bool {
	return !t.Volatile() && t.Kind != kernel.Delay && t.Kind != kernel.Inbox
}

func (op FinishSplit) apply(s *State, res *Result) error {
	split := &op.Split
	if s.SplitDone(split.Group) {
		return nil
	}

	if pending, ok := s.PendingSplit(split.Source); ok && pending.Group == split.Group {
		s.splits = s.splits.Delete(numberKey(split.Source))
	}
	g := DataGroup{
		ID:        split.Group,
		Replicas:  op.Replicas,
		Ready:     true,
		Dedicated: split.Dedicated,
		Epoch:     op.Epoch,
		Source:    split.Source,
	}
	if source, ok := s.DataGroup(split.Source); ok && s.anyOfFormerCluster(g.Replicas, source) {
		g.Replicas = source.Replicas
	}
	if err := (PutDataGroup{g}).apply(s, res); err != nil {
		return err
	}

	for _, t := range split.Topics {
		s.moveTopic(split, t, res)
	}
	for _, slots := range split.Slots {
		s.moveSlots(split, slots, res)
	}

	for _, c := range op.Inboxes {
		s.copyInbox(split.Group, c, res)
	}
	return nil
}

// anyOfFormerCluster reports whether one of replicas, the nodes that logged a split of source, is unknown to the
// catalog. That happens if ForgetNodes has since dropped the node.
func (s *State) anyOfFormerCluster(replicas []string, source *DataGroup) bool {
	known := slices.Clone(source.Replicas)
	s.Nodes(func(n *Node) { known = append(known, n.Raft) })
	return slices.ContainsFunc(replicas, func(id string) bool { return !slices.Contains(known, id) && !s.Removed(id) })
}

func (s *State) moveTopic(split *Split, leaving SplitTopic, res *Result) {
	old, ok := s.TopicByID(leaving.ID)
	if !ok {
		return
	}

	groups := make([]uint32, old.Partitions)
	for i := range old.Partitions {
		groups[i] = old.LocationOf(i).Group
		if groups[i] == split.Source && leaving.Includes(i) {
			groups[i] = split.Group
		}
	}

	t := *old
	setGroups(&t, groups)
	s.replaceTopic(t, res)
}

// setGroups sets the data group of each partition. The topic becomes spread if they differ.
func setGroups(t *kernel.Topic, groups []uint32) {
	t.Location.Group = groups[0]
	if t.Spread != nil || slices.ContainsFunc(groups, func(id uint32) bool { return id != groups[0] }) {
		t.Spread = groups
	}
}

// keepPlacement copies the placement of old to t, which replaces old. t may have been computed before a split, and must
// not move the existing partitions back or lose the list of inbox copies.
func keepPlacement(t, old *kernel.Topic) {
	t.Copies = old.Copies
	if t.Volatile() || old.Volatile() {
		return
	}
	if (t.Spread == nil && old.Spread == nil) || t.Partitions == 0 {
		t.Location = old.Location
		return
	}

	groups := make([]uint32, t.Partitions)
	for i := range t.Partitions {
		groups[i] = old.LocationOf(i).Group
		if i >= old.Partitions && t.Spread != nil {
			groups[i] = t.LocationOf(i).Group
		}
	}
	setGroups(t, groups)
}

// replaceTopic replaces an existing topic, including its placement.
func (s *State) replaceTopic(t kernel.Topic, res *Result) {
	old, _ := s.topics.Get(string(t.ID[:]))
	s.unindex(old.Topic)
	s.putTopic(&topicEntry{Topic: &t, created: old.created, groups: old.groups})
	_ = res.changed(PutTopic{t})
}

func (s *State) moveSlots(split *Split, leaving SplitSlots, res *Result) {
	key := SlotsKey(leaving.Tenant)
	value, ok := s.Value(key)
	if !ok || s.TenantCreated(leaving.Tenant) != leaving.Created {
		return
	}
	value = slices.Clone(value)
	for _, slot := range leaving.Slots {
		binary.BigEndian.PutUint32(slotItem(value, slot), split.Group)
	}
	_ = PutValue{key, value}.apply(s, res)
}

func (s *State) copyInbox(group uint32, c InboxCopy, res *Result) {
	from, ok := s.TopicByID(c.From)
	if !ok {
		return
	}
	t := *from
	t.ID = c.ID
	t.Name = c.Name
	t.Location.Group = group
	t.Copies = nil
	_ = PutTopic{t}.apply(s, res) // no topic has the name, because the group is new

	source := *from
	source.Copies = append(slices.Clip(source.Copies), c.ID)
	s.replaceTopic(source, res)
}

// PendingSplit returns the split of a data group that has begun and is not finished.
func (s *State) PendingSplit(source uint32) (*Split, bool) { return s.splits.Get(numberKey(source)) }

// PendingSplits calls fn for the splits that have begun and are not finished, by source.
func (s *State) PendingSplits(fn func(*Split)) { s.splits.Each(fn) }

// SplitDone reports whether the split that creates a data group is finished or dropped.
func (s *State) SplitDone(group uint32) bool { return s.dataGroups.Has(numberKey(group)) }

// DataGroupRecords returns the number of data groups that were ever described. It rises with every
// FinishSplit, so no partition has moved while it is unchanged.
func (s *State) DataGroupRecords() int { return s.dataGroups.Len() }

// NextDataGroupID returns the ID for a new data group. It is above those of all groups and pending splits.
func (s *State) NextDataGroupID() uint32 {
	var last uint32
	s.DataGroups(func(g *DataGroup) { last = max(last, g.ID) })
	s.PendingSplits(func(split *Split) { last = max(last, split.Group) })
	return last + 1
}

// splitTo returns the pending split that will create a data group, or nil.
func (s *State) splitTo(group uint32) (found *Split) {
	s.PendingSplits(func(split *Split) {
		if split.Group == group {
			found = split
		}
	})
	return found
}
