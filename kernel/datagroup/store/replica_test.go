package store

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// both runs a test on a volatile and on a durable group.
func both(t *testing.T, test func(t *testing.T, g *Replica)) {
	t.Run("volatile", func(t *testing.T) { test(t, volatileGroup(t, Limits{})) })
	t.Run("durable", func(t *testing.T) {
		n := newNode(t, vfstest.NewMem(), "data")
		g := n.open()
		defer n.close(g)
		test(t, g)
	})
}

func TestPublishDeliverSettle(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		set := g.Targets(parts...)
		for n, res := range publish(t, g, set, 0, 100) {
			if res.Err != nil || res.Offset != int64(n) {
				t.Fatalf("publish %d = %+v, want success at that offset", n, res)
			}
		}

		if stats := g.Stats(id); stats.Ready != 100 || stats.Held != 0 || stats.Consumers != 0 {
			t.Fatalf("before Join: %d ready, %d unacked, %d consumers, want 100, 0, 0", stats.Ready, stats.Held, stats.Consumers)
		}

		s := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(60)
		for i, d := range s.wait(t, 60) {
			if d.packetID != uint64(i) || d.offset != int64(i) || d.acquired != 1 || d.redelivered {
				t.Fatalf("delivery %d = %+v, want the first delivery of that record", i, d)
			}
		}

		c.Settle(kernel.Accept, 0, 0, 49)
		c.Credit(50)
		s.wait(t, 100)
		if left := c.Leave(); left != 0 {
			t.Fatalf("Leave = %d remaining consumers, want 0", left)
		}

		stats := g.Stats(id)
		if stats.Ready != 50 || stats.Held != 0 || stats.Delivered != 100 || stats.Settled != 50 {
			t.Fatalf("after Leave: %d ready, %d unacked, %d delivered, %d settled, want 50, 0, 100, 50",
				stats.Ready, stats.Held, stats.Delivered, stats.Settled)
		}

		s2 := newSink()
		m2 := join(t, g, id, kernel.ConsumerOptions{}, s2)
		m2.Credit(1000)
		for i, d := range s2.wait(t, 50) {
			if d.packetID != uint64(50+i) || d.acquired != 2 || !d.redelivered {
				t.Fatalf("delivery %d after Leave = %+v, want second deliveries in order from record 50", i, d)
			}
		}
		m2.Leave()
	})
}
