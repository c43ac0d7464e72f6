package mixed

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// typedHeaders has a field of each kind whose encoding is not text. The delay is for the path "delayed".
var typedHeaders = amqp.Table{
	"order_id":  int32(128),
	"sent_at":   int64(1767225600123),
	"note":      strings.Repeat("x", 200),
	"eta":       nil,
	"timelimit": []any{nil, nil},
	"digest":    []byte{0xff, 0x00},
	"customer":  amqp.Table{"name": "only-in-a-table"},
	"x-delay":   int32(10),
}

// producersHeaders are headers of a Kafka producer that are not text.
var producersHeaders = []kgo.RecordHeader{
	{Key: "own-null"},
	{Key: "own-binary", Value: []byte{0xff, 0x00}},
}

func isText(h kgo.RecordHeader) bool { return h.Value != nil && utf8.Valid(h.Value) }

// headerPaths are the paths on which a message stays in the broker, or crosses only Kafka connections.
func headerPaths() map[string]func(tracePath) {
	paths := map[string]func(tracePath){
		"annotating-shovel": func(p tracePath) {
			p.shovel(map[string]any{"dest-uri": "amqp://", "dest-queue": p.out, "dest-add-forward-headers": true})
		},
	}
	for _, name := range []string{"direct", "dead-letter", "delayed", "route", "local-shovel", "kafka-shovel"} {
		paths[name] = tracePaths[name]
	}
	return paths
}

func TestHeadersThatTheBrokerAddsAreText(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	for name, declare := range headerPaths() {
		t.Run(name, func(t *testing.T) {
			p := tracePath{t: t, at: at, ch: channelAs(t, at, "guest"), in: name, out: name}
			harness.Declare(t, p.ch, p.out)
			if declare != nil {
				p.in = "before-" + name
				declare(p)
			}

			harness.PublishConfirmed(t, p.ch, "", p.in, amqp.Publishing{Body: []byte("amqp"), Headers: typedHeaders})
			sendOverAMQP10(t, at, p.in, map[string]any{"order_id": int64(128), "eta": nil})
			produced := &kgo.Record{Topic: p.in, Value: []byte("kafka"), Headers: producersHeaders}
			harness.Must(t, at.DialKafka(t).ProduceSync(within(t), produced).FirstErr())

			for _, r := range readTopic(t, at, p.out, 3) {
				var want []kgo.RecordHeader
				if string(r.Value) == "kafka" {
					want = producersHeaders
				}
				got := slices.DeleteFunc(r.Headers, isText)
				if len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
					t.Errorf("headers of the message from %s that are not text: got %q, want %q", r.Value, got, want)
				}
			}

			// A Kafka shovel produces as a Kafka client, whose typed headers the broker does not trust.
			if name != "kafka-shovel" {
				checkTypedHeaders(t, p.ch, p.out)
			}
		})
	}
}

func sendOverAMQP10(t *testing.T, at harness.Addresses, queue string, properties map[string]any) {
	conn, session, err := at.OpenAMQP10(t, "guest", "guest")
	harness.Must(t, err)
	defer conn.Close()
	sender, err := session.NewSender(within(t), "/queues/"+queue, nil)
	harness.Must(t, err)

	m := amqp10.NewMessage([]byte("amqp10"))
	m.ApplicationProperties = properties
	harness.Must(t, harness.SendAccepted(within(t), sender, m))
}

// checkTypedHeaders checks that the message from AMQP 0-9-1 in a queue has the types and values of typedHeaders.
func checkTypedHeaders(t *testing.T, ch *amqp.Channel, queue string) {
	deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
	harness.Must(t, err)

	d := harness.Receive(t, deliveries)
	for string(d.Body) != "amqp" {
		d = harness.Receive(t, deliveries)
	}

	for name, want := range typedHeaders {
		got, ok := d.Headers[name]
		if name != "x-delay" && (!ok || !reflect.DeepEqual(got, want)) {
			t.Errorf("header %s over AMQP: got %#v (present: %t), want %#v", name, got, ok, want)
		}
	}
}

func TestSearchFindsTextInsideTypedHeaders(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	ch := channelAs(t, at, "guest")
	harness.Declare(t, ch, "orders")
	harness.PublishConfirmed(t, ch, "", "orders", amqp.Publishing{Body: []byte("amqp"), Headers: typedHeaders})
	sendOverAMQP10(t, at, "orders", map[string]any{"digest": []byte("only-in-a-section")})

	for text, offset := range map[string]int{"only-in-a-table": 0, "only-in-a-section": 1} {
		harness.ExpectOutput(t, 0, []string{"find", text, "--url", "http://" + at.HTTP}, fmt.Sprint("partition 0, offset ", offset))
	}
}

// BenchmarkCeleryHeaders publishes and consumes tasks with the headers of Celery 5. TRIVIUM_BIN selects the broker.
func BenchmarkCeleryHeaders(b *testing.B) {
	const id = "0b1c7f0e-5a54-4f7e-9d0c-3b8a6c2e91d4"
	task := amqp.Publishing{
		DeliveryMode:  amqp.Persistent,
		ContentType:   "application/json",
		CorrelationId: id,
		Body:          []byte(`[[2, 2], {}, {"callbacks": null, "errbacks": null, "chain": null, "chord": null}]`),
		Headers: amqp.Table{
			"lang":            "py",
			"task":            "tasks.add",
			"id":              id,
			"root_id":         id,
			"origin":          "gen1234@worker-1",
			"argsrepr":        "(2, 2)",
			"kwargsrepr":      "{}",
			"retries":         int32(0),
			"ignore_result":   false,
			"shadow":          nil,
			"eta":             nil,
			"expires":         nil,
			"group":           nil,
			"group_index":     nil,
			"parent_id":       nil,
			"timelimit":       []any{nil, nil},
			"stamped_headers": nil,
			"stamps":          amqp.Table{},
		},
	}

	broker := harness.Start(b)
	_, publisher := broker.DialAMQP(b)
	_, consumer := broker.DialAMQP(b)
	harness.Declare(b, publisher, "celery")
	deliveries, err := consumer.Consume("celery", "", true, false, false, false, nil)
	harness.Must(b, err)

	const batch = 1000
	messages := 0.0
	cpuBefore := broker.Metric(b, "process_cpu_seconds_total")
	for b.Loop() {
		for range batch {
			harness.Must(b, publisher.Publish("", "celery", false, false, task))
		}
		for range batch {
			<-deliveries
		}
		messages += batch
	}

	cpu := time.Duration((broker.Metric(b, "process_cpu_seconds_total") - cpuBefore) * float64(time.Second))
	b.ReportMetric(messages/b.Elapsed().Seconds(), "msg/s")
	b.ReportMetric(float64(cpu.Nanoseconds())/messages, "broker-ns/msg")
	b.ReportMetric(broker.Metric(b, "trivium_wal_appended_bytes_total")/messages, "logged-B/msg")
}
