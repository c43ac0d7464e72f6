package store

import (
	"context"
	"fmt"
	"math/rand"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestStaleAckAfterRewind checks that the ack of a delivery from before a rewind does
// not settle the record's redelivery.
func TestStaleAckAfterRewind(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer func() { n.close(g) }()

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 6)
	to := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, to)
	c.Credit(100)
	to.wait(t, 6)
	c.Settle(kernel.Accept, 0, 0, 1) // 2-5 stay unacked
	want := func(step string, ready, held int64) {
		t.Helper()
		barrier(t, g)
		if r, h, _ := g.Count(id); r != ready || h != held {
			t.Fatalf("%s: %d ready, %d unacked, want %d and %d", step, r, h, ready, held)
		}
	}

	want("before", 0, 4)
	if _, err := g.Rewind(soon(t), id, kernel.Position{Kind: kernel.AtStart}); err != nil {
		t.Fatal(err)
	}
	to.wait(t, 12)
	want("moved", 0, 6)

	c.Settle(kernel.Accept, 0, 2, 3)
	want("stale deliveries acked", 0, 6)
	c.Settle(kernel.Release, 0, 4, 4)
	want("stale delivery released", 0, 6)

	c.Settle(kernel.Accept, 0, 0, 3) // current deliveries
	want("current deliveries acked", 0, 2)
	c.Settle(kernel.Accept, 0, 4, 5) // 4 is current, 5 is stale
	want("one current and one stale delivery acked", 0, 1)

	c.Settle(kernel.Accept, 0, 5, 5)
	want("last delivery acked", 0, 0)

	// Three rewinds without acks leave two stale deliveries per record.
	for i := range 3 {
		if _, err := g.Rewind(soon(t), id, kernel.Position{Kind: kernel.AtStart}); err != nil {
			t.Fatal(err)
		}
		to.wait(t, 18+6*i)
	}

	c.Settle(kernel.Accept, 0, 0, 5)
	c.Settle(kernel.Accept, 0, 0, 5)
	want("stale deliveries of two rewinds acked", 0, 6)

	c.Settle(kernel.Accept, 0, 0, 5)
	want("all", 0, 0)
	c.Leave()
}

// TestStaleDeliveries compares filterAcks with a per-offset counter.
func TestStaleDeliveries(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	for range 2000 {
		stale := staleDeliveries{}
		count := make(map[int64]uint32)
		for range rng.Intn(12) {
			off := rng.Int63n(20)
			stale[kernel.RecordID{Offset: off}]++
			stale[kernel.RecordID{Partition: 1, Offset: off}]++
			count[off]++
		}

		first := rng.Int63n(20)
		a := kernel.Ack{First: first, Last: first + rng.Int63n(20)}
		var got, want []int64
		stale.filterAcks(&a, func(r *kernel.Ack) {
			for off := r.First; off <= r.Last; off++ {
				got = append(got, off)
			}
		})

		for off := a.First; off <= a.Last; off++ {
			if count[off] == 0 {
				want = append(want, off)
			} else {
				count[off]--
			}
		}

		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("filterAcks(%d-%d) = %d, want %d", a.First, a.Last, got, want)
		}

		for off := range int64(40) {
			if stale[kernel.RecordID{Offset: off}] != count[off] {
				t.Fatalf("offset %d: %d stale deliveries, want %d", off, stale[kernel.RecordID{Offset: off}], count[off])
			}
		}
	}
}

// Rewind plans and applies a rewind, whatever it discards.
func (rep *Replica) Rewind(ctx context.Context, id ShareGroupID, to kernel.Position) (restored int64, err error) {
	plan, err := rep.PlanRewind(id, to)
	if err != nil {
		return 0, err
	}
	res, err := rep.ApplyRewind(ctx, plan)
	return res.Restored, err
}
