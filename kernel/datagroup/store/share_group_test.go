package store

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

func code(t *testing.T, err error, want kernel.Code) {
	t.Helper()
	if err == nil || kernel.CodeOf(err) != want {
		t.Fatalf("got %v, want code %d", err, want)
	}
}

func TestConsumersShareRecords(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 3, kernel.RetainDay)
		a, b := newSink(), newSink()

		ma, mb := join(t, g, id, kernel.ConsumerOptions{}, a), join(t, g, id, kernel.ConsumerOptions{}, b)
		ma.Credit(1000)
		mb.Credit(1000)
		for i, p := range parts {
			publish(t, g, g.Targets(p), uint64(i)*100, uint64(i)*100+100)
		}
		total := func() int {
			a.mu.Lock()
			defer a.mu.Unlock()
			b.mu.Lock()
			defer b.mu.Unlock()
			return len(a.list) + len(b.list)
		}

		for total() < 300 {
			select {
			case <-a.changed:
			case <-b.changed:
			case <-soon(t).Done():
				t.Fatalf("timed out with %d deliveries, want 300", total())
			}
		}

		if len(a.list) < 100 || len(b.list) < 100 {
			t.Errorf("consumers got %d and %d records, want at least 100 each", len(a.list), len(b.list))
		}

		seen := map[uint64]bool{}
		for _, d := range append(a.list, b.list...) {
			if seen[d.packetID] || d.partition != int32(d.packetID/100) || d.offset != int64(d.packetID%100) {
				t.Fatalf("delivery %+v is a duplicate or has the wrong partition or offset", d)
			}
			seen[d.packetID] = true
		}

		if stats := g.Stats(id); stats.Consumers != 2 {
			t.Errorf("consumers = %d, want 2", stats.Consumers)
		}
		if left := ma.Leave(); left != 1 {
			t.Errorf("Leave = %d remaining consumers, want 1", left)
		}
		b.until(t, func() bool { return len(b.list) == 300 }) // b receives a's unacked records
		if left := mb.Leave(); left != 0 {
			t.Errorf("Leave = %d remaining consumers, want 0", left)
		}
	})
}

func TestExclusive(t *testing.T) {
	g := volatileGroup(t, Limits{})
	_, id := queue(t, g, 1, 1, kernel.RetainUsed)
	c := join(t, g, id, kernel.ConsumerOptions{Exclusive: true}, newSink())
	_, err := g.Join(id, kernel.ConsumerOptions{}, newSink())
	code(t, err, kernel.CodeAccessRefused)
	join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil).Leave()
	c.Leave()
	c = join(t, g, id, kernel.ConsumerOptions{}, newSink())
	_, err = g.Join(id, kernel.ConsumerOptions{Exclusive: true}, newSink())
	code(t, err, kernel.CodeAccessRefused)
	c.Leave()
	_, err = g.Join(99, kernel.ConsumerOptions{}, newSink())
	code(t, err, kernel.CodeNotFound)
}

func TestAcquire(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
		take := func(n int) (list []got, ready int64) {
			t.Helper()
			err := c.Acquire(n, func(batch []kernel.Delivery, r int64) {
				for _, d := range batch {
					list = append(list, got{packetID: numberOf(d.Record), offset: d.Offset, redelivered: d.Redelivered})
				}
				ready = r
			})
			if err != nil {
				t.Fatal(err)
			}
			return list, ready
		}

		if list, ready := take(5); len(list) != 0 || ready != 0 {
			t.Fatalf("Acquire on an empty queue = %v, %d ready, want nothing", list, ready)
		}

		publish(t, g, g.Targets(parts...), 0, 5)
		list, ready := take(2)
		if len(list) != 2 || list[1].packetID != 1 || ready != 3 {
			t.Fatalf("Acquire = %+v, %d ready, want records 0 and 1, 3 ready", list, ready)
		}

		c.Settle(kernel.Accept, 0, 0, 0)
		c.Settle(kernel.Release, 0, 1, 1)
		list, ready = take(10)
		if len(list) == 1 { // Acquire returns early if the other records are not reserved yet
			var more []got
			more, ready = take(10)
			list = append(list, more...)
		}

		if len(list) != 4 || list[0].packetID != 1 || !list[0].redelivered || list[1].redelivered || ready != 0 {
			t.Fatalf("Acquire = %+v, %d ready, want redelivered record 1 and 3 new ones, 0 ready", list, ready)
		}
		if stats := g.Stats(id); stats.Consumers != 0 {
			t.Errorf("Stats counts a pull consumer, want 0 consumers")
		}
		c.Leave()
	})
}

