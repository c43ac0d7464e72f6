package names

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// An action changes a name on the broker and in the model.
type action struct {
	name string
	do   func(*history)
}

func (a action) String() string { return a.name }

// TestOnlyOwnersDeleteRecords creates, declares, reads, configures and deletes one name in every
// order, and writes a record after each step. The log, the queue and every reader must then hold
// exactly what docs/concepts.md says. It runs a fixed sample of the 2,160 orders, and
// `make test-orders` runs them all.
func TestOnlyOwnersDeleteRecords(t *testing.T) {
	declare := action{"declare", (*history).declareQueue}
	deleteQueue := action{"delete-queue", (*history).deleteQueue}
	creates := []action{{"publish", (*history).publishAMQP}, {"create-topic", (*history).createTopic}}
	configures := []action{{"alter-config", (*history).alterConfig}, {"put", (*history).putTopic}}
	readers := []struct{ add, remove action }{
		{action{"commit", (*history).commit}, action{"delete-group", (*history).deleteGroup}},
		{action{"share", (*history).declareShare}, action{"delete-share", (*history).deleteShare}},
		{action{"subscribe", (*history).subscribe}, action{"unsubscribe", (*history).unsubscribe}},
	}

	conn, _ := shared.DialAMQP(t)
	// Requests name their topics and go to the broker directly, so no metadata is cached.
	kafka := full.kafka(t, kgo.MaxVersions(kversion.V3_0_0())).SeedBrokers()[0]
	device := full.connect(t, harness.Name("writer"), true)
	sample, oneIn := rand.New(rand.NewPCG(1, 1)), sampling(60)

	for _, create := range creates {
		for _, reader := range readers {
			for _, remove := range []action{deleteQueue, {"delete-topic", (*history).deleteTopic}, reader.remove} {
				configure := configures[0]
				configures = append(configures[1:], configure)
				for _, order := range permutations([]action{create, declare, reader.add, configure, remove}) {
					if sample.IntN(oneIn) != 0 {
						continue
					}
					t.Run(strings.ReplaceAll(strings.Trim(fmt.Sprint(order), "[]"), " ", ","), func(t *testing.T) {
						t.Parallel()
						h := &history{t: t, name: harness.Name("ledger"), conn: conn, kafka: kafka, device: device}
						h.run(order...)
						h.checkRecords()
						h.run(deleteQueue, declare, deleteQueue, reader.remove)
						h.checkRecords()
					})
				}
			}
		}
	}
}

func permutations[T any](items []T) (all [][]T) {
	if len(items) == 1 {
		return [][]T{items}
	}
	for i, first := range items {
		for _, rest := range permutations(slices.Concat(items[:i], items[i+1:])) {
			all = append(all, append([]T{first}, rest...))
		}
	}
	return all
}

// A topicModel is the expected state of a topic. The zero value is a missing topic.
type topicModel struct {
	exists       bool
	permanent    bool // only its deletion as a topic removes it
	queueDeleted bool
	undeclared   bool // only a publish has created the queue
	committed    bool // a consumer group has an offset in it
	log          []string
	queue, share *backlog // nil if missing
}

type backlog struct{ bodies []string }

func (b *backlog) add(body string) {
	if b != nil {
		b.bodies = append(b.bodies, body)
	}
}

// A history applies actions to one name.
type history struct {
	t      *testing.T
	name   string
	conn   *amqp.Connection
	kafka  *kgo.Broker
	device *session

	topicModel
	tombstone  bool // a publish does not create the queue
	subscriber *session
	stored     *backlog // of subscriber, which is offline
	written    int
	step       string
}

func (h *history) run(actions ...action) {
	for _, a := range actions {
		h.step = a.name
		a.do(h)
		h.checkCounts()
		if h.exists && h.written%2 == 0 {
			h.publishAMQP()
		} else if h.exists {
			harness.WaitToken(h.t, h.device.Publish(h.name, 1, false, h.nextRecord()))
		}
	}
}

// nextRecord adds a record to the model and returns its body.
func (h *history) nextRecord() string {
	h.written++
	body := strconv.Itoa(h.written)
	if h.exists {
		h.log = append(h.log, body)
	}
	h.queue.add(body)
	h.share.add(body)
	h.stored.add(body)
	return body
}

