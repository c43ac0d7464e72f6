package mixed

import (
	"context"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// An MQTT consumer of a priority queue gets AMQP and Kafka messages by priority and takes
// part in the single active consumer election. Kafka replays the queue in publish order.
func TestPriorityQueueAcrossProtocols(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-max-priority": 9, "x-single-active-consumer": true})
	harness.Must(t, err)
	harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte("a")})
	harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte("b"), Priority: 3})
	kafka := b.DialKafka(t, kgo.ConsumeTopics(queue))
	harness.Must(t, kafka.ProduceSync(ctx,
		&kgo.Record{Topic: queue, Value: []byte("c")},
		&kgo.Record{Topic: queue, Value: []byte("d"), Headers: []kgo.RecordHeader{{Key: "priority", Value: []byte("7")}}},
	).FirstErr())

	received := make(chan string, 4)
	device := b.DialMQTT(t, "device")
	harness.WaitToken(t, device.Subscribe("$queue/"+queue, 1, func(_ mqtt.Client, m mqtt.Message) {
		received <- string(m.Payload())
	}))
	standby, err := ch.Consume(queue, "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte("e")})
	var got string
	for range 5 {
		got += harness.Receive(t, received)
	}

	if got != "dbace" {
		t.Errorf("MQTT received %q, want %q", got, "dbace")
	}

	harness.WaitToken(t, device.Unsubscribe("$queue/"+queue))
	harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte("f")})
	for string(harness.Receive(t, standby).Body) != "f" { // MQTT's last acks may have been too late
	}

	records, err := harness.Records(ctx, kafka, 6)
	harness.Must(t, err)
	got = ""
	for _, r := range records {
		got += string(r.Value)
	}

	if got != "abcdef" {
		t.Errorf("Kafka read %q, want %q", got, "abcdef")
	}
}

// Spring AMQP sends priority 0 with every message. Kafka records without a priority must not overtake those, or a full
// queue would drop the newer messages.
func TestKafkaBatchWithoutPrioritiesKeepsPublishOrder(t *testing.T) {
	t.Parallel()
	for name, codec := range map[string]kgo.CompressionCodec{"zstd": kgo.ZstdCompression(), "none": kgo.NoCompression()} {
		t.Run(name, func(t *testing.T) {
			q := newJobQueue(t, amqp.Table{"x-max-length": 3})
			kafka := q.DialKafka(t, kgo.DefaultProduceTopic(q.name), kgo.ProducerBatchCompression(codec))
			produce := func(id string, headers ...kgo.RecordHeader) {
				value := id + strings.Repeat(" priority", 100)
				harness.Must(t, kafka.ProduceSync(t.Context(), &kgo.Record{Value: []byte(value), Headers: headers}).FirstErr())
			}
			expect := func(ids string) {
				for _, want := range []byte(ids) {
					if got := q.get().Body[0]; got != want {
						t.Fatalf("next message: got %c, want %c", got, want)
					}
				}
			}

			produce("a", kgo.RecordHeader{Key: "priority", Value: []byte("0")})
			produce("b", kgo.RecordHeader{Key: "priority", Value: []byte("0")})
			produce("c")
			produce("d")
			expect("bcd")

			produce("e")
			produce("f", kgo.RecordHeader{Key: "priority", Value: []byte("9")})
			expect("fe")
		})
	}
}