func TestStopKeepsUnackedDeliveries(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		s := newSink()

		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(100)
		publish(t, g, g.Targets(parts...), 0, 10)
		s.wait(t, 10)
		c.Stop()
		publish(t, g, g.Targets(parts...), 10, 20)

		if stats := g.Stats(id); stats.Held != 10 || stats.Consumers != 0 || stats.Ready != 10 {
			t.Fatalf("after Stop: %d ready, %d unacked, %d consumers, want 10, 10, 0", stats.Ready, stats.Held, stats.Consumers)
		}

		c.Settle(kernel.Accept, 0, 0, 4)
		c.Leave()
		s.mu.Lock()
		n := len(s.list)
		s.mu.Unlock()
		if stats := g.Stats(id); n != 10 || stats.Held != 0 || stats.Ready != 15 {
			t.Fatalf("after Leave: %d deliveries, %d ready, %d unacked, want 10, 15, 0", n, stats.Ready, stats.Held)
		}
	})
}

func TestAutoSettle(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		s := newSink()

		c := join(t, g, id, kernel.ConsumerOptions{AutoSettle: true}, s)
		c.Credit(1 << 30)
		publish(t, g, g.Targets(parts...), 0, 50)
		s.wait(t, 50)
		c.Leave()
		if stats := g.Stats(id); stats.Ready != 0 || stats.Held != 0 || stats.Settled != 50 {
			t.Fatalf("got %d ready, %d unacked, %d settled, want 0, 0, 50", stats.Ready, stats.Held, stats.Settled)
		}
	})
}

func TestDeliveryLimit(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
		id := group(t, g, ShareGroupSpec{
			Address:   kernel.ShareGroupAddress{Tenant: "/", Group: "limited", Topic: "q1"},
			Topic:     topicN(1),
			FromStart: true,
			Limits:    limited(func(l *kernel.Limits) { l.DeliveryLimit = 2 }),
		})

		publish(t, g, g.Targets(parts...), 0, 1)
		s := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		for i := range 3 {
			c.Credit(1)
			list := s.wait(t, i+1)
			if d := list[i]; d.failed != int32(i) || d.acquired != int32(i)+1 {
				t.Fatalf("delivery %d = %+v, want each earlier delivery counted as failed", i, d)
			}
			c.Settle(kernel.Release, 0, 0, 0)
		}

		c.Leave()
		wait.For(t, "the delivery-limit discard", func() bool {
			return g.cfg.Discards.Count(kernel.DiscardDeliveryLimit) > 0
		})
		if stats := g.Stats(id); stats.Ready != 0 || stats.Held != 0 || g.cfg.Discards.Count(kernel.DiscardDeliveryLimit) != 1 {
			t.Fatalf("got %d ready, %d unacked, %d discarded, want 0, 0, 1",
				stats.Ready, stats.Held, g.cfg.Discards.Count(kernel.DiscardDeliveryLimit))
		}
	})
}

func TestExpiry(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		set := g.Targets(parts...)
		a := newAnswers()
		for n := range uint64(10) {
			r := numbered(n)
			at := time.Now().Add(time.Hour)
			if n%2 == 0 {
				at = time.Now().Add(-time.Minute)
			}
			r.Headers = []kernel.Header{{Key: kernel.HeaderExpiresAt, Value: strconv.AppendInt(nil, at.UnixMilli(), 10)}}
			if err := g.Append(set, r, a, n); err != nil {
				t.Fatal(err)
			}
		}

		a.wait(t, 10)
		s := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(5) // expired records use no credit
		for i, d := range s.wait(t, 5) {
			if d.packetID != uint64(2*i+1) {
				t.Fatalf("delivery %d = %+v, want odd records in order", i, d)
			}
		}

		c.Settle(kernel.Accept, 0, 0, 9)
		c.Leave()
		if stats := g.Stats(id); stats.Ready != 0 || g.cfg.Discards.Count(kernel.DiscardExpired) != 5 {
			t.Fatalf("got %d ready and %d expired, want 0 and 5", stats.Ready, g.cfg.Discards.Count(kernel.DiscardExpired))
		}
	})
}

func TestPurge(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 2, kernel.RetainDay)
		publish(t, g, g.Targets(parts[0]), 0, 30)
		s := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(10)
		s.wait(t, 10)
		publish(t, g, g.Targets(parts[1]), 30, 50)
		n, err := g.Purge(soon(t), id)

		if err != nil || n != 40 {
			t.Fatalf("Purge = %d, %v, want 40", n, err)
		}
		if stats := g.Stats(id); stats.Ready != 0 || stats.Held != 10 {
			t.Fatalf("got %d ready and %d unacked, want 0 and 10", stats.Ready, stats.Held)
		}

		c.Leave() // requeues ten records
		if n, err := g.Purge(soon(t), id); err != nil || n != 10 {
			t.Fatalf("Purge = %d, %v, want 10", n, err)
		}

		_, err = g.Purge(soon(t), 99)
		code(t, err, kernel.CodeNotFound)
		p, err := g.Partition(parts[0])
		if err != nil {
			t.Fatal(err)
		}

		if start, end := p.Bounds(); start != 0 || end != 30 {
			t.Fatalf("bounds after Purge = %d to %d, want 0 to 30", start, end)
		}
	})
}

