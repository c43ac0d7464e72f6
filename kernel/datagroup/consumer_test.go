package datagroup

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// eachMove runs a test for a consumer on node 0 whose leader moves in each possible way.
func eachMove(t *testing.T, run func(t *testing.T, q *testQueue, next int)) {
	for _, move := range [][2]int{{0, 0}, {0, 1}, {1, 0}, {1, 2}} {
		t.Run(fmt.Sprintf("%d to %d", move[0], move[1]), func(t *testing.T) {
			run(t, newCluster(t).newQueue(group1, move[0]), move[1])
		})
	}
}

// fail ends the term and waits until its consumers have left the store, as after a real failover.
func (q *testQueue) fail(of *testConsumer) {
	q.t.Helper()
	q.depose(q.loc)
	of.awaitDetached()
	wait.Equal(q.t, "the term's consumers have left", 0, func() int {
		_, _, consumers := q.store.Count(q.id)
		return consumers
	})
}

func TestRejoinWithRemainingCredit(t *testing.T) {
	eachMove(t, func(t *testing.T, q *testQueue, next int) {
		q.fill(2, 1)
		c := q.join(0, kernel.ConsumerOptions{})
		c.Credit(3)
		c.expect(0, 1)

		q.fail(c)
		c.Settle(kernel.Accept, 0, 0, 0)
		c.Credit(1)
		q.fill(3, 1)
		q.moveTo(next)
		c.expect(0, 1, 2, 3)
		q.awaitCounts(1, 3)
		if got := q.joined()[1]; got.Rejoin != LaterJoin || len(got.Held) != 2 || c.ended != nil {
			t.Errorf("Rejoin = %v, Held = %v, ended = %v; want LaterJoin, two records and nil", got.Rejoin, got.Held, c.ended)
		}
	})
}

func TestAcksOfLostRecords(t *testing.T) {
	eachMove(t, func(t *testing.T, q *testQueue, next int) {
		q.fill(3, 1)
		c := q.join(0, kernel.ConsumerOptions{})
		c.Credit(2)
		c.expect(0, 1)

		q.fail(c)
		thief, err := q.store.Join(q.id, kernel.ConsumerOptions{Pull: true}, nil)
		if err != nil || slices.Contains(thief.Reacquire([]kernel.RecordID{{Offset: 0}, {Offset: 1}}), false) {
			t.Fatalf("failed to take the records: %v", err)
		}

		q.moveTo(next)
		c.Credit(1)
		c.expect(0, 1, 2)

		c.Settle(kernel.Accept, 0, 0, 0)
		if err := c.Commit(t.Context(), []kernel.Ack{{First: 1, Last: 1}}); !kernel.UnavailableOrUnknown(err) {
			t.Errorf("Commit of a lost record = %v, want CodeUnavailable", err)
		}
		if err := c.Commit(t.Context(), []kernel.Ack{{First: 2, Last: 2}}); err != nil {
			t.Errorf("Commit of the new leader's delivery = %v, want success", err)
		}
		q.awaitCounts(0, 2)
	})
}

func TestHolderKeepsItsRecords(t *testing.T) {
	eachMove(t, func(t *testing.T, q *testQueue, next int) {
		q.fill(4, 1)
		h := q.joinHolder(0)
		h.Credit(4)
		h.expect(0, 1, 2, 3)
		q.fail(h.testConsumer)

		thief, err := q.store.Join(q.id, kernel.ConsumerOptions{Pull: true}, nil)
		if err != nil || !thief.Reacquire([]kernel.RecordID{{Offset: 0}})[0] {
			t.Fatalf("failed to take record 0: %v", err)
		}

		h.BindQoS2(kernel.QoS2ID{PacketID: 1, Count: 1}, 0, 0)
		h.Settle(kernel.Accept, 0, 1, 1)
		h.BindQoS2(kernel.QoS2ID{PacketID: 2, Count: 2}, 0, 2)
		h.Credit(9)
		q.moveTo(next)
		if err := h.awaitOutcome(h.bound, 2); err != nil {
			t.Errorf("Bound = %v, want success", err)
		}
		h.locked(func() {
			if _, bound := h.bound[1]; bound || !slices.Equal(h.lost, []kernel.RecordID{{Offset: 0}}) {
				t.Errorf("lost = %v and its bind has an outcome = %v; want record 0 and false", h.lost, bound)
			}
		})

		if ready, held, _ := q.store.Count(q.id); ready != 0 || held != 3 {
			t.Errorf("acks without a leader: %d records are ready and %d held, want 0 and 3", ready, held)
		}
		h.expect(0, 1, 2, 3)
	})
}

