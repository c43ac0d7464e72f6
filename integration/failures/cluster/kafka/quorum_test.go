package kafka

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/record"
)

// produceOne writes a record to partition 0, and returns the code and how long that took.
func (w *kafkaConn) produceOne(topic string, id [16]byte) (code int16, took time.Duration) {
	w.t.Helper()
	var b record.Builder
	b.Reset()
	b.Append(&record.Record{Value: []byte("x")})
	q := kmsg.NewPtrProduceRequest()
	q.Acks, q.TimeoutMillis = -1, 10000
	qt, qp := kmsg.NewProduceRequestTopic(), kmsg.NewProduceRequestTopicPartition()
	qt.Topic = topic
	qt.TopicID = id
	qp.Records = b.Finish(nil)
	qt.Partitions = append(qt.Partitions, qp)
	q.Topics = append(q.Topics, qt)
	begin := time.Now()
	code = exchange[*kmsg.ProduceResponse](w, q, 13).Topics[0].Partitions[0].ErrorCode
	return code, time.Since(begin)
}

// majorityWait is how long a publish waits for a data group without a majority: 10 s at the former
// leader, and 30 s for the next.
const majorityWait = 40 * time.Second

// Without a quorum, a batch in flight waits for majorityWait, other Kafka requests fail promptly with
// retriable errors, and new clients get no authentication error. A connection closes only after a
// batch with an unknown outcome.
func TestNoMajorityHoldsKafka(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})

	last := k.Cluster.Nodes[0]
	id := k.Topic(last, "t", 1)
	w := dialKafkaConn(t, last)
	parked := dialKafkaConn(t, last)
	parked.produceOne("t", id) // it has logged in
	if code, _ := w.produceOne("t", id); code != 0 {
		t.Fatal(kerr.ErrorForCode(code))
	}

	for _, n := range k.Cluster.Nodes[1:] {
		n.Kill()
	}
	for _, limit := range []time.Duration{majorityWait + clustertest.AnswerTime, 2 * clustertest.AnswerTime} {
		code, took := w.produceOne("t", id)
		switch {
		case code == 0 || !kerr.IsRetriable(kerr.ErrorForCode(code)):
			t.Errorf("produce = %v, want a retriable error", kerr.ErrorForCode(code))
		case took > limit:
			t.Errorf("produce error %v came too late: %v", kerr.ErrorForCode(code), took)
		default:
			t.Logf("produced: %v after %v", kerr.ErrorForCode(code), took.Round(time.Millisecond))
		}
		if code == kerr.NotEnoughReplicasAfterAppend.Code {
			begin := time.Now()
			_ = w.conn.SetReadDeadline(begin.Add(clustertest.AnswerTime))
			if _, err := w.conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("behind a batch of unknown outcome: %v after %v", err, time.Since(begin))
			}
			w = parked
		}
	}

	begin := time.Now()
	fresh := kmsg.NewPtrInitProducerIDRequest()
	code := exchange[*kmsg.InitProducerIDResponse](w, fresh, 4).ErrorCode
	t.Logf("producer id: %v after %v", kerr.ErrorForCode(code), time.Since(begin).Round(time.Millisecond))
	if code == 0 || !kerr.IsRetriable(kerr.ErrorForCode(code)) {
		t.Error("InitProducerID did not return a retriable error")
	}

	began := make(chan error, 1)
	c := k.Client(k.Cluster.Nodes[:1], kgo.RequestTimeoutOverhead(clustertest.AnswerTime), kgo.RetryTimeout(0))
	go func() { began <- c.ProduceSync(k.Context, &kgo.Record{Topic: "t", Value: []byte("y")}).FirstErr() }()
	metadata, topic := kmsg.NewPtrMetadataRequest(), "t"
	metadata.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	if answer := exchange[*kmsg.MetadataResponse](w, metadata, 12).Topics[0].ErrorCode; answer == 0 ||
		!kerr.IsRetriable(kerr.ErrorForCode(answer)) {
		t.Errorf("metadata = %v, want a retriable error", kerr.ErrorForCode(answer))
	}

	harness.Must(t, k.Cluster.Nodes[1].Run())
	wait.Equal(wait.Within(t, clustertest.RecoveryTimeout), "it goes on", 0, func() int16 {
		code, _ := w.produceOne("t", id)
		return code
	})

	if err := harness.Receive(t, began); err != nil {
		t.Errorf("produce from a client that connected without a quorum: %v", err)
	}
}
