package store

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// BenchmarkSnapshot measures how long a flush blocks publishers, with 100,000 topics of
// one share group each.
func BenchmarkSnapshot(b *testing.B) {
	s := newStepped(b)
	for i := range 100_000 {
		id := kernel.TopicID{byte(i * 77), byte(i >> 8), byte(i >> 16), byte(i), 15: byte(i)}
		a := kernel.ShareGroupAddress{
			Tenant: "/",
			Group:  fmt.Sprintf("group-%d", i/10),
			Topic:  fmt.Sprintf("home/%d/device/%d", i/10, i%10),
		}
		s.command(b, fsm.CreatePartitionsCommand(id, []PartitionSpec{{Retention: kernel.RetainUsed}}, 1))
		s.command(b, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: id, Address: a}, 1))
	}

	b.ReportAllocs()
	b.ResetTimer()
	for range b.N {
		s.fsm.Snapshot()
	}
}
