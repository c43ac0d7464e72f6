package datagroup

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

// faultyReplica is the store of a testQueue as a follower has it.
type faultyReplica struct {
	*store.Replica

	mu sync.Mutex
	// commitTime is what the leader reports. With the default, a delivery waits for seconds, so that a busy machine makes none
	// give up.
	commitTime time.Duration
	lags       bool  // the samples are late
	missing    int64 // this record has not arrived; -1 means none
	readError  error
	awaiting   int // calls that wait for the missing record
	changed    kernel.Notifier
}

func (r *faultyReplica) change(fn func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn()
	r.changed.Broadcast()
}

func (r *faultyReplica) AnnounceCommit() uint64 { return 1 }

func (r *faultyReplica) CommitTime() (d time.Duration) {
	r.change(func() { d = r.commitTime })
	return d
}

func (r *faultyReplica) CommitIndex() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lags {
		return 0
	}
	return math.MaxUint64
}

func (r *faultyReplica) AwaitRecords(ctx context.Context, topic kernel.TopicID, records []kernel.RecordID) error {
	r.mu.Lock()
	for records[0].Offset <= r.missing && r.missing <= records[len(records)-1].Offset {
		changed := r.changed.Wait()
		r.awaiting++
		r.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}

		r.mu.Lock()
		r.awaiting--
		if ctx.Err() != nil {
			r.mu.Unlock()
			return ctx.Err()
		}
	}
	r.mu.Unlock()
	return r.Replica.AwaitRecords(ctx, topic, records)
}

func (r *faultyReplica) ReadRecords(topic kernel.TopicID, records []kernel.RecordID, views []kernel.View) (err error) {
	r.mu.Lock()
	err = r.readError
	r.mu.Unlock()
	return errors.Join(err, r.Replica.ReadRecords(topic, records, views))
}

func (r *faultyReplica) awaitWaiter(t *testing.T) {
	t.Helper()
	wait.Equal(t, "the deliveries that wait for the replica", 1, func() int {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.awaiting
	})
}

// replicatedQueue returns a queue that node 1 leads, and of which every node has a replica.
func replicatedQueue(t *testing.T) (*testQueue, *faultyReplica) {
	c := newCluster(t)
	q := c.newQueue(group1, 1)
	replica := &faultyReplica{Replica: q.store, commitTime: maxTolerance, missing: -1}
	for _, n := range c.nodes {
		n.cfg.Replica = func(uint32) Replica { return replica }
	}
	c.nodes[1].cfg.Replica = func(uint32) Replica { return leaderReplica{replica} }
	return q, replica
}

// leaderReplica can read what a faultyReplica cannot.
type leaderReplica struct{ *faultyReplica }

func (r leaderReplica) ReadRecords(topic kernel.TopicID, records []kernel.RecordID, views []kernel.View) error {
	return r.Replica.ReadRecords(topic, records, views)
}

// joinTopic joins through node 0.
func (q *testQueue) joinTopic(opt kernel.ConsumerOptions) *testConsumer {
	q.t.Helper()
	c := q.newConsumer()
	var err error
	c.Consumer, err = q.nodes[0].Group(q.loc).Join(q.t.Context(), &JoinRequest{Topic: testTargets.Partitions[0].Topic, Options: opt}, c)
	if err != nil {
		q.t.Fatal(err)
	}
	return c
}

func (q *testQueue) awaitSources(fromReplica, fromLeader uint64) {
	q.t.Helper()
	wait.Equal(q.t, "the deliveries from the replica and from the leader", [2]uint64{fromReplica, fromLeader}, func() (n [2]uint64) {
		n[0], n[1] = q.nodes[0].RemoteDeliveries()
		return n
	})
}

// wantFirstDeliveries checks that all records are whole, and that none looks as if it had been delivered before.
func (c *testConsumer) wantFirstDeliveries(size int) {
	c.t.Helper()
	c.locked(func() {
		for _, d := range c.got {
			if d.Redelivered || d.Failed != 0 || d.Acquired != 1 || len(d.Record.Value) != size {
				c.t.Fatalf("got %+v with %d bytes, want a first delivery of %d", d, len(d.Record.Value), size)
			}
		}
	})
}

func TestOnlyLargerDeliveriesAreReadFromTheReplica(t *testing.T) {
	q, _ := replicatedQueue(t)
	c := q.joinTopic(kernel.ConsumerOptions{})
	c.Credit(10)

	q.fill(1, minReferenced)
	c.expect(0)
	c.wantFirstDeliveries(minReferenced)
	q.awaitSources(1, 0)

	q.fill(1, minReferenced-1)
	c.expect(0, 1)
	q.awaitSources(1, 1)
}

func TestReplicaOfAnotherRecoveryEpochIsNotRead(t *testing.T) {
	q, _ := replicatedQueue(t)
	q.nodes[0].cfg.RecoveryEpoch = func(uint32) uint32 { return 1 }
	q.fill(1, minReferenced)

	c := q.joinTopic(kernel.ConsumerOptions{})
	c.Credit(1)
	c.expect(0)
	q.awaitSources(0, 1)
}

