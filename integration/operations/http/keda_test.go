package http

import (
	"fmt"
	"net/url"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// These tests make the requests of KEDA 2.18's scalers for RabbitMQ and Kafka.

// scaledQueue is what the rabbitmq scaler reads of a queue. It fails on a count that is no integer.
type scaledQueue struct {
	Messages int `json:"messages"`
	Ready    int `json:"messages_ready"`
	Unacked  int `json:"messages_unacknowledged"`
	Stats    struct {
		Publish    struct{ Rate float64 } `json:"publish_details"`
		DeliverGet struct{ Rate float64 } `json:"deliver_get_details"`
	} `json:"message_stats"`
}

type scaledPage struct {
	Items     []scaledQueue `json:"items"`
	PageCount int           `json:"page_count"`
}

func queuesMatching(t *testing.T, pattern string, pageSize int) scaledPage {
	t.Helper()
	const format = "queues/%%2F?page=1&use_regex=true&pagination=false&name=%s&page_size=%d"
	return harness.Get[scaledPage](t, shared.API(), fmt.Sprintf(format, url.QueryEscape(pattern), pageSize))
}

func TestKEDAReadsQueueLengths(t *testing.T) {
	t.Parallel()
	name := harness.Name("keda")
	_, ch := shared.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	for _, queue := range []string{name + ".a", name + ".b"} {
		_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
		harness.Must(t, err)
		for range 3 {
			harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{})
		}
		_, _, err = ch.Get(queue, false)
		harness.Must(t, err)
	}

	// With protocol amqp, the declaration has neither the flags nor the arguments of the queue.
	declared, err := ch.QueueDeclarePassive(name+".a", false, false, false, false, amqp.Table{})
	harness.Must(t, err)
	if declared.Messages != 2 {
		t.Errorf("messages in a passive declaration: got %d, want 2", declared.Messages)
	}

	page := queuesMatching(t, `^`+name+`\.[ab]$`, 100)
	if page.PageCount != 1 || len(page.Items) != 2 {
		t.Fatalf("queues that match: got %+v, want two on one page", page)
	}

	for _, q := range append(page.Items, harness.Get[scaledQueue](t, shared.API(), "queues/%2F/"+name+".a")) {
		if q.Messages != 3 || q.Ready != 2 || q.Unacked != 1 {
			t.Errorf("counts: got %+v, want 3 messages, 2 ready and 1 unacknowledged", q)
		}
	}

	// The scaler reports an error instead of a partial sum if there are more pages.
	if page := queuesMatching(t, name+`\.`, 1); page.PageCount != 2 {
		t.Errorf("pages of one queue: got %d, want 2", page.PageCount)
	}
	if page := queuesMatching(t, name+"-missing", 100); page.PageCount > 1 || len(page.Items) != 0 {
		t.Errorf("queues that match nothing: got %+v, want none", page)
	}
}

func TestKEDAReadsQueueRates(t *testing.T) {
	t.Parallel()
	name := harness.Name("keda-rates")
	_, ch := shared.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, name)
	moving := func(q scaledQueue) bool { return q.Stats.Publish.Rate > 0 && q.Stats.DeliverGet.Rate > 0 }

	wait.For(t, "publish and delivery rates of the queue and in the list", func() bool {
		harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{})
		_, _, err := ch.Get(name, true)
		harness.Must(t, err)
		listed := queuesMatching(t, "^"+name+"$", 100).Items
		return len(listed) == 1 && moving(listed[0]) && moving(harness.Get[scaledQueue](t, shared.API(), "queues/%2F/"+name))
	})
}

// The kafka scaler sends Metadata, FindCoordinator, OffsetFetch and ListOffsets, by default in the versions of Kafka 1.0.
func TestKEDAReadsConsumerGroupLag(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	name := harness.Name("keda-lag")
	shared.API().Must(t, "PUT", "topics/%2F/"+name, object{"partitions": 2})
	worker := shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))

	for _, partition := range []int32{0, 0, 0, 1} {
		harness.Must(t, worker.ProduceSync(ctx, &kgo.Record{Topic: name, Partition: partition}).FirstErr())
	}
	scaler := kadm.NewClient(shared.DialKafka(t, kgo.MaxVersions(kversion.V1_0_0())))
	check := func(partition int32, wantCommitted, wantEnd int64) {
		t.Helper()
		committed, err := scaler.FetchOffsetsForTopics(ctx, name, name)
		harness.Must(t, err)
		harness.Must(t, committed.Error())
		ends, err := scaler.ListEndOffsets(ctx, name)
		harness.Must(t, err)
		harness.Must(t, ends.Error())

		if at, end := committed[name][partition].At, ends[name][partition].Offset; at != wantCommitted || end != wantEnd {
			t.Errorf("partition %d: got committed offset %d and end %d, want %d and %d",
				partition, at, end, wantCommitted, wantEnd)
		}
	}

	// A deployment that is scaled to zero has no group yet.
	check(0, -1, 3)
	var offsets kadm.Offsets
	offsets.AddOffset(name, 0, 1, -1)
	harness.Must(t, kadm.NewClient(worker).CommitAllOffsets(ctx, name, offsets))
	check(0, 1, 3)
	check(1, -1, 1)

	// Without a topic in its trigger, the scaler takes the topics from the group's offsets.
	all, err := scaler.FetchOffsets(ctx, name)
	harness.Must(t, err)
	if len(all) != 1 || all[name][0].At != 1 {
		t.Errorf("all offsets of the group: got %+v, want offset 1 of %s", all, name)
	}
}
