package scheduling

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

func millis(at time.Time) string { return strconv.FormatInt(at.UnixMilli(), 10) }

func TestEveryProtocolCanScheduleAMessage(t *testing.T) {
	overAMQP10 := func(t *testing.T, queue string, at any) {
		_, session, err := shared.OpenAMQP10(t, "guest", "guest")
		harness.Must(t, err)
		sender, err := session.NewSender(t.Context(), "/queues/"+queue, nil)
		harness.Must(t, err)
		m := &amqp10.Message{Data: [][]byte{[]byte("job")}, Annotations: amqp10.Annotations{deliveryTime: at}}
		harness.Must(t, harness.SendAccepted(t.Context(), sender, m))
	}
	overMQTT := func(t *testing.T, topic string, due time.Time) {
		code := dialMQTT(t, shared, wire.V5).Publish(topic, "job", wire.AppendUser(nil, deliveryTime, millis(due))...)
		want(t, "PUBACK", code, wire.Success)
	}

	publishers := map[string]func(t *testing.T, queue string, due time.Time){
		"AMQP 0-9-1": func(t *testing.T, queue string, due time.Time) { dial(t, shared).schedule("", queue, "job", due) },
		"AMQP 0-9-1 timestamp": func(t *testing.T, queue string, due time.Time) {
			headers := amqp.Table{deliveryTime: due.Add(time.Second)} // the field has whole seconds
			harness.PublishConfirmed(t, dial(t, shared).Channel, "", queue, amqp.Publishing{Body: []byte("job"), Headers: headers})
		},
		"AMQP 1.0":           func(t *testing.T, queue string, due time.Time) { overAMQP10(t, queue, due.UnixMilli()) },
		"AMQP 1.0 timestamp": func(t *testing.T, queue string, due time.Time) { overAMQP10(t, queue, due) },
		"MQTT 5":             overMQTT,
		"MQTT 5 reply":       func(t *testing.T, queue string, due time.Time) { overMQTT(t, "$reply-to/"+queue, due) },
		"HTTP, twice with one key": func(t *testing.T, queue string, due time.Time) {
			for range 2 {
				shared.API().With(deliveryTime, millis(due)).With("Idempotency-Key", "k").Must(t, "POST", "publish/%2F?queue="+queue, "job")
			}
		},
		"RabbitMQ's HTTP API": func(t *testing.T, queue string, due time.Time) {
			shared.API().Must(t, "POST", "exchanges/%2F/amq.default/publish", object{
				"routing_key":      queue,
				"payload":          "job",
				"payload_encoding": "string",
				"properties":       object{"headers": object{deliveryTime: due.UnixMilli()}},
			})
		},
	}

	for name, publish := range publishers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := dial(t, shared)
			queue := c.quorumQueue()
			deliveries, due := c.consume(queue), after(700*time.Millisecond)

			publish(t, queue, due)

			expect(t, deliveries, "job", due)
			c.schedule("", queue, "next", after(50*time.Millisecond))
			expect(t, deliveries, "next", due)
		})
	}
}

func TestValueThatIsNoFutureTimeIsIgnored(t *testing.T) {
	t.Parallel()
	c := dial(t, shared)
	queue := c.quorumQueue()
	values := []any{after(-time.Hour), 0, -5, "tomorrow", true, nil, strings.Repeat("9", 30), amqp.Table{}}

	for _, value := range values {
		c.schedule("", queue, "job", value)
	}

	want(t, "ready messages", c.ready(queue), len(values))
}

func TestOnlyQuorumQueuesWait(t *testing.T) {
	t.Parallel()
	c, key := dial(t, shared), harness.Name("key")
	dead := c.quorumQueue()
	quorum := c.quorumQueue()
	stream := c.declare(harness.Name("stream"), "stream", nil)
	classic := c.declare(harness.Name("classic"), "classic", amqp.Table{
		"x-message-ttl":             0,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": dead,
	})
	for _, queue := range []string{quorum, stream, classic} {
		harness.Must(t, c.QueueBind(queue, key, "amq.topic", false, nil))
	}
	device := dialMQTT(t, shared, wire.V5)
	device.Subscribe(wire.Filter{Name: key})

	c.schedule("amq.topic", key, "job", after(time.Hour))

	device.WantMessages(true, "job")
	want(t, "messages in the stream", c.ready(stream), 1)
	expect(t, c.consume(dead), "job", time.Time{}) // a dead letter is never held
	want(t, "messages in the quorum queue", c.ready(quorum), 0)

	header := kgo.RecordHeader{Key: deliveryTime, Value: []byte(millis(after(time.Hour)))}
	record := &kgo.Record{Topic: quorum, Value: []byte("batch"), Headers: []kgo.RecordHeader{header}}
	harness.Must(t, shared.DialKafka(t).ProduceSync(t.Context(), record).FirstErr())
	expect(t, c.consume(quorum), "batch", time.Time{})
}

