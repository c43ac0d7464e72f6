package consume_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// spreadQueue is the queue of a topic whose partitions are in several data groups of one node.
type spreadQueue struct {
	t     *testing.T
	b     *broker.Broker
	c     *broker.Conn
	name  string
	token uint64
}

func newSpreadQueue(t *testing.T, b *broker.Broker, partitions int32, spec topology.QueueSpec) *spreadQueue {
	t.Helper()
	q := &spreadQueue{t: t, b: b, c: brokertest.Connect(t, b), name: strings.ReplaceAll(t.Name(), "/", "-")}
	_, err := q.c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{
		Name:       q.name,
		Partitions: partitions,
		Retention:  kernel.RetainWeek,
		Config:     kernel.TopicConfig{kernel.Placement: kernel.PlacementSpread},
	})
	brokertest.Must(t, err)
	spec.Name = q.name
	spec.Durable = true
	brokertest.DeclareQueue(t, q.c, spec)
	return q
}

func (q *spreadQueue) topic() *kernel.Topic {
	topic, _ := q.c.Topic(q.name)
	return topic
}

// produce appends n records of size bytes to each of the partitions, or to all.
func (q *spreadQueue) produce(n, size int, partitions ...int32) {
	q.t.Helper()
	p, topic := brokertest.NewPublisher(q.t, q.c), q.topic()
	for i := range topic.Partitions {
		if len(partitions) == 0 || slices.Contains(partitions, i) {
			q.token++
			brokertest.Must(q.t, p.Raw.ToPartition(topic, i,
				brokertest.BatchOf(slices.Repeat([]string{strings.Repeat("x", size)}, n)...), q.token))
			brokertest.Must(q.t, p.Outcomes.Wait(q.t, q.token).Err)
		}
	}
}

// wantCounts waits until a declaration and the listings report these counts.
func (q *spreadQueue) wantCounts(ready, held int64, consumers int) {
	q.t.Helper()
	want := fmt.Sprint(ready, held, consumers)
	wait.For(q.t, "the ready and unacked records and the consumers are "+want, func() bool {
		info, err := q.c.Queue(q.name)
		brokertest.Must(q.t, err)
		g := q.measure(nil)
		return fmt.Sprint(info.Ready, info.Held, info.Consumers) == want &&
			fmt.Sprint(g.Count(statuspb.Ready), g.Count(statuspb.Unacked)+g.Count(statuspb.Delayed),
				g.Stats.GetConsumerCount()) == want
	})
}

func (q *spreadQueue) measure(detail *statuspb.Detail) *status.ShareGroup {
	g, _ := q.b.Status.Queue(kernel.DefaultTenant, q.name)
	list := []status.ShareGroup{g}
	q.b.Status.MeasureShareGroups(brokertest.Soon(q.t), list, detail)
	return &list[0]
}

// worker is a consumer that checks its prefetch.
type worker struct {
	*consume.Consumer
	t        *testing.T
	prefetch int
	got      chan kernel.Delivery
	ended    chan error

	mu   sync.Mutex
	held int
}

func (q *spreadQueue) join(prefetch int, opt kernel.ConsumerOptions) *worker {
	q.t.Helper()
	w := &worker{t: q.t, prefetch: prefetch, got: make(chan kernel.Delivery, 10_000), ended: make(chan error, 10)}
	var err error
	w.Consumer, err = q.c.Join(brokertest.Soon(q.t), kernel.QueueAddress(kernel.DefaultTenant, q.name), opt, w)
	brokertest.Must(q.t, err)
	w.Credit(prefetch)
	return w
}

func (w *worker) Deliver(batch []kernel.Delivery) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.held += len(batch)
	if w.held > w.prefetch {
		w.t.Errorf("the consumer holds %d records, want at most %d", w.held, w.prefetch)
	}

	for _, d := range batch {
		d.Record = nil
		w.got <- d
	}
}

func (w *worker) Ended(reason error) { w.ended <- reason }

func (w *worker) next() kernel.Delivery {
	w.t.Helper()
	select {
	case d := <-w.got:
		return d
	case <-brokertest.Soon(w.t).Done():
		w.t.Fatal("got no delivery")
		return kernel.Delivery{}
	}
}

func (w *worker) settle(o kernel.Outcome, d kernel.Delivery) {
	w.mu.Lock()
	w.held--
	w.mu.Unlock()
	w.Settle(o, d.Partition, d.Offset, d.Offset)
	w.Credit(1)
}

// drain accepts n first deliveries, which must continue each partition from its offset in next.
func (w *worker) drain(n int, next map[int32]int64) {
	w.t.Helper()
	for range n {
		d := w.next()
		if d.Offset != next[d.Partition] || d.Redelivered || d.Failed != 0 {
			w.t.Fatalf("got %+v, want the first delivery of offset %d", d, next[d.Partition])
		}
		next[d.Partition]++
		w.settle(kernel.Accept, d)
	}
}