// withChannel calls fn with a new channel, because an AMQP error closes it.
func (h *history) withChannel(fn func(*amqp.Channel) error) {
	h.t.Helper()
	ch, err := h.conn.Channel()
	harness.Must(h.t, err)
	defer ch.Close()
	if err := fn(ch); err != nil {
		h.t.Fatalf("%s: %v", h.step, err)
	}
}

func (h *history) request(req kmsg.Request) kmsg.Response {
	h.t.Helper()
	resp, err := h.kafka.Request(limited(h.t), req)
	harness.Must(h.t, err)
	return resp
}

// wantCode checks that a Kafka error code is refusal if refused is set, and 0 otherwise.
func (h *history) wantCode(code int16, refused bool, refusal *kerr.Error) {
	h.t.Helper()
	var want error
	if refused {
		want = refusal
	}
	if got := kerr.ErrorForCode(code); !errors.Is(got, want) {
		h.t.Fatalf("%s: got %v, want %v", h.step, got, want)
	}
}

func (h *history) publishAMQP() {
	if !h.exists && !h.tombstone {
		h.topicModel = topicModel{exists: true, undeclared: true, queue: &backlog{}}
	}
	h.withChannel(func(ch *amqp.Channel) error {
		harness.Must(h.t, ch.Confirm(false))
		harness.PublishConfirmed(h.t, ch, "", h.name, amqp.Publishing{Body: []byte(h.nextRecord())})
		return nil
	})
}

func (h *history) declare(queue string) {
	h.withChannel(func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare(queue, true, false, false, false, nil)
		return err
	})
}

func (h *history) delete(queue string) {
	h.withChannel(func(ch *amqp.Channel) error {
		_, err := ch.QueueDelete(queue, false, false, false)
		return err
	})
}

func (h *history) declareQueue() {
	h.declare(h.name)
	h.exists = true
	h.undeclared = false
	switch {
	case h.queue != nil:
	case h.queueDeleted:
		h.queue = &backlog{}
	default:
		h.queue = &backlog{slices.Clone(h.log)}
	}
}

func (h *history) deleteQueue() {
	h.delete(h.name)
	if h.queue != nil {
		h.queue = nil
		h.queueDeleted = true
		h.tombstone = true
		h.dropIfUnused()
	}
}

// dropIfUnused updates the model after the deletion of a share group.
func (h *history) dropIfUnused() {
	if h.queue != nil {
		return
	}
	h.permanent = h.permanent || h.committed
	if !h.permanent && h.share == nil {
		h.topicModel = topicModel{}
	}
}

func (h *history) shareName() string { return "$share/audit/" + h.name }

func (h *history) declareShare() {
	if h.exists { // otherwise the group would read the MQTT topic, as subscribe does
		h.declare(h.shareName())
		h.share = &backlog{}
	}
}

func (h *history) deleteShare() {
	h.delete(h.shareName())
	if h.share != nil {
		h.share = nil
		h.dropIfUnused()
	}
}

func (h *history) createTopic() {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: h.name, NumPartitions: 1, ReplicationFactor: 1}}
	h.wantCode(h.request(req).(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode, h.exists, kerr.TopicAlreadyExists)
	if !h.exists {
		h.topicModel = topicModel{exists: true, permanent: true}
	}
}

func (h *history) deleteTopic() {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &h.name}}
	code := h.request(req).(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode
	if h.share != nil || h.queue != nil && len(h.queue.bodies) > 0 {
		h.wantCode(code, true, kerr.PolicyViolation)
		return
	}

	h.wantCode(code, !h.exists, kerr.UnknownTopicOrPartition)
	h.topicModel = topicModel{}
}

func (h *history) alterConfig() {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: h.name,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("-1")}},
	}}

	h.wantCode(h.request(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode,
		!h.exists, kerr.UnknownTopicOrPartition)
	h.permanent = h.exists
}

func (h *history) putTopic() {
	full.api().Must(h.t, http.MethodPut, "topics/%2F/"+h.name, object{"retention_ms": -1})
	h.exists = true
	h.permanent = true
}

