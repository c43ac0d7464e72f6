package store

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func TestRestart(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(10)
	s.wait(t, 10)
	c.Settle(kernel.Accept, 0, 0, 3)
	c.Settle(kernel.Accept, 0, 6, 6)
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("a"), Value: []byte("1")}, {Key: []byte("b"), Value: []byte{}}}))
	n.close(g)

	if s.waitEnded(t) == nil {
		t.Fatal("consumer did not end with an error on Close")
	}

	code(t, g.Append(g.Targets(parts...), numbered(1), nil, 0), kernel.CodeUnavailable)
	_, err := g.Join(id, kernel.ConsumerOptions{}, s)
	code(t, err, kernel.CodeUnavailable)
	c.Leave()

	g = n.open()
	defer n.close(g)
	if stats := g.Stats(id); stats.Ready != 95 {
		t.Fatalf("ready after restart = %d, want 95", stats.Ready)
	}

	s = newSink()
	c = join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(1000)
	want := []uint64{4, 5, 7, 8, 9, 10, 11}
	for i, d := range s.wait(t, 95)[:len(want)] {
		if d.packetID != want[i] || !d.redelivered && d.packetID < 10 {
			t.Fatalf("delivery %d = %+v, want unacked records in order, redelivered below 10", i, d)
		}
	}

	if last := s.list[94]; last.packetID != 99 || last.redelivered {
		t.Fatalf("last delivery = %+v, want record 99, not redelivered", last)
	}

	c.Leave()
	for key, want := range map[string][]byte{"a": []byte("1"), "b": {}, "c": nil} {
		if v, err := g.Get([]byte(key)); err != nil || !bytes.Equal(v, want) || (v == nil) != (want == nil) {
			t.Fatalf("Get(%s) = %q, %v, want %q", key, v, err, want)
		}
	}
}

// TestRedeliveredFlagAfterRestart checks that exactly the delivered records are flagged
// after a crash or a clean stop, regardless of how many were reserved.
func TestRedeliveredFlagAfterRestart(t *testing.T) {
	fs := vfstest.NewMem()
	n := newNode(t, fs, "data")
	g := n.open()

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 10)
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(3)
	s.wait(t, 3)
	image := fs.CrashClone(nil)
	n.close(g)
	marks(t, newNode(t, image, "data"), id, 3, 10)

	// A consumer leaves with unused credit.
	g = n.open()
	s = newSink()
	c = join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(1000)
	s.wait(t, 10)
	c.Settle(kernel.Accept, 0, 0, 9)
	s.each = func(d kernel.Delivery) { c.Settle(kernel.Accept, 0, d.Offset, d.Offset) }
	for i := range uint64(100) { // one at a time, until the reservation runs ahead of delivery
		publish(t, g, g.Targets(parts...), 10+i, 11+i)
		s.wait(t, 11+int(i))
	}

	c.Leave()
	publish(t, g, g.Targets(parts...), 110, 120)
	n.close(g)
	marks(t, n, id, 0, 10)
}

// A consumer that waits at a crash has a reservation beyond the log end. It must not cover the
// records of later terms.
func TestReservationOfWaitingConsumerEndsWithItsTerm(t *testing.T) {
	fs := vfstest.NewMem()
	n := newNode(t, fs, "data")
	g := n.open()

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(10)
	publish(t, g, g.Targets(parts...), 0, 2)
	s.wait(t, 2)
	second := fs.CrashClone(nil)
	n.close(g)

	n = newNode(t, second, "data")
	g = n.open()
	publish(t, g, g.Targets(parts...), 2, 6)
	third := second.CrashClone(nil)
	n.close(g)
	marks(t, newNode(t, third, "data"), id, 2, 6)
}

// marks reopens the group, consumes all records and checks that only the first
// redelivered of them have the flag.
func marks(t *testing.T, n *node, id ShareGroupID, redelivered, all int) {
	t.Helper()
	g := n.open()
	defer n.close(g)
	s := newSink()

	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	defer c.Leave()
	c.Credit(1000)
	for i, d := range s.wait(t, all) {
		if d.redelivered != (i < redelivered) {
			t.Errorf("delivery %d of %d = %+v, want only the first %d redelivered", i, all, d, redelivered)
		}
	}
}

