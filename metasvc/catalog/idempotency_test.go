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

// TestIdempotencyRecords checks that a call's record and result are kept, also in
// snapshots, until the call is acknowledged or undone.
func TestIdempotencyRecords(t *testing.T) {
	first, second := Call{"a", 1}, Call{"a", 2}
	other := Call{"ab", 1}
	s := apply(t, &State{}, queueTopic(1, "q"), RecordCall{Call: first})
	s = apply(t, s, RecordCall{Call: other}, DropTopic{kernel.TopicID{1}})
	if s.Done(first) != 1 || s.Done(second) != 0 || s.Done(other) != 2 {
		t.Errorf("recorded revisions = %v, %v, %v; want 1, 0, 2", s.Done(first), s.Done(second), s.Done(other))
	}

	if refused, _, err := s.Apply([]Op{RecordCall{Call: second}, PutGroup{}}); err == nil || refused.Done(second) != 0 {
		t.Errorf("invalid command: got error %v, want a failure that records no call", err)
	}
	undone := apply(t, s, ForgetCall{first})
	if undone.Done(first) != 0 || undone.Done(other) != 2 {
		t.Error("undoing a call did not delete exactly its own record")
	}
	again := apply(t, s, RecordCall{Call: first})
	if last := apply(t, again, ForgetCall{first}); last.calls.order.Len() != 1 {
		t.Error("a repeated call was recorded twice")
	}
	over := apply(t, s, RecordCall{Call: second, Below: 2})
	if over.Done(first) != 0 || over.Done(second) != 3 || over.Done(other) != 2 {
		t.Error("Below did not delete exactly the earlier calls of the same connection")
	}

	ends := []End{{1, 5}, {9, 1 << 40}}
	s = apply(t, s, RecordCall{Call: second, Ends: ends})
	back, err := Read(bytes.NewReader(snapshot(t, s)))
	if err != nil || back.Done(first) != 1 || back.Done(other) != 2 || !bytes.Equal(snapshot(t, back), snapshot(t, s)) {
		t.Errorf("call records differ after a snapshot round trip (error: %v)", err)
	}
	if got := back.Ends(second); !slices.Equal(got, ends) || back.Ends(first) != nil {
		t.Errorf("restored end offsets = %v, want those recorded, for the second call only", got)
	}
}

// TestOldestIdempotencyRecordsAreEvicted checks that the number of records is bounded
// and that states that start with different records converge.
func TestOldestIdempotencyRecordsAreEvicted(t *testing.T) {
	s := apply(t, &State{}, RecordCall{Call: Call{"x", 1}})
	forgetful, err := Read(bytes.NewReader(snapshot(t, &State{revision: s.revision})))
	if err != nil {
		t.Fatal(err)
	}
	for i := range MaxCalls {
		op := RecordCall{Call: Call{fmt.Sprint(i), 1}}
		s, forgetful = apply(t, s, op), apply(t, forgetful, op)
		if i == MaxCalls-2 && s.Done(Call{"x", 1}) == 0 {
			t.Error("the oldest record was evicted before the limit was reached")
		}
	}
	if s.Done(Call{"x", 1}) != 0 || s.Done(Call{"0", 1}) == 0 || s.calls.all.Len() != MaxCalls || s.calls.order.Len() != MaxCalls {
		t.Errorf("got %d records and %d order entries, want MaxCalls of each with only the oldest evicted", s.calls.all.Len(), s.calls.order.Len())
	}
	if !bytes.Equal(snapshot(t, s), snapshot(t, forgetful)) {
		t.Error("the two states did not converge")
	}
}
