package datagroup

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// eachSeed runs TEST_HISTORIES histories from TEST_SEED on. A seed decides the faults and
// their order; the scheduler adds the timing.
func eachSeed(t *testing.T, run func(*testing.T, *rand.Rand)) { seeds.Each(t, 6, run) }

// modelLog stands in for Raft in front of a real store. Appends stay in flight until the test commits them.
type modelLog struct {
	queue *testQueue

	mu       sync.Mutex
	term     *logTerm
	inFlight []modelAppend
}

type modelAppend struct {
	id    uint64
	done  kernel.Completion
	token uint64
}

// logTerm is a leader of a modelLog that has peers.
type logTerm struct {
	queueTerm
	log *modelLog
	// failed makes the outcomes of stored appends unknown.
	failed atomic.Bool
}

// errModelRefusal is the outcome of the appends for which refusedByModel is true.
var errModelRefusal = kernel.NewError(kernel.CodeLimit, "refused")

func refusedByModel(id uint64) bool { return id%37 == 5 }

func (l *modelLog) newTerm(ctx context.Context) Leader {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.term = &logTerm{queueTerm: queueTerm{testQueue: l.queue, ctx: ctx}, log: l}
	return l.term
}

func (*logTerm) Alone() bool { return false }

func (m *logTerm) NewSender(client, first uint64, done kernel.Completion) Sender {
	return m.queueTerm.NewSender(client, first, &modelOutcomes{done, m})
}

func (m *logTerm) Append(a *Append, done kernel.Completion, token uint64) error {
	l, id := m.log, binary.BigEndian.Uint64(a.Record.Value)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.term != m:
		return rpc.ErrNotLeader
	case refusedByModel(id):
		return errModelRefusal
	}

	l.inFlight = append(l.inFlight, modelAppend{id, done, token})
	return nil
}

type modelOutcomes struct {
	kernel.Completion
	term *logTerm
}

func (o *modelOutcomes) Completed(token uint64, res kernel.Result) {
	if o.term.failed.Load() && !notApplied(res.Err) {
		res = kernel.Result{Offset: -1, Err: errModelUnknown}
	}
	o.Completion.Completed(token, res)
}

var errModelUnknown = kernel.NewError(kernel.CodeUnknown, "lost the leadership")

// resolve passes the appends in flight to the store, except those for which fate returns an error at
// their fraction of the list. If the leader fails, it does not learn which ones are stored.
func (l *modelLog) resolve(leaderFails bool, fate func(at float64) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if leaderFails {
		l.term.failed.Store(true)
		l.term = nil
	}

	for i, a := range l.inFlight {
		err := fate(float64(i) / float64(len(l.inFlight)))
		if err == nil {
			err = l.queue.store.Append(l.queue.set, &kernel.Record{
				Value: binary.BigEndian.AppendUint64(nil, a.id),
			}, a.done, a.token)
		}
		if err != nil {
			a.done.Completed(a.token, kernel.Result{Offset: -1, Err: err})
			a.done.Flush()
		}
	}
	l.inFlight = nil
}