func (h *history) commit() {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = h.name
	req.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic:      h.name,
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}},
	}}

	h.wantCode(h.request(req).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode,
		!h.exists, kerr.UnknownTopicOrPartition)
	h.committed = h.exists
}

func (h *history) deleteGroup() {
	if h.committed {
		req := kmsg.NewPtrDeleteGroupsRequest()
		req.Groups = []string{h.name}
		h.wantCode(h.request(req).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode, false, nil)
		h.committed = false
	}
}

func (h *history) subscribe() {
	h.subscriber = full.subscriber(h.t, h.name, false)
	h.subscriber.Disconnect(1000)
	h.stored = &backlog{}
}

// unsubscribe checks the subscriber's backlog and ends its subscription.
func (h *history) unsubscribe() {
	if h.stored == nil {
		return
	}
	h.subscriber.dial(h.t)
	equal(h.t, "messages of the MQTT session", h.subscriber.await(h.t, h.stored.bodies...), h.stored.bodies...)
	harness.WaitToken(h.t, h.subscriber.Unsubscribe(h.name))
	h.stored = nil
}

// checkCounts compares the broker with the model. It reads no record, which would be a use.
func (h *history) checkCounts() {
	for timestamp, want := range map[int64]int{-2: 0, -1: len(h.log)} { // the start and the end
		req := kmsg.NewPtrListOffsetsRequest()
		req.Topics = []kmsg.ListOffsetsRequestTopic{{
			Topic:      h.name,
			Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: timestamp}},
		}}

		got := h.request(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
		h.wantCode(got.ErrorCode, !h.exists, kerr.UnknownTopicOrPartition)
		if h.exists && got.Offset != int64(want) {
			h.t.Fatalf("offset at %d after %s: got %d, want %d", timestamp, h.step, got.Offset, want)
		}
	}
	for queue, want := range map[string]*backlog{h.name: h.queue, h.shareName(): h.share} {
		if want == nil {
			continue
		}
		h.withChannel(func(ch *amqp.Channel) error {
			q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
			if e, ok := errors.AsType[*amqp.Error](err); ok && e.Code == amqp.NotFound && queue == h.name && h.undeclared {
				return nil // it is provisional; its messages are counted once it is declared
			}
			if err == nil && q.Messages != len(want.bodies) {
				return fmt.Errorf("%s has %d messages, want %d", queue, q.Messages, len(want.bodies))
			}
			return err
		})
	}
}

// checkRecords compares the topic's records with the model.
func (h *history) checkRecords() {
	if !h.exists {
		return
	}
	req := kmsg.NewPtrFetchRequest()
	partition := kmsg.NewFetchRequestTopicPartition()

	partition.PartitionMaxBytes = 1 << 20
	req.Topics = []kmsg.FetchRequestTopic{{Topic: h.name, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	resp := h.request(req).(*kmsg.FetchResponse)
	fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Topic: h.name},
		&resp.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	harness.Must(h.t, fetched.Err)
	var got []string
	for _, r := range fetched.Records {
		got = append(got, string(r.Value))
	}
	equal(h.t, "records after "+h.step, got, h.log...)
}

func TestGroupMemberWithoutOffsetsKeepsTopic(t *testing.T) {
	name := harness.Name("orders/eu")
	harness.Must(t, full.enqueue(t, name, "order"))
	member := full.kafka(t, kgo.ConsumerGroup(harness.Name("billing")),
		kgo.ConsumeTopics(kafkaName(name)), kgo.DisableAutoCommit(),
		kgo.FetchMaxWait(50*time.Millisecond))
	_, err := harness.Records(limited(t), member, 1)
	harness.Must(t, err)
	_, err = full.channel(t).QueueDelete(name, false, false, false)
	harness.Must(t, err)
	equal(t, "records after the queue's deletion", full.fetch(t, name), "order")
}

func TestDeletionPreviewStatesWhatIsLost(t *testing.T) {
	name := harness.Name("orders")
	harness.Declare(t, full.channel(t), name, name)
	harness.Must(t, full.enqueue(t, name, "acknowledged"))
	full.drain(t, name)
	harness.Must(t, full.enqueue(t, name, "waiting"))
	check := func(want object) {
		t.Helper()
		var got object
		shared.API().Get(t, "queues/%2F/"+name+"/deletion", &got)
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("preview: got %v, want %v", got, want)
		}
	}

	check(object{"topic": name, "deletes_topic": true, "bindings": 1, "log_messages": 2, "messages": 1, "consumers": 0})
	full.api().Must(t, http.MethodPut, "topics/%2F/"+name, object{})
	check(object{"topic": name, "deletes_topic": false, "bindings": 0, "log_messages": 2, "messages": 1, "consumers": 0})
}

