package datagroup

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

// TestContract runs each case on the leader's node and on another one.
func TestContract(t *testing.T) {
	for name, run := range map[string]func(*testing.T, *testQueue, int){
		"append":          contractAppend,
		"credit":          contractCredit,
		"auto settle":     contractAutoSettle,
		"admit":           contractAdmit,
		"acquire":         contractAcquire,
		"stop":            contractStop,
		"exclusive":       contractExclusive,
		"deletion":        contractDeletion,
		"shared prefetch": contractSharedPrefetch,
		"QoS 2":           contractQoS2,
		"join request":    contractJoinRequest,
		"append fields":   contractAppendFields,
	} {
		for node, where := range []string{"local", "remote"} {
			t.Run(name+"/"+where, func(t *testing.T) { run(t, newCluster(t).newQueue(group1, 0), node) })
		}
	}
}

func contractAppend(t *testing.T, q *testQueue, node int) {
	const n = 1000
	var out outcomes
	buffer := []byte{0}
	for i := range n {
		buffer[0] = byte(i)
		a := &Append{
			Targets: testTargets,
			Record:  &kernel.Record{Value: buffer, Headers: []kernel.Header{{Key: "h", Value: buffer}}},
		}
		if err := q.nodes[node].Group(group1).Append(a, &out, uint64(i)); err != nil {
			t.Fatal(err)
		}
	}

	for token, res := range out.await(t, n) {
		if res != (kernel.Result{Offset: int64(token)}) {
			t.Fatalf("outcome of append %d = %+v, want that offset", token, res)
		}
	}

	c := q.join(node, kernel.ConsumerOptions{AutoSettle: true})
	c.Credit(n)
	c.until("all records are delivered", func() bool { return len(c.got) == n })

	for i, d := range c.got {
		if h, _ := d.Record.Header("h"); d.Offset != int64(i) ||
			d.Record.Value[0] != byte(i) || h[0] != byte(i) || d.Record.Key != nil {
			t.Fatalf("delivery %d has offset %d and record %+v", i, d.Offset, d.Record.Record())
		}
	}
}

// groupFunc is a Group that only appends.
type groupFunc func(*Append, kernel.Completion, uint64) error

func (groupFunc) Congested() bool { return false }

func (groupFunc) Wait(<-chan struct{}) error { return nil }

func (groupFunc) SyncAcks(context.Context) error { return nil }

func (groupFunc) Alone() bool { return true }

func (groupFunc) NewSender(_, _ uint64, done kernel.Completion) Sender { return forgetfulSender{done} }

// forgetfulSender recalls no append, so all that are in doubt are sent again.
type forgetfulSender struct{ kernel.Completion }

func (forgetfulSender) Recall(context.Context, uint64) ([]kernel.Result, error) { return nil, nil }
func (forgetfulSender) Forget(uint64)                                           {}
func (forgetfulSender) Close()                                                  {}

func (f groupFunc) Append(a *Append, done kernel.Completion, token uint64) error {
	return f(a, done, token)
}

func (groupFunc) Join(context.Context, *JoinRequest, kernel.Receiver) (Consumer, error) {
	return nil, errors.ErrUnsupported
}

func (c *testCluster) leadWith(loc kernel.Location, node int, f groupFunc) {
	c.lead(loc, node, func(context.Context) Leader { return f })
}

func contractAppendFields(t *testing.T, q *testQueue, node int) {
	for _, want := range []*Append{
		{Targets: testTargets, Record: &kernel.Record{Value: make([]byte, 1<<20), Timestamp: kernel.NoTimestamp}},
		{Targets: testTargets, Batch: []byte("batch"), More: true},
		{Targets: testTargets, Record: &kernel.Record{Key: []byte{}, Timestamp: 5, Headers: []kernel.Header{{Key: "\xff"}}}},
		{
			Key: kernel.IdempotencyKey{
				Session:      "s",
				PacketID:     1,
				Part:         2,
				Epoch:        3,
				Atomic:       true,
				Retried:      true,
				UsesReserve:  true,
				IgnoresLimit: true,
				ID:           kernel.DedupID{4},
			},
			Puts: []kernel.KV{{Key: []byte("deleted")}, {Key: []byte("empty"), Value: []byte{}}},
		},
	} {
		q.depose(group1)
		q.leadWith(group1, 0, func(got *Append, _ kernel.Completion, _ uint64) error {
			if !reflect.DeepEqual(got, want) {
				t.Errorf("the leader got %.200s, want %.200s", fmt.Sprint(got, got.Record), fmt.Sprint(want, want.Record))
			}
			return kernel.ErrQueueFull
		})

		var out outcomes
		err := q.nodes[node].Group(group1).Append(want, &out, 0)
		if err == nil {
			err = out.await(t, 1)[0].Err
		}
		if !errors.Is(err, kernel.ErrQueueFull) {
			t.Errorf("rejection = %v, want %v", err, kernel.ErrQueueFull)
		}
	}
}

