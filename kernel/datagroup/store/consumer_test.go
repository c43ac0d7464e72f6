package store

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// pooled is a consumer with a shared prefetch limit. The test acks its deliveries.
type pooled struct {
	*sink
	m    *Consumer
	pool *kernel.SharedPrefetch
}

func joinPool(t *testing.T, g *Replica, n byte, records uint64, pool *kernel.SharedPrefetch, credit int) (*pooled, *TargetSet) {
	t.Helper()
	parts, id := queue(t, g, n, 1, kernel.RetainDay)
	set := g.Targets(parts[0])
	if records > 0 {
		publish(t, g, set, 0, records)
	}
	p := &pooled{sink: newSink(), pool: pool}
	p.m = join(t, g, id, kernel.ConsumerOptions{SharedPrefetch: pool}, p.sink)
	p.m.Credit(credit)
	return p, set
}

// settle acks the record at offset and frees its prefetch slot.
func (p *pooled) settle(offset int64) {
	p.m.Settle(kernel.Accept, 0, offset, offset)
	p.pool.Put(1)
}

func (p *pooled) exactly(t *testing.T, n int) {
	t.Helper()
	p.wait(t, n)
	settleDown(p.m)
	if got := len(p.wait(t, 0)); got != n {
		t.Errorf("consumer got %d records, want %d", got, n)
	}
}

// together waits until the consumers have received n records in total.
func together(t *testing.T, n int, consumers ...*pooled) {
	t.Helper()
	for _, p := range consumers {
		settleDown(p.m)
	}
	ctx, got := soon(t), 0
	for {
		got = 0
		for _, p := range consumers {
			got += len(p.wait(t, 0))
		}
		if got >= n {
			break
		}
		select {
		case <-consumers[0].changed:
		case <-consumers[1].changed:
		case <-ctx.Done():
			t.Fatalf("timed out with %d records delivered, want %d", got, n)
		}
	}

	if got != n {
		t.Errorf("consumers got %d records in total, want %d", got, n)
	}
}

// TestSharedPrefetchIsExact checks that consumers fill the shared limit without
// exceeding it and that an idle consumer reserves none of it.
func TestSharedPrefetchIsExact(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		pool := kernel.NewSharedPrefetch(3)
		idle, set := joinPool(t, g, 1, 0, pool, 100)
		busy, _ := joinPool(t, g, 2, 20, pool, 5)
		busy.exactly(t, 3)
		busy.settle(0)
		busy.exactly(t, 4)
		publish(t, g, set, 0, 1)
		idle.exactly(t, 0)
		busy.settle(1)
		together(t, 5, busy, idle)
		busy.settle(2)
		idle.exactly(t, 1)
		idle.settle(0)
		busy.exactly(t, 5) // its credit is used up
		pool.SetLimit(1)
		busy.m.Credit(5)
		busy.exactly(t, 5)
		pool.SetLimit(4)
		busy.exactly(t, 7)
		busy.m.Credit(-5)
		settleDown(busy.m)
		pool.SetLimit(0)
		busy.exactly(t, 7)
		busy.m.Leave()
	})
}

// TestSharedPrefetchIsFair checks that two full queues alternate under a limit of 1. The
// queues are in memory because a durable one can lose its turn while waiting for the
// log.
func TestSharedPrefetchIsFair(t *testing.T) {
	g := volatileGroup(t, Limits{})
	pool := kernel.NewSharedPrefetch(1)

	pool.Add(1)
	a, _ := joinPool(t, g, 1, 10, pool, 10)
	settleDown(a.m)
	b, _ := joinPool(t, g, 2, 10, pool, 10)
	settleDown(b.m)
	pool.Put(1)
	for i := range 10 {
		for _, p := range []*pooled{a, b} {
			p.exactly(t, i+1)
			p.settle(int64(i))
		}
	}
}

// TestSharedPrefetchSetLater applies the limit to a consumer that already has unacked
// deliveries.
func TestSharedPrefetchSetLater(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		a, _ := joinPool(t, g, 1, 10, nil, 4)
		a.exactly(t, 4)
		pool := kernel.NewSharedPrefetch(5)
		a.pool = pool
		a.m.SetSharedPrefetch(pool, func() int { return 4 })
		a.m.Credit(6)
		a.exactly(t, 5)
		a.settle(0)
		a.exactly(t, 6)
	})
}

// TestSharedPrefetchSkipsEndedConsumers checks that a waiting consumer that leaves,
// stops or loses its group does not block the others.
func TestSharedPrefetchSkipsEndedConsumers(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		pool := kernel.NewSharedPrefetch(1)
		pool.Add(1)
		var gone []*pooled
		for n := byte(1); n <= 3; n++ {
			p, _ := joinPool(t, g, n, 1, pool, 1)
			settleDown(p.m)
			gone = append(gone, p)
		}

		last, _ := joinPool(t, g, 4, 2, pool, 2)
		settleDown(last.m)
		gone[0].m.Leave()
		gone[1].m.Stop()
		if err := g.DropTopic(soon(t), topicN(3), 9); err != nil {
			t.Fatal(err)
		}
		_ = gone[2].waitEnded(t)
		pool.Put(1)
		last.exactly(t, 1)
	})
}

// TestSharedPrefetchUnderLoad checks that the limit holds and all records arrive when
// several groups deliver concurrently.
func TestSharedPrefetchUnderLoad(t *testing.T) {
	const queues, each, limit = 4, 500, 7
	both(t, func(t *testing.T, g *Replica) {
		pool := kernel.NewSharedPrefetch(limit)
		var out, most atomic.Int64
		var wg sync.WaitGroup
		todo := make(chan func(), queues*each)
		for n := byte(1); n <= queues; n++ {
			parts, id := queue(t, g, n, 1, kernel.RetainDay)
			s := newSink()

			c := join(t, g, id, kernel.ConsumerOptions{SharedPrefetch: pool}, s)
			s.each = func(d kernel.Delivery) {
				if held := out.Add(1); held > most.Load() {
					most.Store(held)
				}
				if d.Redelivered {
					t.Error("got a redelivery, want none")
				}

				offset := d.Offset
				todo <- func() {
					c.Settle(kernel.Accept, 0, offset, offset)
					out.Add(-1)
					pool.Put(1)
				}
			}

			c.Credit(each)
			wg.Go(func() {
				publish(t, g, g.Targets(parts[0]), 0, each)
				s.wait(t, each)
			})
		}

		done := make(chan struct{})
		go func() {
			for settle := range todo {
				settle()
			}
			close(done)
		}()

		wg.Wait()
		close(todo)
		<-done
		if most.Load() > limit {
			t.Errorf("peak unacked deliveries = %d, want at most %d", most.Load(), limit)
		}
	})
}
