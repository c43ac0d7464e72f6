package broker_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/storage/record"
)

// markedProducer writes transactions to partition 0 of a topic, and acts as their coordinator.
type markedProducer struct {
	t         *testing.T
	b         *broker.Broker
	publisher *brokertest.Publisher
	topic     *kernel.Topic
	user      string
	id        int64
	sequence  int32
	number    uint64
}

func newMarkedProducer(t *testing.T, b *broker.Broker, topic *kernel.Topic, id int64) *markedProducer {
	c := brokertest.Connect(t, b)
	return &markedProducer{
		t:         t,
		b:         b,
		publisher: brokertest.NewPublisher(t, c),
		topic:     topic,
		user:      c.Identity().User,
		id:        id,
		number:    1,
	}
}

// send appends one batch for each value.
func (p *markedProducer) send(values ...string) {
	p.t.Helper()
	for _, value := range values {
		var b record.Builder
		b.SetAttributes(record.AttrTransactional)
		b.SetProducer(p.id, 0, p.sequence)
		b.Append(&kernel.Record{Value: []byte(value)})
		p.sequence++
		txn := datagroup.Transaction{ID: fmt.Sprint("txn-", p.id), Number: p.number}
		brokertest.Must(p.t, p.publisher.Raw.AppendBatch(p.topic, 0, b.Bytes(), publish.BatchOptions{Transaction: txn}, uint64(p.sequence)))
		brokertest.Must(p.t, p.publisher.Outcomes.Wait(p.t, uint64(p.sequence)).Err)
	}
}

func (p *markedProducer) end(commit bool) {
	p.t.Helper()
	deleted := datagroup.Partition{Topic: kernel.TopicID{1}}
	_, err := p.b.Groups.Ops(p.topic.Location).WriteMarkers(brokertest.Soon(p.t), &datagrouppb.WriteMarkersRequest{
		Partitions: []*datagrouppb.TopicPartition{deleted.Proto(), datagroup.Partition{Topic: p.topic.ID}.Proto()},
		ProducerId: p.id,
		Number:     p.number,
		Commit:     commit,
		User:       p.user,
	})
	brokertest.Must(p.t, err)
	p.number++
}

func TestCommittedReadListsAbortedTransactions(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	topic, _ := logTopic(t, c, "log", 1)
	first := newMarkedProducer(t, b, topic, 1)
	second := newMarkedProducer(t, b, topic, 2)
	first.send("aborted")    // 0
	second.send("committed") // 1
	first.send("aborted")    // 2
	first.end(false)
	second.end(true)
	first.send("aborted") // 5
	first.end(false)
	first.send("open") // 7
	second.send("behind")
	second.end(true)

	read := func(offset int64, maxBytes int, wait time.Duration) (*datagroup.LogPart, []datagroup.AbortedTransaction) {
		r := &datagroup.LogRead{
			Committed: true,
			MaxBytes:  maxBytes,
			MinBytes:  1,
			Wait:      wait,
			Parts:     []datagroup.LogPart{{Topic: topic.ID, Offset: offset, MaxBytes: maxBytes}},
		}
		c.ReadLogs(t.Context(), r)
		return &r.Parts[0], r.Parts[0].AbortedTransactions(r.Data)
	}

	for _, tc := range []struct {
		offset   int64
		maxBytes int
		next     int64
		aborted  string
	}{
		{0, 1 << 20, 7, "[{1 0} {1 5}]"},
		{1, 1 << 20, 7, "[{1 2} {1 5}]"},
		{0, 1, 1, "[{1 0}]"},
		{1, 1, 2, "[]"},
		{2, 1, 3, "[{1 2}]"},
		{7, 1 << 20, 7, "[]"},
		{9, 1 << 20, 9, "[]"},
	} {
		part, aborted := read(tc.offset, tc.maxBytes, 0)
		if part.Err != nil || part.Offset != tc.next || part.Stable != 7 || part.End != 10 || fmt.Sprint(aborted) != tc.aborted {
			t.Errorf("read of %d bytes at %d = %+v with aborted %v, want next offset %d, stable 7, end 10 and %s",
				tc.maxBytes, tc.offset, part, aborted, tc.next, tc.aborted)
		}
	}

	var browsed []string
	_, err := b.Groups.Browse(brokertest.Soon(t), topic.Location, datagroup.Partition{Topic: topic.ID}, 0,
		kernel.Position{Kind: kernel.AtStart}, func(v *kernel.View) bool {
			browsed = append(browsed, string(v.Value))
			return true
		})

	if want := []string{"committed"}; err != nil || !slices.Equal(browsed, want) {
		t.Errorf("Browse = %q, %v, want %q", browsed, err, want)
	}

	polled := make(chan int64)
	go func() {
		part, _ := read(7, 1<<20, time.Hour)
		polled <- part.Offset
	}()

	first.send("open")
	first.end(true)
	select {
	case next := <-polled:
		if next <= 7 {
			t.Errorf("next offset after a long poll = %d, want more than 7", next)
		}
	case <-brokertest.Soon(t).Done():
		t.Error("a long poll did not end when the last stable offset moved")
	}
}