func TestPendingQoS2CallIsRepeatedAtTheNextLeader(t *testing.T) {
	for _, committed := range []bool{false, true} {
		q := newCluster(t).newQueue(group1, 1)
		q.fill(1, 1)
		h := q.joinHolder(0)
		h.Credit(1)
		h.expect(0)

		id := kernel.QoS2ID{PacketID: 1, Count: 1}
		if committed {
			h.BindQoS2(id, 0, 0)
			if err := h.awaitOutcome(h.bound, 1); err != nil {
				t.Fatal(err)
			}
			h.locked(func() { clear(h.bound) })
		}

		q.nodes[0].group(group1).remote.dropRequests()
		h.BindQoS2(id, 0, 0)
		q.fail(h.testConsumer)
		q.moveTo(2)
		if err := h.awaitOutcome(h.bound, 1); err != nil {
			t.Errorf("committed = %v: Bound = %v, want success", committed, err)
		}
		h.locked(func() {
			if len(h.lost) > 0 {
				t.Errorf("committed = %v: lost = %v, want none", committed, h.lost)
			}
		})
	}
}

func TestCommitContinuesAtTheNextLeader(t *testing.T) {
	q := newCluster(t).newQueue(group1, 1)
	q.fill(1, 1)
	c := q.join(0, kernel.ConsumerOptions{})
	c.Credit(1)
	c.expect(0)

	q.nodes[0].group(group1).remote.dropRequests()
	result := make(chan error, 1)
	go func() { result <- c.Commit(t.Context(), []kernel.Ack{{}}) }()
	wait.Above(t, "the commit has begun", 0, func() int {
		cons := c.Consumer.(*consumer)
		cons.mu.Lock()
		defer cons.mu.Unlock()
		return len(cons.ledger.unconfirmed)
	})

	q.fail(c)
	q.moveTo(2)
	if err := <-result; err != nil {
		t.Errorf("Commit = %v, want success", err)
	}
	q.awaitCounts(0, 0)
}

// dropRequests loses everything that is sent from now on.
func (s *consumerStream) dropRequests() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
}

func TestQoS2CallsWaitDuringATransfer(t *testing.T) {
	for node := range 2 {
		for _, succeeds := range []bool{true, false} {
			q := newCluster(t).newQueue(group1, 0)
			q.fill(1, 1)
			h := q.joinHolder(node)
			h.Credit(1)
			h.expect(0)

			resume := q.nodes[0].Pause(t.Context(), group1)
			h.BindQoS2(kernel.QoS2ID{PacketID: 1, Count: 1}, 0, 0)
			if succeeds {
				q.fail(h.testConsumer)
				q.moveTo(2)
			}

			resume()
			if err := h.awaitOutcome(h.bound, 1); err != nil {
				t.Errorf("node %d, transfer succeeds = %v: Bound = %v, want success", node, succeeds, err)
			}
		}
	}
}

func TestCommitWaitsForALeader(t *testing.T) {
	eachMove(t, func(t *testing.T, q *testQueue, next int) {
		q.fill(1, 1)
		c := q.join(0, kernel.ConsumerOptions{})
		c.Credit(1)
		c.expect(0)

		q.fail(c)
		go q.moveTo(next)
		if err := c.Commit(t.Context(), []kernel.Ack{{}}); err != nil {
			t.Errorf("Commit = %v, want success", err)
		}
		q.awaitCounts(0, 0)
	})
}

func TestConsumerKeepsItsRecordsOverABrokenStream(t *testing.T) {
	for name, loc := range map[string]kernel.Location{"data group": group1, "in-memory group": {Process: 1}} {
		t.Run(name, func(t *testing.T) {
			q := newCluster(t).newQueue(loc, 0)
			q.fill(2, 1)
			c := q.join(1, kernel.ConsumerOptions{})
			c.Credit(2)
			c.expect(0, 1)
			idle := q.join(0, kernel.ConsumerOptions{})
			idle.Credit(10)

			q.nodes[1].breakStreams()
			wait.Equal(t, "the consumer has joined again", 3, func() int { return len(q.joined()) })
			if err := c.Commit(t.Context(), []kernel.Ack{{Outcome: kernel.Accept, First: 0, Last: 1}}); err != nil {
				t.Errorf("Commit = %v, want success", err)
			}
			q.fill(1, 1)
			idle.expect(2)
		})
	}
}

func TestConsumerOfAProcess(t *testing.T) {
	q := newCluster(t).newQueue(kernel.Location{Process: 1}, 0)
	c := q.join(1, kernel.ConsumerOptions{Exclusive: true})
	q.nodes[1].breakStreams()
	wait.Equal(t, "the consumer has joined again", 2, func() int { return len(q.joined()) })

	q.endProcess(1)
	c.until("the consumer has ended", func() bool { return c.ended != nil })
	if kernel.CodeOf(c.ended) != kernel.CodeDropped {
		t.Errorf("Ended(%v), want CodeDropped", c.ended)
	}
}