func contractJoinRequest(t *testing.T, q *testQueue, node int) {
	want := JoinRequest{
		Topic:        kernel.TopicID{1},
		Group:        "\xff",
		Revision:     2,
		Connection:   3,
		SessionEpoch: 4,
		Rejoin:       LaterJoin,
		Held:         []kernel.RecordID{{Partition: 5, Offset: 6}},
		Options: kernel.ConsumerOptions{
			AutoSettle:     true,
			Exclusive:      true,
			Priority:       -7,
			Timeout:        time.Hour,
			WasActive:      true,
			TimedOut:       true,
			ReturnsOverdue: true,
			Since:          12,
			Session:        "s",
			Tag:            "t",
			Channel:        8,
			Prefetch:       9,
			Replay: &kernel.Replay{
				From:       kernel.Position{Kind: 1, Value: 10},
				Resume:     []int64{11},
				Filter:     []string{"f"},
				Unfiltered: true,
			},
		},
	}

	m, err := q.nodes[node].Group(group1).Join(t.Context(), &want, q.newConsumer())
	if err != nil {
		t.Fatal(err)
	}
	want.Remote = node != 0
	want.ID = m.(*consumer).req.ID

	if !reflect.DeepEqual(q.joined()[0], want) {
		t.Errorf("the leader got %+v, want %+v", q.joined()[0], want)
	}
	if got := m.ReplayStart(); !slices.Equal(got, []int64{11}) {
		t.Errorf("ReplayStart = %v, want [11]", got)
	}
}

func contractCredit(t *testing.T, q *testQueue, node int) {
	c := q.join(node, kernel.ConsumerOptions{})
	c.Credit(5)
	c.Credit(-3)
	q.fill(4, 1)
	c.expect(0, 1)
	q.awaitCounts(2, 2)

	c.Settle(kernel.Release, 0, 0, 0)
	c.Credit(1)
	c.expect(0, 1, 0)
	if d := c.got[2]; !d.Redelivered || d.Acquired != 2 {
		t.Errorf("redelivery = %+v, want the second delivery", d)
	}

	if err := c.Commit(t.Context(), []kernel.Ack{{First: 0, Last: 1}}); err != nil {
		t.Fatalf("Commit: %v", err)
	}
	q.awaitCounts(2, 0)
}

// A consumer that leaves in the middle of a backlog must neither lose nor repeat a record.
func contractAutoSettle(t *testing.T, q *testQueue, node int) {
	const n = 3000
	q.fill(n, 1)
	var all []int64
	for len(all) < n {
		c := q.join(node, kernel.ConsumerOptions{AutoSettle: true})
		c.Credit(700)
		c.until("a record is delivered", func() bool { return len(c.got) > 0 })
		c.Leave()
		all = append(all, c.offsets()...)
	}

	for i, offset := range all {
		if offset != int64(i) {
			t.Fatalf("delivery %d has offset %d", i, offset)
		}
	}
	q.awaitCounts(0, 0)
}

func contractAdmit(t *testing.T, q *testQueue, node int) {
	q.fill(6, 600<<10)
	slow, refused := q.join(node, kernel.ConsumerOptions{}), false
	slow.admit = func(int) bool {
		refused = true
		slow.Credit(-6)
		return false
	}

	slow.Credit(6)
	slow.until("a delivery is deferred", func() bool { return refused })
	q.awaitCounts(6, 0)

	other := q.join(node, kernel.ConsumerOptions{})
	other.Credit(1)
	other.expect(0)
	slow.locked(func() { slow.admit = nil })
	slow.Credit(6)
	slow.expect(1, 2, 3, 4, 5)
}

