package leader

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

func TestBusyTenantDoesNotStopForwardingOfOthers(t *testing.T) {
	s := newForwardSlots()
	take := func(id store.PartitionID, tenant string, want bool) {
		t.Helper()
		if got := s.take(id, tenant); got != want {
			t.Fatalf("take(%d, %q) = %v, want %v", id, tenant, got, want)
		}
	}

	for id := range store.PartitionID(forwardWorkers) {
		take(id, "noisy", true)
		take(id, "noisy", false)
	}

	take(100, "noisy", false)
	take(200, "quiet", true)
	take(201, "quiet", false)
	s.release(200)
	take(100, "noisy", false)
	take(201, "quiet", true)
}
