package store

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func named(id string) kernel.IdempotencyKey {
	return kernel.IdempotencyKey{ID: kernel.NewDedupID([]byte(id))}
}

// identified publishes one record per deduplication ID and waits for the confirms.
func identified(t testing.TB, g *Replica, set *TargetSet, ids ...string) {
	t.Helper()
	a := newAnswers()

	for i, id := range ids {
		must(t, g.AppendIdempotent(set, numbered(uint64(i)), named(id), a, uint64(i)))
	}
	for i, res := range a.wait(t, len(ids)) {
		if res.Err != nil {
			t.Fatalf("publish with ID %s: %v", ids[i], res.Err)
		}
	}
}

func wantEnds(t testing.TB, g *Replica, parts []PartitionID, want ...int64) {
	t.Helper()
	if got := ends(t, g, parts...); !slices.Equal(got, want) {
		t.Fatalf("the partitions end at %v, want %v", got, want)
	}
}

// TestDedup checks that each target stores a message ID once and that messages without
// an ID are unaffected.
func TestDedup(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, _ := queue(t, g, 1, 2, kernel.RetainDay)
		all, first := g.Targets(parts...), g.Targets(parts[0])
		identified(t, g, first, "a")
		identified(t, g, first, "a", "b", "a", "b") // duplicates within one batch
		wantEnds(t, g, parts, 2, 0)

		identified(t, g, all, "a") // a duplicate for the first target only
		identified(t, g, all, "a")
		wantEnds(t, g, parts, 2, 1)

		publish(t, g, all, 0, 3)
		identified(t, g, all, "c")
		wantEnds(t, g, parts, 6, 5)
		if n := g.Metrics().Duplicates.Load(); n != 3+1+2 {
			t.Errorf("duplicates = %d, want 6", n)
		}

		must(t, g.DropTopic(soon(t), topicN(1), 2))
		if table := &g.fsm.DedupIDs; table.Len != 0 || len(table.Snapshot()) != 0 {
			t.Errorf("%d IDs remain after DropTopic, want empty deduplication state", table.Len)
		}
	})
}

// TestDedupSurvivesRestart checks that IDs are recovered from the log and from a
// checkpoint.
func TestDedupSurvivesRestart(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()

	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	identified(t, g, g.Targets(parts...), "a", "b")
	for i := range 4 {
		if i > 1 {
			_, err := g.do(soon(t), fsm.FlushCommand())
			must(t, err)
		}
		n.close(g)
		g = n.open()
		identified(t, g, g.Targets(parts...), "a", fmt.Sprint(i), "b", fmt.Sprint(i))
		wantEnds(t, g, parts, 3+int64(i))
	}
	n.close(g)
}

// TestDedupFailover checks that a new leader recognises IDs confirmed by the previous
// one.
func TestDedupFailover(t *testing.T) {
	slow.Skip(t)
	c := newCluster(t, Limits{})
	defer c.close()

	old := c.leader(0, 1, 2)
	g := c.nodes[old]
	parts, _ := queue(t, g, 1, 1, kernel.Retention{Dedup: 24 * time.Hour}) // the clocks differ by hours
	identified(t, g, g.Targets(parts...), "a")
	c.net.Isolate(c.peers[old].ID)
	lead := c.nodes[c.leader((old+1)%3, (old+2)%3)]
	identified(t, lead, lead.Targets(parts...), "a", "b", "b")
	wantEnds(t, lead, parts, 2)
}

// TestDedupInFlight retries a publish whose outcome is unknown. The retry must be stored
// only if the original was not.
func TestDedupInFlight(t *testing.T) {
	for _, applied := range []bool{true, false} {
		s := newStepped(t)
		part := s.topic(t, 1)[0]
		a := newAnswers()
		must(t, s.AppendIdempotent(s.Targets(part), numbered(1), named("a"), a, 1))
		first := len(s.log.entries) - 1
		s.log.entries[first].failed(raftgroup.ErrUnknown)
		must(t, s.AppendIdempotent(s.Targets(part), numbered(2), named("a"), a, 2))
		s.prop.settleTimeout()
		if applied {
			s.commit(first, 1)
		}
		if last := len(s.log.entries) - 1; last > first {
			s.commit(last, 1)
		}
		if !applied {
			s.now = s.now.Add(unknownTimeout)
			s.tick()
			s.step()
		}

		got := a.wait(t, 2)
		if got[2].Err != nil || (got[1].Err == nil) != applied {
			t.Fatalf("publish results = %+v, want the retry to succeed, and the original only if applied", got)
		}
		wantEnds(t, s.Replica, []PartitionID{part}, 1)
	}
}