// The leader stops after it has written the marker and before it has forwarded the records.
func TestRepeatedCommitFinishesForwardingOnce(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)

	topic, _ := logTopic(t, c, "log", 1)
	session, _ := brokertest.AttachSession(t, c, "device", false, time.Hour)
	brokertest.Subscribe(t, session, "log", 1)
	p := newMarkedProducer(t, b, topic, 1)
	p.send("a", "b")
	replica := brokertest.StoreOf(t, b, topic)
	part, err := replica.PartitionOf(topic.ID, 0)
	brokertest.Must(t, err)
	targets := []store.MarkerTarget{{Partition: part.ID(), Forward: true}}
	brokertest.Must(t, replica.WriteMarkers(brokertest.Soon(t), targets, record.Marker{ProducerID: 1, Commit: true}, 1))
	brokertest.Close(t, b)

	b = brokertest.Open(t, dir)
	p = newMarkedProducer(t, b, topic, 1)
	p.sequence = 2
	p.end(true)
	p.number = 1
	p.end(true)
	p.send("c")
	p.end(true)
	session, _ = brokertest.AttachSession(t, brokertest.Connect(t, b), "device", false, time.Hour)

	if got, want := brokertest.Subscribe(t, session, "log", 1).Wait(t, 3), []string{"a", "b", "c"}; !slices.Equal(got, want) {
		t.Errorf("messages of the session = %q, want %q", got, want)
	}
}

func TestForwardingUsesPermissionsOfProducer(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	topic, _ := logTopic(t, c, "log", 1)
	session, _ := brokertest.AttachSession(t, c, "device", true, 0)
	in := brokertest.Subscribe(t, session, "log", 1)
	brokertest.ConnectAs(t, b, "kafka-only", "", "^log$", "")
	denied := newMarkedProducer(t, b, topic, 1)
	denied.user = "kafka-only"
	denied.send("denied")
	denied.end(true)
	allowed := newMarkedProducer(t, b, topic, 2)
	allowed.send("allowed")
	allowed.end(true)

	if got := in.Wait(t, 1); got[0] != "log=allowed" {
		t.Errorf("messages of the session = %q, want only that of the permitted user", got)
	}
}

// A restart makes the node forget which batches it has copied, as a retry through another node does.
func TestIdempotentBatchReachesSubscribersOnceAndOnlyIfStored(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)

	topic, _ := logTopic(t, c, "log", 1)
	produce := func(sequence int32, value string) error {
		var batch record.Builder
		batch.SetProducer(1, 0, sequence)
		batch.Append(&kernel.Record{Value: []byte(value)})
		p := brokertest.NewPublisher(t, c)
		brokertest.Must(t, p.Raw.ToPartition(topic, 0, batch.Bytes(), 1))
		return p.Outcomes.Wait(t, 1).Err
	}

	persistent, _ := brokertest.AttachSession(t, c, "persistent", false, time.Hour)
	brokertest.Subscribe(t, persistent, "log", 1)
	clean, _ := brokertest.AttachSession(t, brokertest.Connect(t, b), "clean", true, 0)
	live := brokertest.Subscribe(t, clean, "log", 1)
	brokertest.WantCode(t, produce(5, "refused"), kernel.CodeSequenceGap)

	brokertest.Must(t, produce(0, "a"))
	brokertest.Must(t, produce(0, "a"))
	if got := live.Wait(t, 1); got[0] != "log=a" {
		t.Errorf("messages of the clean session = %q, want only the stored one", got)
	}
	brokertest.Close(t, b)

	b = brokertest.Open(t, dir)
	c = brokertest.Connect(t, b)
	brokertest.Must(t, produce(0, "a"))
	brokertest.Must(t, produce(1, "b"))
	persistent, _ = brokertest.AttachSession(t, c, "persistent", false, time.Hour)
	if got, want := brokertest.Subscribe(t, persistent, "log", 1).Wait(t, 2), []string{"a", "b"}; !slices.Equal(got, want) {
		t.Errorf("messages of the persistent session = %q, want %q", got, want)
	}
}