// TestFlushUnderLoad writes checkpoints while publishing and consuming, then restarts
// from the last one.
func TestFlushUnderLoad(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes = 64 << 10
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	s.each = func(d kernel.Delivery) {
		if d.Offset%10 != 0 { // every tenth record stays unacked
			c.Settle(kernel.Accept, 0, d.Offset, d.Offset)
		}
	}

	c.Credit(1 << 20)
	records := 0
	for ctx := soon(t); g.Metrics().Checkpoints.Load() < 3; records += 1000 {
		if ctx.Err() != nil {
			t.Fatalf("timed out with %d checkpoints, want 3", g.Metrics().Checkpoints.Load())
		}
		publish(t, g, g.Targets(parts...), uint64(records), uint64(records+1000))
	}

	for i, d := range s.wait(t, records) {
		if d.packetID != uint64(i) {
			t.Fatalf("delivery %d = %+v, want publish order", i, d)
		}
	}
	n.close(g)

	g = n.open()
	defer n.close(g)
	if stats := g.Stats(id); stats.Ready != int64(records/10) {
		t.Fatalf("ready after restart = %d, want a tenth of the records", stats.Ready)
	}

	s = newSink()
	c = join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(1 << 20)
	for i, d := range s.wait(t, records/10) {
		if d.packetID != uint64(10*i) || !d.redelivered {
			t.Fatalf("delivery %d = %+v, want every tenth record, redelivered", i, d)
		}
	}

	c.Leave()
	p, err := g.Partition(parts[0])
	must(t, err)
	if start, end := p.Bounds(); start != 0 || end != int64(records) {
		t.Fatalf("bounds = %d to %d, want all published records", start, end)
	}
}

// TestRetentionUsed checks that records are deleted only once all owner groups have
// settled them.
func TestRetentionUsed(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
		other := group(t, g, ShareGroupSpec{
			Address:   kernel.ShareGroupAddress{Tenant: "/", Group: "o", Topic: "q1"},
			Topic:     topicN(1),
			Owner:     true,
			FromStart: true,
		})

		publish(t, g, g.Targets(parts...), 0, 2000)
		take := func(id ShareGroupID) {
			s := newSink()
			c := join(t, g, id, kernel.ConsumerOptions{}, s)
			c.Credit(2000)
			s.wait(t, 2000)
			c.Settle(kernel.Accept, 0, 0, 1989)
			c.Leave()
		}

		p, err := g.Partition(parts[0])
		must(t, err)
		moved := make(chan struct{}, 1)
		defer p.Watch(2000, moved)()
		take(id)
		g.tick()

		if start, _ := p.Bounds(); start != 0 {
			t.Fatalf("start offset before the second group acked = %d, want 0", start)
		}

		take(other)
		select {
		case <-moved:
		case <-soon(t).Done():
			t.Fatal("timed out waiting for a trim")
		}

		if start, end := p.Bounds(); start != 1990 || end != 2000 {
			t.Fatalf("bounds = %d to %d, want 1990 to 2000", start, end)
		}
	})
}

// TestRetentionAge checks that settled records are kept for the retention age and
// unsettled ones indefinitely.
func TestRetentionAge(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	var ms atomic.Int64
	ms.Store(1_700_000_000_000)
	n.now = func() time.Time { return time.UnixMilli(ms.Load()) }
	g := n.open()
	defer n.close(g)
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	free, err := g.CreatePartitions(soon(t), topicN(2), []PartitionSpec{{Retention: kernel.Retention{Age: time.Hour}}}, 1)
	must(t, err)

	for i := range uint64(10) {
		publish(t, g, g.Targets(parts[0], free[0]), i*10, i*10+10)
		ms.Add(6 * time.Hour.Milliseconds())
	}

	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(100)
	s.wait(t, 100)
	wait := func(part PartitionID, want int64) {
		t.Helper()
		p, err := g.Partition(part)
		must(t, err)
		moved := make(chan struct{}, 1)
		for {
			cancel := p.Watch(100, moved)
			g.tick()
			if start, _ := p.Bounds(); start == want {
				cancel()
				return
			}

			select {
			case <-moved:
			case <-soon(t).Done():
				start, _ := p.Bounds()
				t.Fatalf("start offset = %d, want %d", start, want)
			}
			cancel()
		}
	}

	wait(free[0], 100) // no group, all older than an hour
	p, err := g.Partition(parts[0])
	must(t, err)
	if start, _ := p.Bounds(); start != 0 {
		t.Fatalf("start offset with unsettled records = %d, want 0", start)
	}

	ms.Add(3 * time.Hour.Milliseconds())
	c.Settle(kernel.Accept, 0, 0, 99)
	c.Leave()
	wait(parts[0], 70) // the seventh round is 24 hours and one step old
}

