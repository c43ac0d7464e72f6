package mixed

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// inboxCases run in order, with persistent sessions on one node and publishers on another.
var inboxCases = []struct {
	name string
	run  func(t *testing.T, devices, backend harness.Addresses)
}{
	{"NameWithoutSession", testNameWithoutSession},
	{"KafkaToSessions", testKafkaToSessions},
	{"AMQPToSessions", testAMQPToSessions},
	{"DeadLetterToSession", testDeadLetterToSession},
	{"DelayedToSession", testDelayedToSession},
}

func TestInboxOnOneNode(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	for _, tc := range inboxCases {
		t.Run(tc.name, func(t *testing.T) { tc.run(t, at, at) })
	}
}

func TestInboxOnThreeNodes(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(harness.Timeout))
	for _, tc := range inboxCases {
		t.Run(tc.name, func(t *testing.T) { tc.run(t, c.Nodes[1].Addresses, c.Nodes[2].Addresses) })
	}
}

// fleet connects n persistent sessions, and subscribes each to the filter for its number.
func fleet(t *testing.T, at harness.Addresses, n int, filter func(i int) string) (devices []*mqttUser) {
	t.Helper()
	for i := range n {
		device := connectAs(t, at, "guest", fmt.Sprint(t.Name(), i))
		device.subscribe(filter(i), 1)
		devices = append(devices, device)
	}
	return devices
}

func (c *mqttUser) expect(topic, payload string) {
	c.t.Helper()
	if p := harness.Receive(c.t, c.got); p.Topic != topic || string(p.Payload) != payload {
		c.t.Fatalf("got %q on %s, want %q on %s", p.Payload, p.Topic, payload, topic)
	}
}

// The fleet makes every data group a candidate for dev/+/cmd, but no session wants dev/999/cmd.
func testNameWithoutSession(t *testing.T, at, backend harness.Addresses) {
	devices := fleet(t, at, 24, func(i int) string { return fmt.Sprintf("dev/%d/cmd", i) })
	before := backend.Discards(t)

	publisher := connectAs(t, backend, "guest", "commands")
	publisher.publish(&paho.Publish{Topic: "dev/999/cmd"}, 0x10)
	_, err := publisher.Publish(within(t), &paho.Publish{Topic: "dev/999/cmd", QoS: 2}) // the client hides the code of PUBREC
	harness.Must(t, err)
	for qos := byte(1); qos <= 2; qos++ {
		publisher.publish(&paho.Publish{Topic: "dev/3/cmd", QoS: qos, Payload: []byte("mqtt")}, 0)
		devices[3].expect("dev/3/cmd", "mqtt")
	}

	ch := channelAs(t, backend, "guest")
	returns := ch.NotifyReturn(make(chan amqp.Return, 1))
	for _, tc := range []struct {
		exchange, key string
		returned      int
	}{{"amq.topic", "dev.999.cmd", 1}, {"", "dev/999/cmd", 1}, {"amq.topic", "dev.5.cmd", 0}, {"", "dev/5/cmd", 0}} {
		confirm, err := ch.PublishWithDeferredConfirm(tc.exchange, tc.key, true, false, amqp.Publishing{Body: []byte(tc.key)})
		harness.Must(t, err)
		if acked, err := confirm.WaitContext(within(t)); !acked || len(returns) != tc.returned {
			t.Fatalf("mandatory publish to %s: got ack %v, %v and %d returns, want an ack and %d",
				tc.key, acked, err, len(returns), tc.returned)
		}

		if tc.returned > 0 {
			<-returns
		} else {
			devices[5].expect("dev/5/cmd", tc.key)
		}
	}
	harness.PublishConfirmed(t, ch, "amq.topic", "dev.999.cmd", amqp.Publishing{})

	harness.Declare(t, ch, "audit", "dev.999.cmd")
	publisher.publish(&paho.Publish{Topic: "dev/999/cmd"}, 0)

	after := backend.Discards(t)
	for reason, want := range map[string]int{"no_subscribers": 2, "unroutable": 1} {
		if got := after[reason] - before[reason]; got != want {
			t.Errorf("discards for the reason %s = %d, want %d", reason, got, want)
		}
	}
}

func testKafkaToSessions(t *testing.T, at, backend harness.Addresses) {
	devices := fleet(t, at, 6, func(int) string { return "prices" })
	k := backend.DialKafka(t, kgo.AllowAutoTopicCreation(),
		kgo.ProducerBatchMaxBytes(1024), kgo.ProducerBatchCompression(kgo.NoCompression()))

	var records []*kgo.Record
	for i := range 300 {
		records = append(records, &kgo.Record{Topic: "prices", Key: []byte("key"), Value: []byte(strconv.Itoa(i))})
	}
	harness.Must(t, k.ProduceSync(within(t), records...).FirstErr())
	for _, device := range devices {
		for i := range records {
			device.expect("prices", strconv.Itoa(i))
		}
	}
}

func testAMQPToSessions(t *testing.T, at, backend harness.Addresses) {
	ch := channelAs(t, backend, "guest")
	harness.Declare(t, ch, "notices")
	devices := fleet(t, at, 6, func(int) string { return "notices" })
	const count = 100
	for i := range count {
		harness.Must(t, ch.Publish([]string{"", "amq.topic"}[i%2], "notices", false, false,
			amqp.Publishing{Body: []byte(strconv.Itoa(i))}))
	}

	for _, device := range devices {
		for i := range count {
			device.expect("notices", strconv.Itoa(i))
		}
	}
}

func testDeadLetterToSession(t *testing.T, at, backend harness.Addresses) {
	device := fleet(t, at, 1, func(int) string { return "failed/+" })[0]
	ch := channelAs(t, backend, "guest")
	_, err := ch.QueueDeclare("jobs", true, false, false, false, amqp.Table{
		"x-dead-letter-exchange":    "amq.topic",
		"x-dead-letter-routing-key": "failed.jobs",
	})
	harness.Must(t, err)
	harness.PublishConfirmed(t, ch, "", "jobs", amqp.Publishing{Body: []byte("job")})
	harness.Must(t, get(t, ch, "jobs").Reject(false))
	device.expect("failed/jobs", "job")
}

func testDelayedToSession(t *testing.T, at, backend harness.Addresses) {
	device := fleet(t, at, 1, func(int) string { return "timers/#" })[0]
	ch := channelAs(t, backend, "guest")
	harness.Must(t, ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false,
		amqp.Table{"x-delayed-type": "topic"}))
	harness.Must(t, ch.ExchangeBind("amq.topic", "#", "later", false, nil))
	harness.PublishConfirmed(t, ch, "later", "timers.a", amqp.Publishing{
		Body:    []byte("due"),
		Headers: amqp.Table{"x-delay": int32(20)},
	})
	device.expect("timers/a", "due")
}