func TestQueueOnSpreadTopic(t *testing.T) {
	b := brokertest.OpenWithGroups(t, t.TempDir(), 3)
	for name, test := range map[string]func(*testing.T, *broker.Broker){
		"one prefetch and the order of each partition": testOnePrefetch,
		"a busy consumer holds nothing back":           testBusyConsumer,
		"shared prefetch":                              testSharedPrefetch,
		"pull":                                         testPull,
		"added partitions":                             testAddedPartitions,
		"pause, purge and rewind":                      testPausePurgeRewind,
		"retry, TTL and dead letters":                  testDeadLetters,
		"conditional deletion":                         testConditionalDeletion,
		"auto-delete":                                  testAutoDelete,
		"QoS 2":                                        testQoS2,
	} {
		t.Run(name, func(t *testing.T) { test(t, b) })
	}
}

func testOnePrefetch(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 6, topology.QueueSpec{})
	next := map[int32]int64{}
	for _, c := range []struct{ prefetch, records, size int }{
		{1, 20, 10}, {2, 20, 10}, {50, 300, 10}, {3, 4, kernel.LargeDelivery},
	} {
		q.produce(c.records, c.size)
		w := q.join(c.prefetch, kernel.ConsumerOptions{Tag: "w"})
		q.wantCounts(int64(6*c.records-c.prefetch), int64(c.prefetch), 1)
		wait.For(t, "one consumer is listed with all its records", func() bool {
			stats := q.measure(&statuspb.Detail{Consumers: 10, Progress: true, History: true}).Stats
			return len(stats.Consumers) == 1 && int(stats.Consumers[0].Unacked) == c.prefetch && len(stats.Progress) == 6
		})

		w.drain(6*c.records, next)
		for p := range int32(6) { // one at a time, so that the other data groups are idle
			q.produce(1, c.size, p)
			w.drain(1, next)
		}

		w.Leave()
		q.wantCounts(0, 0, 0)
	}
}

func testBusyConsumer(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 3, topology.QueueSpec{})
	busy := q.join(1, kernel.ConsumerOptions{})
	q.produce(1, 1, 0)
	busy.next()
	free := q.join(1, kernel.ConsumerOptions{})
	q.produce(5, 1, 1, 2)
	for range 10 {
		free.settle(kernel.Accept, free.next())
	}

	q.wantCounts(0, 1, 2)
	busy.Leave()
	if d := free.next(); d.Partition != 0 || !d.Redelivered {
		t.Errorf("got %+v, want the record of the consumer that left", d)
	}
}

func testSharedPrefetch(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 3, topology.QueueSpec{})
	w := q.join(4, kernel.ConsumerOptions{})
	q.produce(1, 1, 1)
	w.next()
	pool := kernel.NewSharedPrefetch(2)
	w.SetSharedPrefetch(pool, func() int { return 1 })
	q.produce(5, 1)

	q.wantCounts(14, 2, 1)
	pool.SetLimit(10)
	q.wantCounts(12, 4, 1)
}

func testPull(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 3, topology.QueueSpec{})
	q.produce(2, 1, 0, 2)
	w := q.join(0, kernel.ConsumerOptions{Pull: true})
	var acks []kernel.Ack
	var depths []int64
	for range 5 {
		brokertest.Must(t, w.Acquire(1, func(batch []kernel.Delivery, ready int64) {
			depths = append(depths, ready)
			for _, d := range batch {
				acks = append(acks, kernel.Ack{Partition: d.Partition, First: d.Offset, Last: d.Offset})
			}
		}))
	}

	if want := []int64{3, 2, 1, 0, 0}; len(acks) != 4 || !slices.Equal(depths, want) {
		t.Errorf("pulled %d records with depths %v, want 4 and %v", len(acks), depths, want)
	}

	brokertest.Must(t, w.Commit(brokertest.Soon(t), acks))
	q.wantCounts(0, 0, 0)
}

func testAddedPartitions(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 1, topology.QueueSpec{})
	w, next := q.join(2, kernel.ConsumerOptions{}), map[int32]int64{}
	q.produce(3, 1)
	brokertest.Must(t, q.c.AddPartitions(q.name, 5, false))
	q.produce(3, 1)
	w.drain(18, next)
	q.wantCounts(0, 0, 1)
}