func TestScheduledMessageIsRoutedWhenItIsPublished(t *testing.T) {
	t.Parallel()
	c, key := dial(t, shared), harness.Name("key")
	before, later := c.quorumQueue(), c.quorumQueue()
	harness.Must(t, c.QueueBind(before, key, "amq.direct", false, nil))
	due := after(700 * time.Millisecond)

	// The TTL would have passed if it began at the publish.
	harness.PublishConfirmed(t, c.Channel, "amq.direct", key, amqp.Publishing{
		Body:       []byte("job"),
		Expiration: "300",
		Headers:    amqp.Table{deliveryTime: due.UnixMilli(), "x-delay": int32(5)},
	})
	deliveries := c.consume(before)
	harness.Must(t, c.QueueUnbind(before, key, "amq.direct", nil))
	harness.Must(t, c.QueueBind(later, key, "amq.direct", false, nil))

	d := expect(t, deliveries, "job", due)
	want(t, "address, expiration and x-delay", fmt.Sprint(d.Exchange, " ", d.RoutingKey, " ", d.Expiration, " ", d.Headers["x-delay"]),
		"amq.direct "+key+" 300 5")
	want(t, "messages in the queue that was bound later", c.ready(later), 0)
}

func TestDeliveryTimeHoldsBehindADelayedExchange(t *testing.T) {
	t.Parallel()
	c, exchange := dial(t, shared), harness.Name("later")
	queue := c.quorumQueue()
	harness.Must(t, c.ExchangeDeclare(exchange, "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}))
	harness.Must(t, c.QueueBind(queue, "", exchange, false, nil))
	due := after(700 * time.Millisecond)

	headers := amqp.Table{deliveryTime: due.UnixMilli(), "x-delay": 10}
	harness.PublishConfirmed(t, c.Channel, exchange, "", amqp.Publishing{Body: []byte("job"), Headers: headers})

	expect(t, c.consume(queue), "job", due)
}

func TestCommandLineSchedules(t *testing.T) {
	t.Parallel()
	const notice = "Only quorum queues wait"
	for protocol, server := range map[string]string{"amqp": shared.AMQP, "amqp10": shared.AMQP, "http": shared.HTTP, "mqtt": shared.MQTT} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			c := dial(t, shared)
			queue := c.quorumQueue()
			deliveries, due := c.consume(queue), after(900*time.Millisecond)

			out := harness.ExpectOutput(t, 0, []string{"pub", "-p", protocol, "-s", server, "--delay", "900ms", queue, "job"})

			want(t, "it says that only quorum queues wait", strings.Contains(out, notice), protocol != "mqtt")
			expect(t, deliveries, "job", due)
		})
	}

	harness.ExpectOutput(t, 2, strings.Fields("pub -p kafka --delay 1s events x"), "--delay does not work over Kafka")
	harness.ExpectOutput(t, 2, strings.Fields("pub -p mqtt --delay 1s --retain lamp on"), "cannot be retained")
}

func TestFindShowsScheduledMessages(t *testing.T) {
	t.Parallel()
	c, text := dial(t, shared), harness.Name("needle")
	queue := c.quorumQueue()
	c.schedule("", queue, text, after(time.Hour))

	wait.Contains(t, "output of find", "scheduled for", func() string { return command(t, shared, "find "+text) })
}

func TestPolicyKeysOfRabbitMQ43AreAccepted(t *testing.T) {
	t.Parallel()
	definition := object{"delivery-limit": 5, "consumer-disconnected-timeout": 120000, "member-placement-tag": "zone"}
	policy := object{"vhost": "/", "name": "hints", "pattern": "^none$", "apply-to": "quorum_queues", "definition": definition}

	shared.API().Must(t, "POST", "definitions", object{"policies": []object{policy}})
}
