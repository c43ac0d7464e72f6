package store

import (
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// withLease makes the group's leader lease expire at until.
func withLease(t *testing.T, g *Replica, until *atomic.Int64) {
	t.Helper()
	for _, s := range g.shards {
		s.call(func() { s.lease = until.Load })
	}
}

// TestNoDeliveryWithoutLease checks that a leader stops delivering when its lease
// expires and resumes on renewal.
func TestNoDeliveryWithoutLease(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)
	var until atomic.Int64
	withLease(t, g, &until)
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)

	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(50)
	puller := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	pulled := make(chan uint64, 10)
	acquired := make(chan error, 1)
	go func() {
		acquired <- puller.Acquire(1, func(batch []kernel.Delivery, _ int64) {
			for i := range batch {
				pulled <- numberOf(batch[i].Record)
			}
		})
	}()

	shard := g.shareGroup(id).topic.shard
	wait.For(t, "Acquire to block", func() (held bool) {
		shard.call(func() { held = len(shard.held) == 1 })
		return held
	})
	if ready, held, _ := g.Count(id); ready != 100 || held != 0 || len(s.list) != 0 {
		t.Fatalf("without a lease: %d ready, %d unacked, %d delivered, want 100, 0, 0", ready, held, len(s.list))
	}

	until.Store(raftgroup.Forever)
	g.onLease()
	must(t, <-acquired)
	first := <-pulled
	for i, d := range s.wait(t, 50) {
		if d.packetID == first || d.redelivered {
			t.Fatalf("delivery %d = %+v, want a first delivery other than pulled record %d", i, d, first)
		}
	}

	// The lease expires while the consumer is active.
	until.Store(0)
	c.Credit(10)
	if _, held, _ := g.Count(id); held != 51 {
		t.Fatalf("unacked after lease expiry = %d, want 51", held)
	}

	go func() {
		acquired <- puller.Acquire(1, func([]kernel.Delivery, int64) { t.Error("Acquire delivered without a lease") })
	}()
	wait.For(t, "Acquire to block", func() (held bool) {
		shard.call(func() { held = len(shard.held) == 1 })
		return held
	})

	g.onUnlead()
	code(t, <-acquired, kernel.CodeUnavailable)
	code(t, s.waitEnded(t), kernel.CodeUnavailable)
}