func TestPutSetsRetentionOfExistingTopic(t *testing.T) {
	topic, queue := harness.Name("topic"), harness.Name("queue")
	_, err := kadm.NewClient(full.kafka(t)).CreateTopic(limited(t), 3, 1, nil, topic)
	harness.Must(t, err)
	harness.Must(t, full.declare(t, queue, amqp.Table{"x-retention": "36h"}))
	for _, name := range []string{topic, queue} {
		path := "topics/%2F/" + name
		for _, want := range []time.Duration{time.Hour, 30 * 24 * time.Hour, -time.Millisecond} {
			full.api().Must(t, http.MethodPut, path, object{"retention_ms": want.Milliseconds()})
			full.api().Must(t, http.MethodPut, path, object{}) // changes nothing
			var got struct {
				Retention int64 `json:"retention_ms"`
			}
			shared.API().Get(t, path, &got)

			if overKafka := retention(t, name); got.Retention != want.Milliseconds() || overKafka != want {
				t.Errorf("retention of %s: got %d ms over HTTP and %v over Kafka, want %v", name, got.Retention, overKafka, want)
			}
		}
	}

	status, _ := shared.API().With("If-None-Match", "*").Call(t, http.MethodPut, "topics/%2F/"+topic, `{"retention_ms":1}`)
	if got := retention(t, topic); status != http.StatusPreconditionFailed || got >= 0 {
		t.Errorf("PUT with If-None-Match: got status %d and retention %v, want 412 and unlimited", status, got)
	}
}

// Non-durable is the default of most AMQP clients, which know nothing of a topic's other readers.
func TestKafkaReaderDoesNotLockOutNonDurableQueue(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		name := harness.Name("orders")
		harness.Must(t, full.enqueue(t, name, "order"))
		member := full.kafka(t, kgo.ConsumerGroup(harness.Name("billing")),
			kgo.ConsumeTopics(name), kgo.FetchMaxWait(50*time.Millisecond))
		_, err := harness.Records(limited(t), member, 1)
		harness.Must(t, err)
		ch := full.channel(t)
		want := 1
		if deleted {
			_, err = ch.QueueDelete(name, false, false, false)
			harness.Must(t, err)
			want = 0
		}

		for range 2 {
			q, err := ch.QueueDeclare(name, false, false, false, false, nil)
			if err != nil || q.Messages != want {
				t.Fatalf("non-durable declaration (deleted before: %v): got %d messages and error %v, want %d",
					deleted, q.Messages, err, want)
			}
		}

		equal(t, "records under the non-durable queue", full.fetch(t, name), "order")
		_, err = ch.QueueDelete(name, false, false, false)
		harness.Must(t, err)
		equal(t, "records after its deletion", full.fetch(t, name), "order")
	}
}

func TestKafkaTopicAcceptsNonDurableQueue(t *testing.T) {
	name := harness.Name("orders")
	harness.Must(t, full.produce(t, name, "order"))
	ch := full.channel(t)
	for range 2 {
		q, err := ch.QueueDeclare(name, false, false, false, false, nil)
		if err != nil || q.Messages != 1 {
			t.Fatalf("non-durable declaration: got %d messages and error %v, want 1", q.Messages, err)
		}
	}

	harness.Must(t, full.produce(t, name, "next"))
	equal(t, "messages of the queue", full.drain(t, name), "order", "next")
	equal(t, "records under the non-durable queue", full.fetch(t, name), "order", "next")

	_, err := ch.QueueDelete(name, false, false, false)
	harness.Must(t, err)
	equal(t, "records after its deletion", full.fetch(t, name), "order", "next")
}