func TestReplayResumes(t *testing.T) {
	eachMove(t, func(t *testing.T, q *testQueue, next int) {
		q.fill(2, 1)
		c := q.join(0, kernel.ConsumerOptions{Exclusive: true, Replay: &kernel.Replay{}})
		c.Credit(2)
		c.expect(0, 1)

		q.fail(c)
		q.moveTo(next)
		wait.Equal(t, "the consumer has joined again", 2, func() int { return len(q.joined()) })
		if got := q.joined()[1].Options.Replay.Resume; !slices.Equal(got, []int64{2}) {
			t.Errorf("Resume = %v, want [2]", got)
		}
	})
}

func TestAcquireWaitsForALeader(t *testing.T) {
	eachMove(t, func(t *testing.T, q *testQueue, next int) {
		q.fill(1, 1)
		c := q.join(0, kernel.ConsumerOptions{Pull: true})
		q.fail(c)
		go q.moveTo(next)
		got := 0
		if err := c.Acquire(1, func(batch []kernel.Delivery, _ int64) { got = len(batch) }); err != nil || got != 1 {
			t.Errorf("Acquire = %d records, %v; want 1", got, err)
		}
	})
}

func TestUnresponsiveNode(t *testing.T) {
	const records, size = 200, 256 << 10
	q := newCluster(t).newQueue(group1, 0)

	c := q.join(1, kernel.ConsumerOptions{})
	thaw := q.nodes[1].freeze()
	c.Credit(records)
	q.fill(records, size)
	local := q.nodes[0].group(group1).local
	local.mu.Lock()
	stream := local.consumerServers[q.nodes[1].id]
	local.mu.Unlock()

	wait.Above(t, "the consumer is throttled", 0, func() int {
		stream.mu.Lock()
		defer stream.mu.Unlock()
		return len(stream.throttled)
	})
	if _, held, _ := q.store.Count(q.id); held*size > 4*outboxBytes {
		t.Errorf("%d bytes were taken for a node that does not read, want at most %d", held*size, 4*outboxBytes)
	}

	thaw()
	c.until("all records are delivered", func() bool { return len(c.got) == records })
	if got := c.offsets(); !slices.IsSorted(got) {
		t.Errorf("delivered offsets = %v, want them in order", got)
	}

	q.nodes[1].freeze()
	q.endProcess(2)
	q.awaitCounts(records, 0)
	wait.Equal(t, "the consumer is abandoned", 1, func() int {
		q.joinMu.Lock()
		defer q.joinMu.Unlock()
		return q.abandoned
	})
}

func TestManyConsumersRejoin(t *testing.T) {
	const n = 3000
	q := newCluster(t).newQueue(group1, 0)

	for range n {
		q.join(0, kernel.ConsumerOptions{})
	}
	q.moveTo(1)
	wait.Equal(t, "all consumers have joined again", 2*n, func() int {
		q.joinMu.Lock()
		defer q.joinMu.Unlock()
		return len(q.joins)
	})
}

// BenchmarkRejoin measures a leader change for 50,000 consumers on another node that hold one
// record each.
func BenchmarkRejoin(b *testing.B) {
	const consumers = 50_000
	q := newCluster(b).newQueue(group1, 0)

	q.fill(consumers, 1)
	for range consumers {
		q.join(2, kernel.ConsumerOptions{}).Credit(1)
	}
	q.awaitCounts(0, consumers)

	for next := 1; b.Loop(); next = 1 - next {
		q.moveTo(next)
		q.nodes[2].group(group1).awaitRejoins(b.Context(), q.nodes[next].group(group1).local.link.leader)
	}
}

// endingTerm is a leader whose term ends during each join, and is followed by another such term at once.
type endingTerm struct {
	*queueTerm
	joins chan<- time.Time
}

func (q *testQueue) leadUntilJoin(joins chan<- time.Time) {
	q.lead(q.loc, 0, func(ctx context.Context) Leader { return endingTerm{&queueTerm{testQueue: q, ctx: ctx}, joins} })
}

func (term endingTerm) Join(context.Context, *JoinRequest, kernel.Receiver) (Consumer, error) {
	select {
	case term.joins <- time.Now():
		term.leadUntilJoin(term.joins)
	default: // the test has seen enough attempts
		term.moveTo(0)
	}
	return nil, rpc.ErrNotLeader
}

func TestConsumerPausesBetweenItsAttemptsToRejoin(t *testing.T) {
	const attempts = 12
	q := newCluster(t).newQueue(group1, 0)
	c := q.join(0, kernel.ConsumerOptions{})
	c.Credit(1)
	q.fail(c)
	q.fill(1, 1)
	joins := make(chan time.Time, attempts)

	q.leadUntilJoin(joins)
	c.expect(0)

	first := <-joins
	last := first
	for range attempts - 1 {
		last = <-joins
	}
	if took := last.Sub(first); took < retryMax {
		t.Errorf("time of %d attempts: got %v, want at least %v", attempts, took, retryMax)
	}
}