func TestDropWhileDelivering(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		for i := range byte(5) {
			parts, id := queue(t, g, 1+i, 1, kernel.RetainDay)
			set := g.Targets(parts...)
			s := newSink()
			c := join(t, g, id, kernel.ConsumerOptions{}, s)
			c.Credit(1 << 20)
			a := newAnswers()

			for n := range uint64(2000) {
				if err := g.Append(set, numbered(n), a, n); err != nil {
					t.Fatal(err)
				}
				if n == 1000 {
					var err error
					if i%2 == 0 {
						err = g.DropTopic(soon(t), topicN(1+i), 2)
					} else {
						err = g.DropGroup(soon(t), id, 2)
					}
					if err != nil {
						t.Fatal(err)
					}
				}
			}

			for _, res := range a.wait(t, 2000) { // late publishes are acknowledged
				if res.Err != nil {
					t.Fatal(res.Err)
				}
			}

			code(t, s.waitEnded(t), kernel.CodeDropped)
			c.Settle(kernel.Accept, 0, 0, 100)
			c.Credit(1)
			c.Leave()
			if _, err := g.Join(id, kernel.ConsumerOptions{}, s); kernel.CodeOf(err) != kernel.CodeNotFound {
				t.Fatalf("Join of a dropped group = %v, want CodeNotFound", err)
			}
		}
	})
}

func TestGroupStartsAtEnd(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
		publish(t, g, g.Targets(parts...), 0, 10)
		spec := ShareGroupSpec{Address: kernel.ShareGroupAddress{Tenant: "/", Group: "late", Topic: "q1"}, Topic: topicN(1)}
		id := group(t, g, spec)
		if again := group(t, g, spec); again != id {
			t.Fatalf("repeated CreateGroup returned IDs %d and %d, want the same", id, again)
		}

		publish(t, g, g.Targets(parts...), 10, 20)
		s := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(100)
		if d := s.wait(t, 10)[0]; d.packetID != 10 {
			t.Fatalf("first delivery = %+v, want record 10", d)
		}

		c.Leave()
		spec.Topic = topicN(77)
		_, err := g.CreateGroup(soon(t), spec, 1)
		code(t, err, kernel.CodeNotFound)
	})
}

// TestBatchWithGapAndControlRecord checks that consumers skip offset gaps and control
// records in pre-encoded batches.
func TestBatchWithGapAndControlRecord(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		a := newAnswers()

		must(t, g.AppendBatch(parts[0], compactedBatch(t, 4, 0, 1), a, 1))
		var b record.Builder
		b.SetAttributes(record.AttrControl)
		b.Append(numbered(99))
		must(t, g.AppendBatch(parts[0], b.Bytes(), a, 2))
		must(t, g.Append(g.Targets(parts...), numbered(6), a, 3))
		res := a.wait(t, 3)

		if res[1].Offset != 0 || res[2].Offset != 5 || res[3].Offset != 6 {
			t.Fatalf("publish results = %+v, want offsets 0, 5 and 6", res)
		}

		code(t, g.AppendBatch(parts[0], []byte("nonsense"), a, 4), kernel.CodeCorrupt)
		s := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(3)
		list := s.wait(t, 3)
		if len(list) != 3 || list[1].packetID != 1 || list[2].packetID != 6 || list[2].offset != 6 {
			t.Fatalf("deliveries = %+v, want records 0, 1 and 6", list)
		}

		c.Settle(kernel.Accept, 0, 0, 6)
		c.Leave()
		if stats := g.Stats(id); stats.Ready != 0 || stats.Held != 0 {
			t.Fatalf("got %d ready and %d unacked, want 0 and 0", stats.Ready, stats.Held)
		}
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestReaders(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
		p, err := g.Partition(parts[0])
		must(t, err)
		_, err = g.Partition(99)
		code(t, err, kernel.CodeNotFound)
		ready := make(chan struct{}, 1)
		cancel := p.Watch(0, ready)
		publish(t, g, g.Targets(parts...), 0, 10)
		<-ready
		cancel()

		if start, end := p.Bounds(); start != 0 || end != 10 {
			t.Fatalf("bounds = %d to %d, want 0 to 10", start, end)
		}

		data, err := p.Read(3, 1<<20, nil)
		must(t, err)
		var packetIDs []uint64
		for len(data) > 0 {
			batch, rest, err := record.Split(data)
			must(t, err)
			var it record.Iter
			must(t, it.Reset(batch, nil))
			for it.Next() {
				if it.View().Offset != int64(numberOf(it.View())) {
					t.Fatalf("offset %d has record %d, want them equal", it.View().Offset, numberOf(it.View()))
				}
				packetIDs = append(packetIDs, numberOf(it.View()))
			}
			data = rest
		}

		if n := len(packetIDs); n < 7 || packetIDs[n-1] != 9 {
			t.Fatalf("read records %v, want at least 3 to 9", packetIDs)
		}
		if off, ts, err := p.TimeOffsetFrom(0, 1004); off != 4 || ts != 1004 || err != nil {
			t.Fatalf("TimeOffset(1004) = %d, %d, %v, want 4, 1004", off, ts, err)
		}
		if off, ts, err := p.TimeOffsetFrom(0, 5000); off != 10 || ts != -1 || err != nil {
			t.Fatal("TimeOffset(5000) did not return offset 10 and timestamp -1")
		}

		_, err = p.Read(11, 1, nil)
		code(t, err, kernel.CodeOutOfRange)
		cancel = p.Watch(10, ready)
		defer cancel()
		must(t, g.DropTopic(soon(t), topicN(1), 2))
		<-ready
		_, err = p.Read(3, 1, nil)
		code(t, err, kernel.CodeDropped)
	})
}