func TestConsumerThatWaitsForTheReplicaDelaysNoOther(t *testing.T) {
	q, replica := replicatedQueue(t)
	replica.missing = 0
	waiting := q.joinTopic(kernel.ConsumerOptions{})
	waiting.Credit(2)
	q.fill(1, minReferenced)
	replica.awaitWaiter(t)

	q.fill(1, 1) // its body arrives behind the reference
	q.awaitCounts(0, 2)
	other := q.joinTopic(kernel.ConsumerOptions{})
	other.Credit(1)
	q.fill(1, minReferenced)
	other.expect(2)
	waiting.expect()

	replica.change(func() { replica.missing = -1 })
	waiting.expect(0, 1)
	q.awaitSources(2, 1)
}

func TestRecordsThatTheReplicaCannotGiveComeFromTheLeader(t *testing.T) {
	for name, fault := range map[string]func(*faultyReplica){
		"lag":    func(r *faultyReplica) { r.missing, r.commitTime = 0, 0 },
		"damage": func(r *faultyReplica) { r.readError = errors.New("unreadable") },
	} {
		t.Run(name, func(t *testing.T) {
			q, replica := replicatedQueue(t)
			fault(replica)
			q.fill(1, minReferenced)

			c := q.joinTopic(kernel.ConsumerOptions{Priority: 1})
			c.Credit(3)
			q.awaitCounts(0, 1)
			idle := q.join(1, kernel.ConsumerOptions{}) // it would get a record that returns to the queue
			idle.Credit(3)
			q.fill(1, minReferenced)
			q.fill(1, minReferenced)

			c.expect(0, 1, 2)
			c.wantFirstDeliveries(minReferenced)
			idle.expect()
		})
	}
}

func TestRecordsThatNoReplicaCanGiveAreDeliveredAgain(t *testing.T) {
	q, replica := replicatedQueue(t)
	q.nodes[1].cfg.Replica = func(uint32) Replica { return replica }
	replica.readError = errors.New("unreadable")
	q.fill(3, minReferenced)

	c := q.joinTopic(kernel.ConsumerOptions{})
	c.Credit(3)
	c.expect(0, 1, 2)
	c.wantFirstDeliveries(minReferenced)
	q.awaitSources(0, 3)
}

func TestConsumerLeavesWithoutWaitingForTheReplica(t *testing.T) {
	q, replica := replicatedQueue(t)
	replica.missing = 0
	leaving := q.joinTopic(kernel.ConsumerOptions{})
	leaving.Credit(1)
	q.fill(1, minReferenced)
	replica.awaitWaiter(t)

	leaving.Leave()
	leaving.expect()
	q.awaitCounts(1, 0)

	next := q.join(1, kernel.ConsumerOptions{})
	next.Credit(1)
	next.expect(0)
	next.wantFirstDeliveries(minReferenced)
}

func TestReferencesAreSentOnlyWhileTheReplicaKeepsUp(t *testing.T) {
	q, replica := replicatedQueue(t)
	replica.commitTime = 0
	c := q.joinTopic(kernel.ConsumerOptions{AutoSettle: true})
	c.onDeliver = func(batch []kernel.Delivery) { kernel.SettleBatch(c, kernel.Accept, batch) }
	c.Credit(math.MaxInt32)

	sent := uint64(0)
	nextIsLocal := func() bool {
		before, _ := q.nodes[0].RemoteDeliveries()
		q.fill(1, minReferenced)
		sent++
		var after, bodies uint64
		wait.Equal(t, "the deliveries", sent, func() uint64 {
			after, bodies = q.nodes[0].RemoteDeliveries()
			return after + bodies
		})
		return after > before
	}

	for _, lags := range []bool{false, true, false} {
		replica.change(func() { replica.lags = lags })
		wait.Equal(t, "whether the next record is read from the replica", !lags, nextIsLocal)
	}
}

// Whatever happens to the replica and the stream, a consumer gets each record once, in order.
func TestDeliveriesStayInOrderThroughFaultsOfTheReplica(t *testing.T) {
	const count = 300
	random := rand.New(rand.NewPCG(seeds.Draw(t), 0))
	q, replica := replicatedQueue(t)
	replica.commitTime = 0
	c := q.joinTopic(kernel.ConsumerOptions{})

	want := make([]int64, count)
	for offset := range int64(count) {
		want[offset] = offset
		switch random.IntN(40) {
		case 0:
			replica.change(func() { replica.missing = offset })
		case 1:
			replica.change(func() { replica.readError = errors.New("unreadable") })
		case 2, 3, 4, 5, 6, 7:
			replica.change(func() { replica.missing, replica.readError = -1, nil })
		case 8:
			q.nodes[0].breakStreams()
		case 9:
			c.until("the consumer has caught up", func() bool { return len(c.got) >= int(offset) })
		}

		c.Credit(1)
		q.fill(1, []int{10, minReferenced, 100 << 10}[random.IntN(3)])
	}

	c.expect(want...)
	c.locked(func() {
		for _, d := range c.got {
			if d.Failed != 0 {
				t.Errorf("offset %d has %d failed deliveries, want none", d.Offset, d.Failed)
			}
		}
	})
}