// stored returns the IDs in the store, in order.
func (l *modelLog) stored(t *testing.T) (ids []uint64) {
	part, err := l.queue.store.PartitionOf(testTargets.Partitions[0].Topic, 0)
	for _, end := part.Bounds(); err == nil && int64(len(ids)) < end; {
		var run []byte
		run, err = part.Read(int64(len(ids)), 1<<20, nil)
		for err == nil && len(run) > 0 {
			var batch kernel.Batch
			if batch, run, err = kernel.SplitBatch(run); err == nil {
				err = batch.EachRecord(func(v *kernel.View) bool {
					ids = append(ids, binary.BigEndian.Uint64(v.Value))
					return true
				})
			}
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return ids
}

func (l *modelLog) commit() { l.resolve(false, func(float64) error { return nil }) }

// commitUntil commits appends until cond holds.
func (l *modelLog) commitUntil(t *testing.T, what string, cond func() bool) {
	t.Helper()
	wait.For(t, what, func() bool {
		l.commit()
		return cond()
	})
}

// TestAppendHistories checks that no append fails while streams break and leaders fail, that each is
// stored once unless the leader refuses it, and that each publisher's appends keep their order.
func TestAppendHistories(t *testing.T) {
	eachSeed(t, func(t *testing.T, rng *rand.Rand) { appendHistory(t, rng, false) })
}

// TestPlannedTransferHistories is TestAppendHistories with only planned leader changes.
func TestPlannedTransferHistories(t *testing.T) {
	eachSeed(t, func(t *testing.T, rng *rand.Rand) { appendHistory(t, rng, true) })
}

func appendHistory(t *testing.T, rng *rand.Rand, planned bool) {
	var (
		c          = newCluster(t)
		log        = modelLog{queue: c.newQueue(group1, 0)}
		leader     int
		out        outcomes
		sent       atomic.Int64
		publishers sync.WaitGroup
	)

	c.lead(group1, leader, log.newTerm)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for node, n := range c.nodes {
		publishers.Go(func() {
			for id := uint64(node) << 32; ctx.Err() == nil && id&(1<<32-1) < 1<<20; runtime.Gosched() {
				if int(sent.Load())-out.count() > 300+100*node {
					continue
				}
				a := &Append{Targets: testTargets, Record: &kernel.Record{Value: binary.BigEndian.AppendUint64(nil, id)}}
				if err := n.Group(group1).Append(a, &out, id); err != nil {
					t.Errorf("Append: %v", err)
					return
				}

				sent.Add(1)
				id++
			}
		})
	}

	for range 25 {
		before := out.count()
		log.commitUntil(t, "appends are confirmed", func() bool { return out.count() > before+500 })
		wait.Above(t, "appends are in flight", 100, func() int { return int(sent.Load()) - out.count() })

		switch fault, a, b := rng.IntN(4), rng.Float64(), rng.Float64(); {
		case planned || fault == 0:
			var resume atomic.Value
			go func() { resume.Store(c.nodes[leader].Pause(ctx, group1)) }()
			log.commitUntil(t, "the group is paused", func() bool { return resume.Load() != nil })
			log.commit()
			if a < 0.8 { // otherwise the transfer fails
				log.resolve(true, func(float64) error { return errModelUnknown })
				leader = rng.IntN(3)
				c.lead(group1, leader, log.newTerm)
			}
			resume.Load().(func())()
		case fault == 1:
			c.nodes[rng.IntN(3)].breakStreams()
		case fault == 2: // some entries are not applied, but the leader would apply later ones
			log.resolve(false, func(at float64) error {
				if at < a {
					return rpc.ErrNotLeader
				}
				return nil
			})
		default:
			log.resolve(true, func(at float64) error {
				switch {
				case at < a*b:
					return nil
				case at < a:
					return errModelUnknown
				}
				return rpc.ErrNotLeader
			})
			leader = rng.IntN(3)
			c.lead(group1, leader, log.newTerm)
		}
	}

	stop()
	publishers.Wait()
	log.commitUntil(t, "every append has an outcome", func() bool { return out.count() == int(sent.Load()) })

	stored, next := map[uint64]bool{}, map[uint64]uint64{}
	for _, id := range log.stored(t) {
		switch {
		case stored[id]:
			t.Fatalf("violation: append %x is stored twice", id)
		case id < next[id>>32]:
			t.Fatalf("violation: append %x is stored after %x", id, next[id>>32]-1)
		}
		stored[id], next[id>>32] = true, id+1
	}

	for id, res := range out.await(t, int(sent.Load())) {
		switch {
		case res.Err == nil && !stored[id]:
			t.Fatalf("violation: append %x is confirmed but not stored", id)
		case res.Err != nil && stored[id]:
			t.Fatalf("violation: append %x is stored although it failed with %v", id, res.Err)
		case res.Err != nil && !refusedByModel(id):
			t.Fatalf("violation: append %x failed: %v", id, res.Err)
		}
	}
}

// historyConsumer acks at random and checks its limits.
type historyConsumer struct {
	*testConsumer
	pool      *kernel.SharedPrefetch // nil = none
	pooled    *atomic.Int64          // unacked deliveries under pool
	credit    int
	withdrawn int // withdrawn credit that deliveries in progress may still use
	unacked   []int64
}

// TestConsumerHistories checks that credit and shared prefetch are never exceeded or leaked, and
// that a record is settled only after a consumer has accepted it.
func TestConsumerHistories(t *testing.T) { eachSeed(t, consumerHistory) }

func consumerHistory(t *testing.T, rng *rand.Rand) {
	const records, prefetch = 1500, 5
	c := newCluster(t)

	queues := []*testQueue{c.newQueue(group1, 0), c.newQueue(kernel.Location{Group: 2}, 1)}
	var (
		consumers []*historyConsumer
		pools     []*kernel.SharedPrefetch
		accepted  = map[*historyConsumer]map[int64]bool{}
	)

	for _, q := range queues {
		q.fill(records, 1)
	}
	for node := range c.nodes {
		pool, pooled := kernel.NewSharedPrefetch(prefetch), new(atomic.Int64)
		pools = append(pools, pool)
		for i := range 4 {
			h := &historyConsumer{}
			if i >= 2 {
				h.pool, h.pooled = pool, pooled
			}
			h.testConsumer = queues[i%2].join(node, kernel.ConsumerOptions{SharedPrefetch: h.pool})
			h.onDeliver = func(batch []kernel.Delivery) {
				h.credit -= len(batch)
				if h.credit+h.withdrawn < 0 {
					t.Errorf("violation: %d deliveries exceed the credit", -h.credit-h.withdrawn)
				}
				if h.pool != nil && pooled.Add(int64(len(batch))) > prefetch {
					t.Errorf("violation: deliveries exceed the shared prefetch of %d", prefetch)
				}

				for _, d := range batch {
					h.unacked = append(h.unacked, d.Offset)
				}
			}

			consumers = append(consumers, h)
			if len(consumers) <= 2 {
				accepted[h] = map[int64]bool{}
			} else {
				accepted[h] = accepted[consumers[i%2]]
			}
		}
	}

	step := func(h *historyConsumer, calm bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		n := len(h.unacked)
		if !calm {
			n = rng.IntN(n + 1)
		}
		for _, offset := range h.unacked[:n] {
			if calm || rng.IntN(10) > 0 {
				accepted[h][offset] = true
				h.Settle(kernel.Accept, 0, offset, offset)
			} else {
				h.Settle(kernel.Release, 0, offset, offset)
			}
		}

		h.unacked = h.unacked[n:]
		if h.pool != nil {
			h.pooled.Add(int64(-n))
			h.pool.Put(n)
		}

		grant := max(8-h.credit, 0)
		if !calm && rng.IntN(20) == 0 {
			grant = -max(h.credit, 0)
			h.withdrawn = max(h.withdrawn, -grant)
		}

		h.credit += grant
		h.Credit(grant)
	}

	for range 40 {
		for range rng.IntN(200) {
			step(consumers[rng.IntN(len(consumers))], false)
			runtime.Gosched()
		}
		switch q := queues[rng.IntN(2)]; rng.IntN(4) {
		case 0:
			c.nodes[rng.IntN(3)].breakStreams()
		case 1:
			c.depose(q.loc)
		default:
			q.moveTo(rng.IntN(3))
		}
	}

	for i, q := range queues {
		q.moveTo(rng.IntN(3))
		wait.Equal(t, "the queue is empty", 0, func() int64 {
			for _, h := range consumers {
				step(h, true)
			}
			ready, held, _ := q.store.Count(q.id)
			return ready + held
		})
		if got := len(accepted[consumers[i]]); got != records {
			t.Errorf("violation: the queue is empty after %d of its %d records were accepted", got, records)
		}
	}

	for _, h := range consumers {
		h.Leave()
		step(h, true)
		if h.ended != nil {
			t.Errorf("violation: a consumer ended with %v", h.ended)
		}
	}

	for _, pool := range pools {
		if free := pool.Take(&remoteConsumer{}, 2*prefetch); free != prefetch {
			t.Errorf("violation: %d units of the shared prefetch are free at the end, want %d", free, prefetch)
		}
	}
}

func TestMutants(t *testing.T) {
	slow.Skip(t)
	histories := []string{"TEST_HISTORIES=100"}
	mutants.Check(t, mutants.Run{Test: "TestAppendHistories", Env: histories, Finding: "violation: .*"},
		"confirm-on-broken-link", "resend-unknown", "resend-out-of-order", "sender-confirms-refusals")
	mutants.Check(t, mutants.Run{
		Test:    "(TestConsumerHistories|TestReclaimHistories)",
		Env:     []string{"TEST_HISTORIES=3"},
		Finding: "violation: .*",
	},
		"credit-twice", "lost-acks", "acks-not-resent", "acks-confirmed-early",
		"rejoins-not-awaited", "stopped-consumer-claims-nothing")
}