// TestDedupWindow checks that an ID expires after the partition's window, measured in
// monotonic entry time, and that a duplicate does not extend the window.
func TestDedupWindow(t *testing.T) {
	var mu sync.Mutex
	now := time.UnixMilli(1_700_000_000_000)
	n := newNode(t, vfstest.NewMem(), "data")
	n.now = func() time.Time { mu.Lock(); defer mu.Unlock(); return now }
	g := n.open()
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	want := int64(0)
	send := func(after time.Duration, stored bool) {
		t.Helper()
		mu.Lock()
		now = now.Add(after)
		mu.Unlock()
		identified(t, g, g.Targets(parts...), "a")
		if stored {
			want++
		}
		wantEnds(t, g, parts, want)
	}

	send(0, true)
	send(kernel.DefaultDedup-time.Millisecond, false)
	send(time.Millisecond, false)
	send(time.Millisecond, true) // the window starts at the first publish
	n.close(g)
	mu.Lock()
	now = now.Add(-time.Hour) // the clock is set back while the node is down
	mu.Unlock()
	g = n.open()
	send(0, false)
	send(kernel.DefaultDedup, false)
	send(time.Millisecond, true)
	keep := func(d time.Duration, revision uint64) {
		t.Helper()
		r := kernel.RetainDay
		r.Dedup = d
		must(t, g.SetRetention(soon(t), topicN(1), r, revision))
	}

	keep(time.Second, 2)
	send(time.Second, false)
	send(time.Millisecond, true)
	keep(-1, 3)
	send(0, true)
	send(0, true)
	_, err := g.do(soon(t), fsm.FlushCommand())
	must(t, err)
	n.close(g)
	g = n.open()
	send(0, true) // deduplication is still disabled
	keep(0, 4)
	send(kernel.DefaultDedup+time.Millisecond, true)
	send(0, false)
	n.close(g)
}

// TestDedupBounds checks the per-partition and total limits on IDs, and that a busy
// partition does not evict the IDs of others.
func TestDedupBounds(t *testing.T) {
	s := newStepped(t)
	table := &s.fsm.DedupIDs
	table.MaxPerPartition, table.MaxTotal = 100, 150
	parts := s.topic(t, 3)
	send := func(part PartitionID, id string, stored bool) {
		t.Helper()
		before := ends(t, s.Replica, part)[0]
		must(t, s.AppendIdempotent(s.Targets(part), numbered(1), named(id), newAnswers(), 1))
		s.commit(len(s.log.entries)-1, 1)
		if got := ends(t, s.Replica, part)[0] > before; got != stored {
			t.Fatalf("ID %s in partition %d: stored = %v, want the opposite", id, part, got)
		}
	}

	for i := range 101 {
		send(parts[0], fmt.Sprint(i), true)
	}
	send(parts[0], "1", false)
	send(parts[0], "0", true)  // evicted as the oldest
	send(parts[0], "1", true)  // evicted by the previous publish
	send(parts[0], "3", false) // the previous publish evicted only "2"
	for i := range 60 {
		send(parts[1], fmt.Sprint(i), true)
	}
	send(parts[1], "9", true) // the total limit evicted ten IDs
	send(parts[1], "12", false)
	send(parts[0], "3", false)
	send(parts[2], "0", true) // evicts an ID of another partition

	if table.Len != 150 || len(parts) != 3 {
		t.Fatalf("got %d IDs, want 150", table.Len)
	}

	s.now = s.now.Add(kernel.DefaultDedup + time.Second)
	for range 20 { // any entry evicts expired IDs
		s.command(t, fsm.BarrierCommand())
	}
	if table.Len != 0 || len(table.Snapshot()) != 0 {
		t.Fatalf("%d IDs remain after the window, want empty deduplication state", table.Len)
	}
}

// TestDedupFullQueue checks that a full queue neither rejects nor dead-letters a
// duplicate of a message it has stored.
func TestDedupFullQueue(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	var c cemetery
	n.onDeadLetters = c.onDeadLetters
	g := n.open()
	defer func() { n.close(g) }()
	part, _ := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) {
		l.MaxLength = 2
		l.Overflow = kernel.RejectPublishDeadLetter
		l.DeadLetter = true
	}))

	others, _ := queue(t, g, 2, 1, kernel.RetainDay)
	only, all := g.Targets(part), g.Targets(part, others[0])
	identified(t, g, only, "a")
	identified(t, g, only, "b")
	identified(t, g, only, "a", "b", "a")
	identified(t, g, all, "b")

	wantEnds(t, g, []PartitionID{part, others[0]}, 2, 1)
	a := newAnswers()
	must(t, g.AppendIdempotent(all, numbered(7), named("c"), a, 7))
	must(t, g.AppendWithKV(only, numbered(8), []kernel.KV{{Key: []byte("k"), Value: []byte("v")}}, named("a"), a, 8))
	if res := a.wait(t, 2); !IsQueueFull(res[7].Err) || res[8].Err != nil {
		t.Fatalf("publish results = %+v, want queue full for 7 and success for 8", res)
	}
	if v, err := g.Get([]byte("k")); err != nil || string(v) != "v" {
		t.Errorf("Get(k) = %q, %v, want v", v, err)
	}
	wantEnds(t, g, []PartitionID{part, others[0]}, 2, 2)
	c.wait(t, "7 maxlen")
}

// TestDedupWithPacketID checks that either the packet ID or the deduplication ID
// identifies a duplicate.
func TestDedupWithPacketID(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()

	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	send := func(count uint64, id string, want int64) {
		t.Helper()
		idempotency := named(id)
		idempotency.Session, idempotency.PacketID = "s", uint16(count)
		a := newAnswers()
		must(t, g.AppendIdempotent(g.Targets(parts...), numbered(1), idempotency, a, 0))
		a.wait(t, 1)
		barrier(t, g)
		wantEnds(t, g, parts, want)
	}

	send(1, "a", 1)
	send(1, "b", 1)
	send(2, "a", 1)
	send(3, "c", 2)
	identified(t, g, g.Targets(parts...), "c", "b")
	wantEnds(t, g, parts, 3)
	n.close(g)
}