func contractAcquire(t *testing.T, q *testQueue, node int) {
	q.fill(3, kernel.LargeDelivery)
	c := q.join(node, kernel.ConsumerOptions{Pull: true})
	acquire := func() (offset, ready int64) {
		offset = -1
		if err := c.Acquire(1, func(batch []kernel.Delivery, n int64) { offset, ready = batch[0].Offset, n }); err != nil {
			t.Fatalf("Acquire: %v", err)
		}
		return offset, ready
	}

	c.locked(func() { c.admit = func(int) bool { return false } })
	if offset, _ := acquire(); offset != -1 {
		t.Errorf("Acquire passed on record %d, which was not admitted", offset)
	}

	c.locked(func() { c.admit = nil })
	if offset, ready := acquire(); offset != 0 || ready != 2 {
		t.Errorf("Acquire = record %d with %d ready, want 0 with 2", offset, ready)
	}
	if got := c.Reacquire([]kernel.RecordID{{Offset: 2}, {Offset: 9}}); !slices.Equal(got, []bool{true, false}) {
		t.Errorf("Reacquire = %v, want [true false]", got)
	}

	for offset, want := range map[int64]bool{1: true, 9: false} {
		called := false
		ok, err := c.Read(kernel.RecordID{Offset: offset}, func(v *kernel.View) { called = v.Offset == offset })
		if ok != want || called != want || err != nil {
			t.Errorf("Read(%d) = %v, %v and called = %v, want %v", offset, ok, err, called, want)
		}
	}
}

func contractStop(t *testing.T, q *testQueue, node int) {
	q.fill(2, 1)
	c := q.join(node, kernel.ConsumerOptions{})
	c.Credit(9)
	c.expect(0, 1)

	c.Stop()
	q.fill(1, 1)
	c.Settle(kernel.Accept, 0, 0, 0)
	q.awaitCounts(1, 1)

	c.Leave()
	c.Leave()
	if ready, held, consumers := q.store.Count(q.id); ready != 2 || held != 0 || consumers != 0 || q.abandoned != 0 {
		t.Errorf("after Leave: %d ready, %d held, %d consumers, %d abandoned; want 2, 0, 0, 0",
			ready, held, consumers, q.abandoned)
	}
	c.expect(0, 1)
}

func contractExclusive(t *testing.T, q *testQueue, node int) {
	q.join(node, kernel.ConsumerOptions{Exclusive: true})
	_, err := q.nodes[node].Group(group1).Join(t.Context(), &JoinRequest{}, q.newConsumer())
	if kernel.CodeOf(err) != kernel.CodeAccessRefused {
		t.Errorf("Join beside an exclusive consumer = %v, want CodeAccessRefused", err)
	}
}

func contractDeletion(t *testing.T, q *testQueue, node int) {
	c := q.join(node, kernel.ConsumerOptions{})
	batch := q.store.NewBatch(store.VolatileTerm)

	batch.DropTopic(testTargets.Partitions[0].Topic, 2)
	if err := batch.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.until("the consumer has ended", func() bool { return c.ended != nil })
	if kernel.CodeOf(c.ended) != kernel.CodeDropped {
		t.Errorf("Ended(%v), want CodeDropped", c.ended)
	}
}

func contractSharedPrefetch(t *testing.T, q *testQueue, node int) {
	other := q.newQueue(kernel.Location{Group: 2}, 2)
	q.fill(2, 1)
	pool := kernel.NewSharedPrefetch(3)
	a := q.join(node, kernel.ConsumerOptions{})
	a.Credit(100)
	a.expect(0, 1)
	a.SetSharedPrefetch(pool, func() int { return 2 })

	// The idle consumer must leave the last unit to the other.
	b := other.join(node, kernel.ConsumerOptions{SharedPrefetch: pool})
	b.Credit(100)
	other.fill(2, 1)
	b.expect(0)
	q.fill(1, 1)
	q.awaitCounts(1, 2)
	other.awaitCounts(1, 1)

	a.Settle(kernel.Accept, 0, 0, 1)
	pool.Put(2)
	a.expect(0, 1, 2)
	b.expect(0, 1)
}

func contractQoS2(t *testing.T, q *testQueue, node int) {
	q.fill(2, 1)
	h := q.joinHolder(node)
	h.Credit(2)
	h.expect(0, 1)

	for i := range int64(2) {
		h.BindQoS2(kernel.QoS2ID{PacketID: uint16(i + 1), Count: uint64(i + 1)}, 0, i)
		if err := h.awaitOutcome(h.bound, uint16(i+1)); err != nil {
			t.Fatalf("Bound: %v", err)
		}
	}

	h.RejectQoS2(kernel.QoS2ID{PacketID: 1, Count: 1}, 0, 0)
	h.Leave() // a bound delivery can still be finished
	h.AcceptQoS2(kernel.QoS2ID{PacketID: 2, Count: 2}, 0, 1)
	if err := h.awaitOutcome(h.received, 2); err != nil {
		t.Fatalf("Received: %v", err)
	}
	q.awaitCounts(0, 0)
}