func TestTooLarge(t *testing.T) {
	g := volatileGroup(t, Limits{RecordBytes: 1000})
	parts, _ := queue(t, g, 1, 1, kernel.RetainUsed)
	set := g.Targets(parts...)
	code(t, g.Append(set, &kernel.Record{Value: make([]byte, 1001)}, nil, 0), kernel.CodeTooLarge)
	code(t, g.AppendBatch(parts[0], make([]byte, 1001), nil, 0), kernel.CodeTooLarge)
	publish(t, g, set, 0, 1)
}

func TestProducer(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes = 200 // a checkpoint every few entries
	g := n.open()
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	send := func(epoch int16, seq int32, count int) kernel.Result {
		t.Helper()
		var b record.Builder
		b.SetProducer(42, epoch, seq)
		for range count {
			b.Append(numbered(uint64(seq)))
		}
		a := newAnswers()
		must(t, g.AppendBatch(parts[0], b.Bytes(), a, 1))
		return a.wait(t, 1)[1]
	}

	ok := func(epoch int16, seq int32, count int, want int64) {
		t.Helper()
		if res := send(epoch, seq, count); res.Err != nil || res.Offset != want {
			t.Fatalf("epoch %d, sequence %d: %+v, want offset %d", epoch, seq, res, want)
		}
	}

	ok(0, 0, 2, 0)
	ok(0, 2, 3, 2)
	ok(0, 0, 2, 0) // duplicate
	ok(0, 2, 3, 2)
	code(t, send(0, 6, 1).Err, kernel.CodeSequenceGap)
	ok(1, 0, 1, 5)
	code(t, send(0, 5, 1).Err, kernel.CodeFenced)
	code(t, send(2, 7, 1).Err, kernel.CodeSequenceGap)
	n.close(g)
	g = n.open()
	defer n.close(g)
	ok(1, 0, 1, 5)
	ok(1, 1, 1, 6)
}

// Additional targets store a batch exactly when its primary partition does.
func TestProducerWithFurtherTarget(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)

	parts, _ := queue(t, g, 1, 3, kernel.RetainDay)
	send := func(to PartitionID, seq int32) kernel.Result {
		var b record.Builder
		b.SetProducer(42, 0, seq)
		b.Append(numbered(uint64(seq)))
		a := newAnswers()
		must(t, g.AppendBatch(to, b.Bytes(), a, 1, parts[0]))
		return a.wait(t, 1)[1]
	}

	for _, to := range parts[1:] {
		for _, seq := range []int32{0, 1, 1} {
			if res := send(to, seq); res.Err != nil || res.Offset != int64(seq) {
				t.Errorf("partition %d, sequence %d: %+v, want offset %d", to, seq, res, seq)
			}
		}
		code(t, send(to, 5).Err, kernel.CodeSequenceGap)
	}

	further, err := g.Partition(parts[0])
	must(t, err)
	if _, end := further.Bounds(); end != 4 {
		t.Errorf("the further target has %d records, want 4", end)
	}
}

// TestCloseWhilePublishing checks that every accepted publish completes exactly once.
func TestCloseWhilePublishing(t *testing.T) {
	for round := range 6 {
		var g *Replica
		n := newNode(t, vfstest.NewMem(), "data")

		n.limits.InFlightBytes = 64 << 10
		if round%2 == 0 {
			g = n.open()
		} else {
			g = volatileGroup(t, n.limits)
		}

		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		c := join(t, g, id, kernel.ConsumerOptions{}, newSink())
		c.Credit(1 << 30)
		a := newAnswers()
		var accepted atomic.Int64
		var wg sync.WaitGroup
		begun := make(chan struct{}, 4)
		for p := range uint64(4) {
			wg.Go(func() {
				set := g.Targets(parts...)
				for k := uint64(0); ; k++ {
					if k == 100 {
						begun <- struct{}{}
					}
					if g.Wait(nil) != nil || g.Append(set, numbered(k), a, p<<32|k) != nil {
						return
					}
					accepted.Add(1)
				}
			})
		}

		for range 4 {
			<-begun
		}
		if round%2 == 0 {
			n.close(g)
		} else {
			g.Close()
		}

		wg.Wait()
		res := a.wait(t, int(accepted.Load()))
		if len(res) != int(accepted.Load()) {
			t.Fatalf("%d publishes were accepted but %d completed", accepted.Load(), len(res))
		}

		g.Close()
		c.Leave()
		code(t, c.Acquire(1, nil), kernel.CodeUnavailable)
		code(t, g.Ready(), kernel.CodeUnavailable)
	}
}