func testPausePurgeRewind(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 6, topology.QueueSpec{})
	w := q.join(100, kernel.ConsumerOptions{})
	brokertest.Must(t, q.c.PauseQueue(q.name, true))
	q.produce(2, 1)
	q.wantCounts(12, 0, 1)
	if n, err := q.c.PurgeQueue(brokertest.Soon(t), q.name); n != 12 || err != nil {
		t.Errorf("purged %d, %v, want 12", n, err)
	}
	q.wantCounts(0, 0, 1)

	if _, err := q.c.RewindGroup(brokertest.Soon(t), q.name, kernel.Position{Kind: kernel.AtOffset, Value: 1}, true); err != nil {
		t.Fatal(err)
	}
	q.wantCounts(6, 0, 1)
	brokertest.Must(t, q.c.PauseQueue(q.name, false))
	q.wantCounts(0, 6, 1)
	w.Leave()

	spec := topology.ShareGroupSpec{Group: q.name, Topic: q.topic().ID, MaxDeliveries: 5}
	brokertest.Must(t, q.c.SetShareGroupOffsets(spec, map[int32]int64{1: 0, 5: 2}))
	progress, err := q.c.ShareGroupOffsets(q.name, spec.Topic)
	brokertest.Must(t, err)
	var floors []int64
	for _, p := range progress {
		floors = append(floors, p.Floor)
	}

	if want := []int64{1, 0, 1, 1, 1, 2}; !slices.Equal(floors, want) {
		t.Errorf("offsets = %v, want %v", floors, want)
	}
}

func testDeadLetters(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 3, topology.QueueSpec{Arguments: fieldtable.Table{
		{Name: "x-dead-letter-exchange", Value: ""}, {Name: "x-dead-letter-routing-key", Value: "dead"},
		{Name: "x-delayed-retry-type", Value: "all"}, {Name: "x-delayed-retry-min", Value: int64(20)},
	}})

	brokertest.DeclareQueue(t, q.c, topology.QueueSpec{Name: "dead", Durable: true})
	_, dead := brokertest.Consume(t, q.c, "dead", kernel.ConsumerOptions{}, 100)
	w := q.join(1, kernel.ConsumerOptions{})
	q.produce(1, 1)
	for range 6 {
		if d := w.next(); d.Redelivered {
			w.settle(kernel.Reject, d)
		} else {
			w.settle(kernel.Fail, d)
		}
	}

	dead.Wait(t, 3)
	w.Leave()
	brokertest.PutPolicy(t, b, brokertest.PolicyOf("ttl", "TTL", kernel.PolicyAll, "message-ttl", 1))
	q.produce(2, 1)
	dead.Wait(t, 9)
	q.wantCounts(0, 0, 0)
}

func testConditionalDeletion(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 3, topology.QueueSpec{})
	q.produce(2, 1, 2)
	_, err := q.c.DeleteQueue(brokertest.Soon(t), q.name, false, true)
	brokertest.WantCode(t, err, kernel.CodePrecondition)
	brokertest.WantCode(t, q.c.DeleteTopic(brokertest.Soon(t), q.name), kernel.CodePrecondition)

	w := q.join(0, kernel.ConsumerOptions{})
	_, err = q.c.DeleteQueue(brokertest.Soon(t), q.name, true, false)
	brokertest.WantCode(t, err, kernel.CodePrecondition)
	if ready, err := q.c.DeleteQueue(brokertest.Soon(t), q.name, false, false); ready != 2 || err != nil {
		t.Errorf("deleted %d records, %v, want 2", ready, err)
	}
	if len(w.ended) != 1 {
		t.Errorf("the consumer was ended %d times, want once", len(w.ended))
	}
}

func testAutoDelete(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 3, topology.QueueSpec{AutoDelete: true})
	first, second := q.join(1, kernel.ConsumerOptions{}), q.join(1, kernel.ConsumerOptions{})
	first.Leave()
	q.wantCounts(0, 0, 1)
	second.Leave()
	_, err := q.c.Queue(q.name)
	brokertest.WantCode(t, err, kernel.CodeNotFound)
}

// testQoS2 binds a record in each data group, and finds them all when the session is resumed.
func testQoS2(t *testing.T, b *broker.Broker) {
	q := newSpreadQueue(t, b, 3, topology.QueueSpec{})
	s, _ := brokertest.AttachSession(t, brokertest.Connect(t, b), "exact", false, time.Hour)
	to := &binder{
		worker: &worker{t: t, prefetch: 3, got: make(chan kernel.Delivery, 3), ended: make(chan error, 1)},
		bound:  make(chan error, 3),
	}

	out, err := s.Subscribe(brokertest.Soon(t),
		[]session.Spec{{Subscription: kernel.Subscription{Filter: "$queue/" + q.name, QoS: 2}, To: to}})
	brokertest.Must(t, cmp.Or(err, out[0].Err))
	out[0].Consumer.Credit(3)
	q.produce(1, 1)
	for i := range 3 {
		d := to.next()
		out[0].Consumer.BindQoS2(kernel.QoS2ID{PacketID: uint16(i + 1), Count: uint64(i + 1)}, d.Partition, d.Offset)
		brokertest.Must(t, <-to.bound)
	}

	s, _ = brokertest.AttachSession(t, brokertest.Connect(t, b), "exact", false, time.Hour)
	if got := s.Resume().Deliveries; len(got) != 3 {
		t.Errorf("resumed deliveries = %+v, want 3", got)
	}
}

// binder is a worker that is told the outcomes of its binds.
type binder struct {
	*worker
	bound chan error
}

func (b *binder) Bound(_ []uint16, err error) { b.bound <- err }
func (b *binder) Received([]uint16, error)    {}
