package fsm

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// BenchmarkTables measures the stages of a checkpoint with 100,000 topics of one share
// group each.
func BenchmarkTables(b *testing.B) {
	m := newTestMachine()
	for i := range 100_000 {
		id := kernel.TopicID{byte(i * 77), byte(i >> 8), byte(i >> 16), byte(i), 15: byte(i)}
		a := kernel.ShareGroupAddress{
			Tenant: "/",
			Group:  fmt.Sprintf("group-%d", i/10),
			Topic:  fmt.Sprintf("home/%d/device/%d", i/10, i%10),
		}
		mustApply(b, m, CreatePartitionsCommand(id, []PartitionSpec{{Retention: kernel.RetainUsed}}, 1))
		mustApply(b, m, CreateShareGroupCommand(ShareGroupSpec{Topic: id, Address: a}, 1))
	}

	tables := m.Snapshot().AppendTo(nil)
	b.Run("copy and encode", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			m.Snapshot().AppendTo(nil)
		}
		b.ReportMetric(float64(len(tables)), "encoded-bytes")
	})

	b.Run("load", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := load(m, tables); err != nil {
				b.Fatal(err)
			}
		}
	})
}