func TestListings(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		for i := range byte(3) {
			queue(t, g, i, int(i)+1, kernel.RetainUsed)
		}
		must(t, g.SetRetention(soon(t), topicN(2), kernel.RetainDay, 5))
		must(t, g.SetRetention(soon(t), topicN(2), kernel.RetainWeek, 4)) // stale revision
		topics, groups := g.Topics(), g.ShareGroups()

		if len(topics) != 3 || len(groups) != 3 {
			t.Fatalf("got %d topics and %d groups, want 3 and 3", len(topics), len(groups))
		}
		if tp := topics[2]; tp.ID != topicN(2) || len(tp.Partitions) != 3 || tp.Revision != 5 ||
			tp.Partitions[2].Index != 2 || tp.Partitions[2].Retention != kernel.RetainDay {
			t.Fatalf("topic = %+v, want topic 2 at revision 5 with 3 partitions and RetainDay", tp)
		}

		must(t, g.SetOwner(soon(t), groups[1].ID, false))
		if gr := g.ShareGroups()[1]; gr.Spec.Owner || gr.Spec.Address != kernel.QueueAddress("/", "q1") {
			t.Fatalf("group = %+v, want q1, not an owner", gr)
		}

		code(t, g.SetOwner(soon(t), 99, true), kernel.CodeNotFound)
		must(t, g.DropGroup(soon(t), groups[1].ID, 2))
		must(t, g.DropGroup(soon(t), groups[1].ID, 2))
		must(t, g.DropTopic(soon(t), topicN(0), 2))
		must(t, g.DropTopic(soon(t), topicN(0), 2))
		if topics, groups := g.Topics(), g.ShareGroups(); len(topics) != 2 || len(groups) != 1 {
			t.Fatalf("got %d topics and %d groups, want 2 and 1", len(topics), len(groups))
		}
		code(t, g.SetRetention(soon(t), topicN(0), kernel.RetainDay, 9), kernel.CodeNotFound)
	})
}

func TestManyShareGroupsOnOneTopic(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, _ := queue(t, g, 1, 1, kernel.RetainUsed)
		sinks := make([]*sink, 50)
		consumers := make([]*Consumer, 50)
		for i := range sinks {
			id := group(t, g, ShareGroupSpec{
				Address: kernel.ShareGroupAddress{Tenant: "/", Group: fmt.Sprint(i), Topic: "q1"},
				Topic:   topicN(1),
				Owner:   true,
			})
			sinks[i] = newSink()
			consumers[i] = join(t, g, id, kernel.ConsumerOptions{}, sinks[i])
			consumers[i].Credit(1000)
		}

		publish(t, g, g.Targets(parts...), 0, 100)
		for i, s := range sinks {
			for k, d := range s.wait(t, 100) {
				if d.packetID != uint64(k) {
					t.Fatalf("group %d: delivery %d = %+v, want publish order", i, k, d)
				}
			}
			consumers[i].Settle(kernel.Accept, 0, 0, 99)
			consumers[i].Leave()
		}
	})
}
