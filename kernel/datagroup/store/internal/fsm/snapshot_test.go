package fsm

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// TestSnapshotIsImmutable checks that entries applied after a snapshot do not change its
// encoding.
func TestSnapshotIsImmutable(t *testing.T) {
	m := newTestMachine()
	age := kernel.Retention{Age: time.Hour}
	for i := range 5 {
		mustApply(t, m, CreatePartitionsCommand(kernel.TopicID{15: byte(i + 1)},
			[]PartitionSpec{{Retention: age}, {Index: 1}}, 1))
		for k := range i {
			a := kernel.ShareGroupAddress{Tenant: "t", Group: fmt.Sprint("g", k)}
			mustApply(t, m, CreateShareGroupCommand(ShareGroupSpec{
				Topic:   kernel.TopicID{15: byte(i + 1)},
				Address: a,
				Owner:   k%2 == 0,
			}, 1))
		}
	}

	want := m.Snapshot().AppendTo(nil)
	s := m.Snapshot()
	for id := range m.groups {
		mustApply(t, m, SetOwnerCommand(id, false))
	}
	mustApply(t, m, CreatePartitionsCommand(kernel.TopicID{15: 9}, []PartitionSpec{{}}, 1))

	if bytes.Equal(want, m.Snapshot().AppendTo(nil)) {
		t.Fatal("setup: the commands did not change the FSM")
	}

	for range 2 { // a checkpoint may be retried
		if !bytes.Equal(want, s.AppendTo(nil)) {
			t.Fatal("encoded snapshot differs from the state at which it was taken")
		}
	}

	if room := s.size(); room < len(want) || room > 4*len(want) {
		t.Errorf("size estimate = %d, want 1 to 4 times %d", room, len(want))
	}
}
