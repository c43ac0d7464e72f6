package mixed

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	batchformat "github.com/trivium-mq/trivium/storage/record"
)

// singleMessages is a node with a topic of one partition, to which an AMQP client publishes one message at a time.
type singleMessages struct {
	t *testing.T
	*harness.Broker
}

const singleCount = 40

func startSingleMessages(t *testing.T) singleMessages {
	t.Parallel()
	s := singleMessages{t, harness.StartAlone(t)}
	_, err := kadm.NewClient(s.DialKafka(t)).CreateTopic(t.Context(), 1, 1, nil, "single")
	harness.Must(t, err)
	return s
}

func singleBody(i int) []byte { return fmt.Appendf(nil, "message-%02d", i) }

func (s singleMessages) publish(queue string) {
	_, ch := s.DialAMQP(s.t)
	harness.Must(s.t, ch.Confirm(false))
	for i := range singleCount {
		harness.PublishConfirmed(s.t, ch, "", queue, amqp.Publishing{Body: singleBody(i), DeliveryMode: amqp.Persistent})
	}
}

// flush restarts the node, because a clean stop writes the log to a segment if it has at least 1 MiB.
func (s singleMessages) flush() {
	_, ch := s.DialAMQP(s.t)
	harness.Must(s.t, ch.Confirm(false))
	harness.Declare(s.t, ch, "padding")
	harness.PublishConfirmed(s.t, ch, "", "padding", amqp.Publishing{Body: harness.Incompressible(1 << 20)})

	s.Stop()
	s.Run()
}

// fetcher returns a function that fetches from the topic, always on the same connection.
func (s singleMessages) fetcher(options ...kgo.Opt) func(offset int64, maxBytes int32) kmsg.FetchResponseTopicPartition {
	node := s.DialKafka(s.t, append(options, kgo.MaxVersions(kversion.V2_8_0()))...).SeedBrokers()[0]
	return func(offset int64, maxBytes int32) kmsg.FetchResponseTopicPartition {
		part := kmsg.NewFetchRequestTopicPartition()
		part.FetchOffset = offset
		part.PartitionMaxBytes = maxBytes
		req := kmsg.NewPtrFetchRequest()
		req.Topics = []kmsg.FetchRequestTopic{{Topic: "single", Partitions: []kmsg.FetchRequestTopicPartition{part}}}

		resp, err := req.RequestWith(s.t.Context(), node)
		harness.Must(s.t, err)
		return resp.Topics[0].Partitions[0]
	}
}

func (s singleMessages) countBatches(run []byte) (count int) {
	for ; len(run) > 0; count++ {
		batch, rest, err := batchformat.Split(run)
		harness.Must(s.t, err)
		harness.Must(s.t, batchformat.CheckCRC(batch))
		run = rest
	}
	return count
}

func (s singleMessages) deleteBelow(offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("single", 0, offset, -1)
	deleted, err := kadm.NewClient(s.DialKafka(s.t)).DeleteRecords(s.t.Context(), offsets)
	harness.Must(s.t, err)
	harness.Must(s.t, deleted.Error())
}

func TestFetchOfAJoinedBatchHasNoDeletedOrEarlierRecord(t *testing.T) {
	s := startSingleMessages(t)
	s.publish("single")
	s.flush()
	fetch := s.fetcher()
	if got := s.countBatches(fetch(0, 1<<20).RecordBatches); got >= singleCount {
		t.Fatalf("got %d batches for %d messages, want fewer", got, singleCount)
	}

	s.deleteBelow(17)
	for _, offset := range []int{17, 18} {
		raw := fetch(int64(offset), 1<<20).RecordBatches
		s.countBatches(raw)
		for i := range singleCount {
			if got, want := bytes.Contains(raw, singleBody(i)), i >= offset; got != want {
				t.Errorf("the response from offset %d has message %d = %v, want %v", offset, i, got, want)
			}
		}
	}
}

func TestBatchesBehindAnOpenTransactionAreNotJoined(t *testing.T) {
	s := startSingleMessages(t)
	producer := s.DialKafka(t, kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	harness.Must(t, producer.BeginTransaction())
	harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "single"}).FirstErr())

	s.publish("single")
	s.flush()

	if got := s.countBatches(s.fetcher()(1, 1<<20).RecordBatches); got != singleCount {
		t.Errorf("got %d batches, want %d", got, singleCount)
	}
}

func TestLimitInBytesDropsSingleMessagesOfAJoinedBatch(t *testing.T) {
	s := startSingleMessages(t)
	_, ch := s.DialAMQP(t)
	limits := amqp.Table{"x-max-length-bytes": (singleCount + 7) * len(singleBody(0)), "x-message-ttl": 3_600_000}
	_, err := ch.QueueDeclare("limited", true, false, false, false, limits)
	harness.Must(t, err)

	s.publish("limited")
	s.flush()
	s.publish("limited")

	_, ch = s.DialAMQP(t)
	head, _, err := ch.Get("limited", true)
	harness.Must(t, err)
	if want := singleBody(singleCount - 7); !bytes.Equal(head.Body, want) {
		t.Errorf("the first message is %q, want %q", head.Body, want)
	}
}

func TestRecordsThatWereReadAheadAreCheckedAgain(t *testing.T) {
	s := startSingleMessages(t)
	s.publish("single")
	s.API().Must(t, http.MethodPut, "/api/users/reader", `{"password":"reader-password","tags":""}`)
	s.API().Must(t, http.MethodPut, "/api/permissions/%2F/reader", `{"configure":"","write":"","read":".*"}`)
	login := kgo.SASL(plain.Auth{User: "reader", Pass: "reader-password"}.AsMechanism())
	revoke := func() {
		s.API().Must(t, http.MethodPut, "/api/permissions/%2F/reader", `{"configure":"","write":"","read":"^other$"}`)
	}

	for _, c := range []struct {
		offset int64
		change func()
		want   *kerr.Error
	}{
		{0, func() { s.deleteBelow(2) }, kerr.OffsetOutOfRange},
		{2, revoke, kerr.TopicAuthorizationFailed},
	} {
		fetch := s.fetcher(login)
		harness.Must(t, kerr.ErrorForCode(fetch(c.offset, 1).ErrorCode))
		c.change()

		if got := fetch(c.offset+1, 1); got.ErrorCode != c.want.Code || len(got.RecordBatches) > 0 {
			t.Errorf("got error code %d and %d bytes, want %s and none", got.ErrorCode, len(got.RecordBatches), c.want.Message)
		}
	}
}
