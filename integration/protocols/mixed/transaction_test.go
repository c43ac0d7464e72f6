package mixed

import (
	"fmt"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var transactionCases = []struct {
	name string
	run  func(t *testing.T, consumers, producers harness.Addresses)
}{
	{"AllConsumersSeeOnlyCommitted", testAllConsumersSeeOnlyCommitted},
	{"OpenTransactionHoldsUpQueueOnly", testOpenTransactionHoldsUpQueueOnly},
	{"SubscribersGetWritesInLogOrder", testSubscribersGetWritesInLogOrder},
	{"DepthAndPurgeCoverMessagesBehindTransaction", testDepthAndPurgeCoverMessagesBehindTransaction},
}

func TestTransactionVisibilityOnOneNode(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	for _, tc := range transactionCases {
		t.Run(tc.name, func(t *testing.T) { tc.run(t, at, at) })
	}
}

func TestTransactionVisibilityOnThreeNodes(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(harness.Timeout))
	for _, tc := range transactionCases {
		t.Run(tc.name, func(t *testing.T) { tc.run(t, c.Nodes[1].Addresses, c.Nodes[2].Addresses) })
	}
	harness.Must(t, c.SameChecksums(harness.Timeout))
}

// beginTransaction writes the values to each topic and leaves the transaction open.
func beginTransaction(t *testing.T, k *kgo.Client, topics []string, values ...string) {
	t.Helper()
	harness.Must(t, k.BeginTransaction())
	for _, value := range values {
		for _, topic := range topics {
			harness.Must(t, k.ProduceSync(within(t), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
		}
	}
}

// A valueReader returns the next value that a consumer receives.
type valueReader func() string

func amqpValues(t *testing.T, at harness.Addresses, queue string, args amqp.Table) valueReader {
	t.Helper()
	_, ch := at.DialAMQP(t)
	harness.Must(t, ch.Qos(100, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, args)
	harness.Must(t, err)
	return func() string { return string(harness.Receive(t, deliveries).Body) }
}

func mqttValues(t *testing.T, at harness.Addresses, clean bool, filter string) valueReader {
	t.Helper()
	values := make(chan string, 100)
	c := at.DialMQTT(t, harness.Name("reader"), func(o *mqtt.ClientOptions) {
		o.SetCleanSession(clean).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { values <- string(m.Payload()) })
	})
	harness.WaitToken(t, c.Subscribe(filter, 1, nil))
	return func() string { return harness.Receive(t, values) }
}

func kafkaValues(t *testing.T, at harness.Addresses, opts ...kgo.Opt) valueReader {
	t.Helper()
	k := at.DialKafka(t, opts...)

	var records []*kgo.Record
	return func() string {
		if len(records) == 0 {
			var err error
			records, err = harness.Records(within(t), k, 1)
			harness.Must(t, err)
		}
		value := string(records[0].Value)
		records = records[1:]
		return value
	}
}

func testAllConsumersSeeOnlyCommitted(t *testing.T, at, backend harness.Addresses) {
	ch := channelAs(t, backend, "guest")
	harness.Declare(t, ch, "orders")
	harness.Declare(t, ch, "jobs")
	_, err := ch.QueueDeclare("events", true, false, false, false, amqp.Table{"x-queue-type": "stream"})
	harness.Must(t, err)

	for _, topic := range []string{"prices", "tasks"} {
		backend.API().Must(t, "PUT", "/api/topics/%2F/"+topic, `{"partitions": 1}`)
	}
	backend.API().Must(t, "PUT", "/api/routes/%2F/prices", `{"topic": "prices", "template": "routed/prices"}`)
	harness.Declare(t, ch, "shared")

	committed := kgo.FetchIsolationLevel(kgo.ReadCommitted())
	readers := map[string]valueReader{
		"AMQP queue":              amqpValues(t, at, "orders", nil),
		"AMQP share group":        amqpValues(t, at, "$share/amqp/tasks", nil),
		"AMQP stream":             amqpValues(t, at, "events", amqp.Table{"x-stream-offset": "first"}),
		"MQTT clean session":      mqttValues(t, at, true, "prices"),
		"MQTT persistent session": mqttValues(t, at, false, "prices"),
		"MQTT $share":             mqttValues(t, at, false, "$share/mqtt/prices"),
		"MQTT $queue":             mqttValues(t, at, true, "$queue/jobs"),
		"route":                   mqttValues(t, at, false, "routed/#"),
		"Kafka share consumer":    kafkaValues(t, at, kgo.ShareGroup("shared"), kgo.ConsumeTopics("shared")),
		"Kafka consumer":          kafkaValues(t, at, committed, kgo.ConsumeTopics("prices")),
	}

	expect := func(values ...string) {
		t.Helper()
		for name, next := range readers {
			for _, want := range values {
				if got := next(); got != want {
					t.Fatalf("%s: got %q, want %q", name, got, want)
				}
			}
		}
	}

	topics := []string{"orders", "jobs", "events", "prices", "tasks", "shared"}
	first := backend.DialKafka(t, kgo.TransactionalID("first"))
	second := backend.DialKafka(t, kgo.TransactionalID("second"))
	beginTransaction(t, first, topics, "aborted", "aborted")
	beginTransaction(t, second, topics, "a", "b")
	harness.Must(t, second.EndTransaction(within(t), kgo.TryCommit))
	harness.Must(t, first.EndTransaction(within(t), kgo.TryAbort))
	beginTransaction(t, first, topics, "c")
	harness.Must(t, first.EndTransaction(within(t), kgo.TryCommit))
	beginTransaction(t, first, topics, "aborted")

	expect("a", "b", "c")
	harness.Must(t, first.EndTransaction(within(t), kgo.TryAbort))
	beginTransaction(t, second, topics, "d")
	harness.Must(t, second.EndTransaction(within(t), kgo.TryCommit))
	expect("d")

	readers = map[string]valueReader{
		"late AMQP stream": amqpValues(t, at, "events", amqp.Table{"x-stream-offset": "first"}),
	}

	// The nodes lead, follow or only forward, and each response holds one batch or all.
	for i, node := range []harness.Addresses{at, backend} {
		for _, size := range []int32{1, 1 << 20} {
			readers[fmt.Sprintf("Kafka consumer %d of %d bytes",
				i, size)] = kafkaValues(t, node, committed, kgo.ConsumeTopics("events"), kgo.FetchMaxPartitionBytes(size))
		}
	}
	expect("a", "b", "c", "d")
}

func testOpenTransactionHoldsUpQueueOnly(t *testing.T, at, backend harness.Addresses) {
	ch := channelAs(t, at, "guest")
	harness.Declare(t, ch, "held")
	device := mqttValues(t, at, false, "held")
	k := backend.DialKafka(t, kgo.TransactionalID("holder"))
	beginTransaction(t, k, []string{"held"}, "aborted")
	connectAs(t, at, "guest", "sensor").publish(&paho.Publish{Topic: "held", QoS: 1, Payload: []byte("mqtt")}, 0)

	if got := device(); got != "mqtt" {
		t.Fatalf("MQTT subscriber during a transaction: got %q, want mqtt", got)
	}
	if d, ok, err := ch.Get("held", true); ok || err != nil {
		t.Fatalf("basic.get during a transaction = %q, %v, want no message", d.Body, err)
	}

	offsets, err := kadm.NewClient(k).ListCommittedOffsets(within(t), "held")
	harness.Must(t, err)
	if got := offsets["held"][0]; got.Offset != 0 || got.Err != nil {
		t.Errorf("last stable offset = %+v, want 0", got)
	}

	if at == backend { // only the leader has the metric
		const want = `trivium_topic_open_transaction_messages{topic="held",transactional_id="holder",vhost="/"} 2`
		wait.Contains(t, "a metric names the transaction", want, func() string {
			return at.Leader().API().Must(t, "GET", "/metrics", "")
		})
	}

	harness.Must(t, k.EndTransaction(within(t), kgo.TryAbort))
	beginTransaction(t, k, []string{"held"}, "committed")
	harness.Must(t, k.EndTransaction(within(t), kgo.TryCommit))
	wait.Equal(t, "the queue has two messages", 2, func() int { return ready(t, ch, "held") })
	if d := get(t, ch, "held"); string(d.Body) != "mqtt" {
		t.Errorf("first message = %q, want mqtt", d.Body)
	}
	if n, err := ch.QueuePurge("held", false); n != 1 || err != nil {
		t.Errorf("queue.purge = %d, %v, want 1", n, err)
	}
}

func testSubscribersGetWritesInLogOrder(t *testing.T, at, backend harness.Addresses) {
	ch := channelAs(t, at, "guest")
	harness.Declare(t, ch, "state")
	harness.Must(t, ch.QueueBind("state", "bound", "amq.direct", false, nil))
	readers := map[string]valueReader{
		"clean session":      mqttValues(t, at, true, "state"),
		"persistent session": mqttValues(t, backend, false, "state"),
		"$share":             mqttValues(t, at, false, "$share/g/state"),
	}

	first := backend.DialKafka(t, kgo.TransactionalID("state-1"))
	second := backend.DialKafka(t, kgo.TransactionalID("state-2"))
	topics := []string{"state"}
	beginTransaction(t, first, topics, "1")
	harness.PublishConfirmed(t, ch, "", "state", amqp.Publishing{Body: []byte("2")})
	harness.Must(t, at.DialKafka(t).ProduceSync(within(t), &kgo.Record{Topic: "state", Value: []byte("3")}).FirstErr())
	beginTransaction(t, second, topics, "4")
	harness.Must(t, second.EndTransaction(within(t), kgo.TryCommit))
	beginTransaction(t, second, topics, "aborted")
	harness.PublishConfirmed(t, ch, "amq.direct", "bound", amqp.Publishing{Body: []byte("5")})
	harness.Must(t, first.EndTransaction(within(t), kgo.TryCommit))
	harness.Must(t, second.EndTransaction(within(t), kgo.TryAbort))
	harness.PublishConfirmed(t, ch, "", "state", amqp.Publishing{Body: []byte("6")})
	for name, next := range readers {
		for want := 1; want <= 6; want++ {
			if got := next(); got != fmt.Sprint(want) {
				t.Fatalf("%s: got %q, want %d", name, got, want)
			}
		}
	}
}

func testDepthAndPurgeCoverMessagesBehindTransaction(t *testing.T, at, backend harness.Addresses) {
	slow.Skip(t)
	ch := channelAs(t, at, "guest")
	harness.Declare(t, ch, "behind")
	k := backend.DialKafka(t, kgo.TransactionalID("behind"))
	beginTransaction(t, k, []string{"behind"}, "open")
	if n, err := ch.QueuePurge("behind", false); n != 0 || err != nil {
		t.Fatalf("queue.purge with nothing behind the transaction = %d, %v, want 0", n, err)
	}

	for range 2 {
		harness.PublishConfirmed(t, ch, "", "behind", amqp.Publishing{})
	}
	if n := ready(t, ch, "behind"); n != 2 {
		t.Errorf("depth = %d, want 2", n)
	}
	if _, err := channelAs(t, at, "guest").QueuePurge("behind", false); err == nil ||
		!strings.Contains(err.Error(), "open Kafka transaction") {
		t.Errorf("queue.purge = %v, want a refusal that names the cause", err)
	}

	harness.Must(t, k.EndTransaction(within(t), kgo.TryAbort))
	if n, err := ch.QueuePurge("behind", false); n != 2 || err != nil {
		t.Errorf("queue.purge after the abort = %d, %v, want 2", n, err)
	}
}

func TestWritesBehindTransactionReachSubscribersAfterKill(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	ch := channelAs(t, b.Addresses, "guest")
	harness.Declare(t, ch, "state")
	values := make(chan string, 10)
	persistent := func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { values <- string(m.Payload()) })
	}
	device := b.DialMQTT(t, "device", persistent)
	harness.WaitToken(t, device.Subscribe("state", 1, nil))
	device.Disconnect(1000)
	k := b.DialKafka(t, kgo.TransactionalID("state"))
	beginTransaction(t, k, []string{"state"}, "1")
	harness.PublishConfirmed(t, ch, "", "state", amqp.Publishing{Body: []byte("2"), DeliveryMode: amqp.Persistent})
	harness.Must(t, b.DialKafka(t).ProduceSync(within(t), &kgo.Record{Topic: "state", Value: []byte("3")}).FirstErr())
	b.Kill()
	b.Run()
	harness.Must(t, k.EndTransaction(within(t), kgo.TryCommit))
	b.DialMQTT(t, "device", persistent)
	for want := 1; want <= 3; want++ {
		if got := harness.Receive(t, values); got != fmt.Sprint(want) {
			t.Fatalf("got %q, want %d", got, want)
		}
	}
}
