package catalog

import (
	"bytes"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func applyAll(t *testing.T, s *State, ops ...Op) *State {
	t.Helper()
	decoded, err := DecodeCommand((&Command{Ops: ops}).Append(nil))
	if err != nil {
		t.Fatal(err)
	}
	next, _, err := s.Apply(decoded.Ops)
	if err != nil {
		t.Fatalf("Apply(%+v): %v", ops, err)
	}
	return next
}

// Topics of splittable, all in group 1.
var (
	wholeTopic  = kernel.Topic{ID: kernel.TopicID{1}, Tenant: "/", Name: "whole", Partitions: 2}
	spreadTopic = kernel.Topic{ID: kernel.TopicID{2}, Tenant: "/", Name: "spread", Partitions: 3, Spread: []uint32{1, 1, 1}}
	inboxTopic  = kernel.Topic{
		ID:         kernel.TopicID{3},
		Tenant:     "/",
		Name:       "inbox.1",
		Kind:       kernel.Inbox,
		Partitions: 1,
		Filters:    []string{"a/#"},
	}
)

func splittable(t *testing.T) *State {
	return applyAll(t, &State{},
		PutTenant{kernel.Tenant{Name: "/"}}, PutDataGroup{DataGroup{ID: 1, Replicas: []string{"a"}, Ready: true}},
		PutTopic{wholeTopic}, PutTopic{spreadTopic}, PutTopic{inboxTopic},
		PutValue{SlotsKey("/"), bytes.Repeat([]byte{0, 0, 0, 1}, SlotCount)})
}

func TestNewClusterDropsARequestedSplitAndTakesOverALoggedOne(t *testing.T) {
	split := Split{Source: 1, Group: 2, Topics: []SplitTopic{{ID: wholeTopic.ID}}}
	s := applyAll(t, splittable(t), BeginSplit{split})
	s = applyAll(t, s, ForgetNodes{}, PutDataGroup{DataGroup{ID: 1, Replicas: []string{"new"}, Ready: true}})
	if _, ok := s.PendingSplit(1); ok {
		t.Error("the split is pending after ForgetNodes, want it dropped")
	}

	s = applyAll(t, s, FinishSplit{Split: split, Replicas: []string{"new", "b", "c"}})
	if g, _ := s.DataGroup(2); !slices.Equal(g.Replicas, []string{"new"}) {
		t.Errorf("replicas of the new group: got %v, want those of its source", g.Replicas)
	}
}

func TestSplitMovesTopicsAndSlotsInOneCommand(t *testing.T) {
	s := applyAll(t, splittable(t), BeginSplit{Split{
		Source: 1,
		Group:  2,
		Topics: []SplitTopic{{ID: wholeTopic.ID}, {ID: spreadTopic.ID, Partitions: []int32{0, 2}}},
		Slots:  []SplitSlots{{Tenant: "/", Slots: []uint8{255}}},
	}})

	var snapshot bytes.Buffer
	if err := s.Write(&snapshot); err != nil {
		t.Fatal(err)
	}
	s, err := Read(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	pending, ok := s.PendingSplit(1)

	if !ok || s.SplitDone(2) || s.HasTopics(2) || s.NextDataGroupID() != 3 {
		t.Fatalf("after BeginSplit: pending %v, done %v, topics moved %v, next ID %d; want true, false, false, 3",
			ok, s.SplitDone(2), s.HasTopics(2), s.NextDataGroupID())
	}
	if _, _, err := s.Apply([]Op{PutDataGroup{DataGroup{ID: 2}}}); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("creating the reserved group: got %v, want CodePrecondition", err)
	}

	copied := kernel.TopicID{4}
	finish := FinishSplit{
		Split:    *pending,
		Replicas: []string{"a"},
		Inboxes:  []InboxCopy{{From: inboxTopic.ID, ID: copied, Name: "inbox.2"}},
	}

	s = applyAll(t, s, finish)
	// Neither a repeat nor changes that were computed before the split undo it.
	s = applyAll(t, s, finish, PutTopic{wholeTopic}, PutTopic{spreadTopic}, PutTopic{inboxTopic},
		PutDataGroup{DataGroup{ID: 2, Replicas: []string{"b"}, Ready: true}})

	if _, ok := s.PendingSplit(1); ok || !s.SplitDone(2) {
		t.Errorf("after FinishSplit: pending %v, done %v; want false, true", ok, s.SplitDone(2))
	}
	if g, _ := s.DataGroup(2); g.Source != 1 {
		t.Errorf("source of the new group: got %d, want 1", g.Source)
	}

	for id, want := range map[kernel.TopicID][]int32{
		wholeTopic.ID:  {0, 1},
		spreadTopic.ID: {0, 2},
		inboxTopic.ID:  nil,
		copied:         {0},
	} {
		topic, _ := s.TopicByID(id)
		if got := topic.PartitionsAt(kernel.Location{Group: 2}); !slices.Equal(got, want) {
			t.Errorf("partitions of %s in the new group: got %v, want %v", topic.Name, got, want)
		}
	}

	if from, _ := s.TopicByID(inboxTopic.ID); !slices.Equal(from.Copies, []kernel.TopicID{copied}) {
		t.Errorf("copies of the inbox: got %v, want %v", from.Copies, copied)
	}

	slots, _ := s.Value(SlotsKey("/"))
	if got, want := slots[len(slots)-8:], []byte{0, 0, 0, 1, 0, 0, 0, 2}; !bytes.Equal(got, want) {
		t.Errorf("last two slots: got %v, want %v", got, want)
	}
}

func TestBeginSplitRefusesWhatCannotLeave(t *testing.T) {
	whole := []SplitTopic{{ID: wholeTopic.ID}}
	for name, c := range map[string]struct {
		split Split
		want  kernel.Code
	}{
		"nothing":  {Split{Source: 1, Group: 2}, kernel.CodeInvalid},
		"an inbox": {Split{Source: 1, Group: 2, Topics: []SplitTopic{{ID: inboxTopic.ID}}}, kernel.CodeInvalid},
		"a part of a topic": {Split{
			Source: 1,
			Group:  2,
			Topics: []SplitTopic{{ID: wholeTopic.ID, Partitions: []int32{1}}},
		}, kernel.CodeInvalid},
		"a missing partition": {Split{
			Source: 1,
			Group:  2,
			Topics: []SplitTopic{{ID: spreadTopic.ID, Partitions: []int32{3}}},
		}, kernel.CodePrecondition},
		"a missing topic": {Split{
			Source: 1,
			Group:  2,
			Topics: []SplitTopic{{ID: kernel.TopicID{9}}},
		}, kernel.CodePrecondition},
		"a missing source": {Split{Source: 5, Group: 2, Topics: whole}, kernel.CodePrecondition},
		"a used ID":        {Split{Source: 1, Group: 1, Topics: whole}, kernel.CodePrecondition},
		"slots of other tenant": {Split{
			Source: 1,
			Group:  2,
			Slots:  []SplitSlots{{Tenant: "x", Slots: []uint8{1}}},
		}, kernel.CodePrecondition},
	} {
		if _, _, err := splittable(t).Apply([]Op{BeginSplit{c.split}}); err == nil || kernel.CodeOf(err) != c.want {
			t.Errorf("%s: got %v, want code %d", name, err, c.want)
		}
	}
}

func TestLinkedTopicsLeaveWithTheirPlainTopics(t *testing.T) {
	linkedWhole, linkedSpread := wholeTopic, spreadTopic
	linkedWhole.ID, linkedWhole.Kind = kernel.TopicID{11}, kernel.Linked
	linkedSpread.ID, linkedSpread.Kind = kernel.TopicID{12}, kernel.Linked
	s := applyAll(t, splittable(t), PutTopic{linkedWhole}, PutTopic{linkedSpread},
		BeginSplit{Split{
			Source: 1,
			Group:  2,
			Topics: []SplitTopic{{ID: wholeTopic.ID}, {ID: spreadTopic.ID, Partitions: []int32{1}}},
		}})

	pending, _ := s.PendingSplit(1)
	s = applyAll(t, s, FinishSplit{Split: *pending, Replicas: []string{"a"}})
	for id, want := range map[kernel.TopicID][]int32{linkedWhole.ID: {0, 1}, linkedSpread.ID: {1}} {
		topic, _ := s.TopicByID(id)
		if got := topic.PartitionsAt(kernel.Location{Group: 2}); !slices.Equal(got, want) {
			t.Errorf("partitions of the linked topic %s in the new group: got %v, want %v", topic.Name, got, want)
		}
	}
}

func TestDroppedSplitMovesNothingAndRetiresItsGroup(t *testing.T) {
	split := Split{Source: 1, Group: 2, Topics: []SplitTopic{{ID: wholeTopic.ID}}}
	s := applyAll(t, splittable(t), BeginSplit{split}, WithdrawSplit{Group: 2})
	if pending, ok := s.PendingSplit(1); !ok || !pending.Withdrawing {
		t.Fatalf("split after WithdrawSplit: got %+v, want it pending and marked", pending)
	}

	s = applyAll(t, s, DropSplit{Group: 2})
	if pending, ok := s.PendingSplit(1); ok {
		t.Errorf("split after DropSplit: got %+v, want none", pending)
	}
	if topic, _ := s.TopicByID(wholeTopic.ID); topic.Location.Group != 1 {
		t.Errorf("data group of the topic: got %d, want 1", topic.Location.Group)
	}
	if next := s.NextDataGroupID(); next != 3 {
		t.Errorf("next data group: got %d, want 3", next)
	}
}
