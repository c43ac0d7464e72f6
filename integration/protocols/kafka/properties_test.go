package kafka

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// declareWithDeadLetters declares a queue and the queue that receives its dead letters.
func declareWithDeadLetters(t *testing.T, ch *amqp.Channel) (queue, dead string) {
	t.Helper()
	queue, dead = harness.Name("queue"), harness.Name("dead")
	harness.Declare(t, ch, dead)
	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": dead,
	})
	must(t, err)
	return queue, dead
}

// checkAndReject calls check with the next message of each queue and rejects it.
func checkAndReject(t *testing.T, ch *amqp.Channel, check func(queue string, d amqp.Delivery), queues ...string) {
	t.Helper()
	for _, queue := range queues {
		deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
		must(t, err)
		d := harness.Receive(t, deliveries)
		check(queue, d)
		must(t, d.Reject(false))
	}
}

// A Kafka record reaches AMQP with its timestamp and the first of duplicate headers, also
// as a dead letter.
func TestKafkaRecordOverAMQP(t *testing.T) {
	t.Parallel()
	for _, extra := range []int{0, 100} { // small and large tables take different paths
		_, ch := shared.DialAMQP(t)
		queue, dead := declareWithDeadLetters(t, ch)
		const millis = 1_700_000_000_123
		r := &kgo.Record{Topic: queue, Key: []byte("key"), Value: []byte("v"), Timestamp: time.UnixMilli(millis)}
		for i := range extra {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: fmt.Sprint("h", i)})
		}
		for _, value := range []string{"1", "2"} {
			for _, name := range []string{"plain", "message-id", "correlation-id", "priority", "x-kafka-key"} {
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
			}
		}

		produce(limited(t), t, shared.DialKafka(t), r)
		checkAndReject(t, ch, func(queue string, d amqp.Delivery) {
			if d.Timestamp.Unix() != millis/1000 || d.Headers["timestamp_in_ms"] != int64(millis) {
				t.Errorf("%s: got timestamp %d and timestamp_in_ms %v, want %d ms",
					queue, d.Timestamp.Unix(), d.Headers["timestamp_in_ms"], millis)
			}
			if got := fmt.Sprintln(d.Headers["plain"], d.MessageId, d.CorrelationId,
				d.Priority, d.Headers["x-kafka-key"]); got != "1 1 1 1 key\n" {
				t.Errorf("%s: got values %q, want the first of each header and the record key", queue, got)
			}
		}, queue, dead)
	}
}

// Of duplicate MQTT user properties AMQP shows the first, and no timestamp is invented.
func TestDuplicateUserPropertiesOverAMQP(t *testing.T) {
	t.Parallel()
	_, ch := shared.DialAMQP(t)

	queue, dead := declareWithDeadLetters(t, ch)
	conn, err := net.Dial("tcp", shared.MQTT)
	must(t, err)
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	_, err = client.Connect(limited(t), &paho.Connect{ClientID: harness.Name("client"), CleanStart: true})
	must(t, err)
	defer func() { _ = client.Disconnect(&paho.Disconnect{}) }()
	_, err = client.Publish(limited(t), &paho.Publish{
		Topic:   queue,
		QoS:     1,
		Payload: []byte("v"),
		Properties: &paho.PublishProperties{
			User: paho.UserProperties{{Key: "a", Value: "1"}, {Key: "b", Value: "1"}, {Key: "a", Value: "2"}},
		},
	})
	must(t, err)

	checkAndReject(t, ch, func(queue string, d amqp.Delivery) {
		if d.Headers["a"] != "1" || d.Headers["b"] != "1" || d.Headers["timestamp_in_ms"] != nil || !d.Timestamp.IsZero() {
			t.Errorf("%s: got headers %v and timestamp %v, want a=1, b=1 and no timestamp", queue, d.Headers, d.Timestamp)
		}
	}, queue, dead)
}
