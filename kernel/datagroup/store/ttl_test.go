package store

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestRecordsKeepTheirTTL sets, raises, lowers and removes a queue's TTL, and then
// restarts from a checkpoint.
func TestRecordsKeepTheirTTL(t *testing.T) {
	var elapsed atomic.Int64
	n := newNode(t, vfstest.NewMem(), "data")

	n.limits.FlushBytes, n.keep = 2<<10, 1
	n.now = func() time.Time { return time.Unix(1_700_000_000, elapsed.Load()) }
	g := n.open()
	part, id := limitedQueue(t, g, 1, nil)
	for i, ttl := range []time.Duration{kernel.Unlimited, time.Minute, time.Hour, time.Minute, kernel.Unlimited} {
		must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) { l.MessageTTL = ttl }), uint64(i+2)))
		publish(t, g, g.Targets(part), uint64(i), uint64(i+1))
	}

	filler, _ := limitedQueue(t, g, 2, nil)
	for want := g.Metrics().Checkpoints.Load() + 2; g.Metrics().Checkpoints.Load() < want; {
		publish(t, g, g.Targets(filler), 0, 10)
		waitForFlushes(t, g)
	}

	n.close(g)
	elapsed.Store(int64(10 * time.Minute))
	g = n.open()
	c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	var got []uint64
	for range 5 {
		got = append(got, take(t, c, 5)...)
	}

	if want := []uint64{0, 2, 4}; !slices.Equal(got, want) {
		t.Errorf("records left after 10 minutes: got %v, want %v", got, want)
	}

	c.Leave()
	n.close(g)
}

// TestManyTTLChangesKeepBacklog overflows the history. It also checks that the count
// returned with a record excludes the expired records behind it.
func TestManyTTLChangesKeepBacklog(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		part, id := limitedQueue(t, g, 1, nil)
		publish(t, g, g.Targets(part), 0, 1)
		for i := uint64(1); i <= fsm.MaxTTLSpans+1; i++ {
			ttl := time.Duration(i%2) * time.Millisecond
			must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) { l.MessageTTL = ttl }), i+1))
			publish(t, g, g.Targets(part), i, i+1)
		}

		published := time.Now()
		comesTrue(func() bool { return time.Since(published) > 20*time.Millisecond })
		c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
		if got := take(t, c, 1); !slices.Equal(got, []uint64{0}) {
			t.Fatalf("first record: got %v, want [0]", got)
		}

		// Record 1 lost its TTL when its span was merged with that of record 0.
		must(t, c.Acquire(1, func(batch []kernel.Delivery, ready int64) {
			if len(batch) != 1 || ready != 0 {
				t.Errorf("got %d records and %d ready, want 1 and 0", len(batch), ready)
			}
		}))
	})
}

// TestTTLCountsFromAppend: idle time before a publish does not count towards its
// TTL, in a new or an emptied queue, with or without restarts.
func TestTTLCountsFromAppend(t *testing.T) {
	for _, restart := range []bool{false, true} {
		var elapsed atomic.Int64
		n := newNode(t, vfstest.NewMem(), "data")

		n.now = func() time.Time { return time.Unix(1_700_000_000, elapsed.Load()) }
		g := n.open()
		part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) { l.MessageTTL = time.Hour }))
		after := func(d time.Duration, want int64) {
			t.Helper()
			elapsed.Add(int64(d))
			if restart {
				n.close(g)
				g = n.open()
			}

			c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
			defer c.Leave()
			take(t, c, 0)
			if ready, _, _ := g.Count(id); ready != want {
				t.Fatalf("restart %v, at %v: %d ready, want %d", restart, time.Duration(elapsed.Load()), ready, want)
			}
		}

		for i := range uint64(2) {
			after(2*time.Hour, 0)
			publish(t, g, g.Targets(part), i, i+1)
			after(time.Hour-time.Millisecond, 1)
			after(time.Millisecond, 0)
		}
		n.close(g)
	}
}
