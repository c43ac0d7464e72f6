package catalog

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func snapshot(t *testing.T, s *State) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := s.Write(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestCallsAreRemembered: with what they have changed, also in a snapshot, until they are
// over or what they did is undone.
func TestCallsAreRemembered(t *testing.T) {
	first, second := Call{"a", 1}, Call{"a", 2}
	other := Call{"ab", 1}
	s := apply(t, &State{}, queueTopic(1, "q"), Called{Call: first})
	s = apply(t, s, Called{Call: other}, DropTopic{kernel.TopicID{1}})
	if s.Done(first) != 1 || s.Done(second) != 0 || s.Done(other) != 2 {
		t.Errorf("%v %v %v", s.Done(first), s.Done(second), s.Done(other))
	}

	if refused, _, err := s.Apply([]Op{Called{Call: second}, PutGroup{}}); err == nil || refused.Done(second) != 0 {
		t.Errorf("a command that is refused: %v", err)
	}
	undone := apply(t, s, Uncalled{first})
	if undone.Done(first) != 0 || undone.Done(other) != 2 {
		t.Error("what is undone is not done")
	}
	again := apply(t, s, Called{Call: first})
	if last := apply(t, again, Uncalled{first}); last.calls.order.Len() != 1 {
		t.Error("noted twice")
	}
	over := apply(t, s, Called{Call: second, Below: 2})
	if over.Done(first) != 0 || over.Done(second) != 3 || over.Done(other) != 2 {
		t.Error("the calls below are over, of that connection only")
	}

	ends := []End{{1, 5}, {9, 1 << 40}}
	s = apply(t, s, Called{Call: second, Ends: ends})
	back, err := Read(bytes.NewReader(snapshot(t, s)))
	if err != nil || back.Done(first) != 1 || back.Done(other) != 2 || !bytes.Equal(snapshot(t, back), snapshot(t, s)) {
		t.Errorf("a snapshot: %v", err)
	}
	if got := back.Ends(second); !slices.Equal(got, ends) || back.Ends(first) != nil {
		t.Errorf("ends %v", got)
	}
}

// TestOldestCallsAreForgotten: the memory is bounded, and two that have begun with different
// ones come to the same.
func TestOldestCallsAreForgotten(t *testing.T) {
	s := apply(t, &State{}, Called{Call: Call{"x", 1}})
	forgetful, err := Read(bytes.NewReader(snapshot(t, &State{revision: s.revision})))
	if err != nil {
		t.Fatal(err)
	}
	for i := range MaxCalls {
		op := Called{Call: Call{fmt.Sprint(i), 1}}
		s, forgetful = apply(t, s, op), apply(t, forgetful, op)
		if i == MaxCalls-2 && s.Done(Call{"x", 1}) == 0 {
			t.Error("forgotten too early")
		}
	}
	if s.Done(Call{"x", 1}) != 0 || s.Done(Call{"0", 1}) == 0 || s.calls.all.Len() != MaxCalls || s.calls.order.Len() != MaxCalls {
		t.Errorf("%d calls, %d places", s.calls.all.Len(), s.calls.order.Len())
	}
	if !bytes.Equal(snapshot(t, s), snapshot(t, forgetful)) {
		t.Error("they differ")
	}
}
