package ordinary

import (
	"bytes"
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

var churnRounds = flag.Int("churn", 2*lifetime, "rounds that create and remove state; growth is checked from 3,000 rounds")

const (
	// minChurnRounds is the shortest run whose first half fills the caches and the write-ahead log.
	minChurnRounds  = 3000
	churnInterval   = 100 * time.Millisecond
	roundsPerSample = 10
)

// The churn has a node of its own, because deleting queues and sessions discards their messages.
func TestChurnLeavesNothingBehind(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	in := installation{nodes: []node{{Addresses: b.Addresses, dir: b.Dir}}}
	w := newChurn(t, b)

	var samples []sample
	pace := time.Tick(churnInterval)
	for round := range *churnRounds {
		<-pace
		w.run(round)
		if round%roundsPerSample == 0 {
			samples = append(samples, in.sample(t))
		}
	}

	if code := b.Stop(); code != 0 {
		t.Errorf("the broker's exit code: got %d, want 0", code)
	}
	if *churnRounds >= minChurnRounds {
		wantLevel(t, samples)
	}
}

// lifetime is the number of rounds for which a retained message, session or queue
// exists. Names are not reused, so anything left behind accumulates.
const lifetime = 50

// churn creates and removes state while the amount of live data stays constant.
type churn struct {
	t         *testing.T
	broker    *harness.Broker
	publisher mqtt.Client
	payload   []byte // incompressible
}

func newChurn(t *testing.T, b *harness.Broker) *churn {
	w := &churn{t: t, broker: b, publisher: b.DialMQTT(t, "publisher"), payload: make([]byte, 256<<10)}
	rand.Read(w.payload)
	return w
}

func (w *churn) run(round int) {
	w.retained(round)
	w.sessions(round)
	w.queues(round)
	w.connections(round)
}

func (w *churn) retained(round int) {
	retain := func(topic string, size int) {
		harness.WaitToken(w.t, w.publisher.Publish(topic, 1, true, w.payload[:size]))
	}
	sizes := []int{20, 1 << 10, 30 << 10, 100 << 10}
	retain("retained/overwritten", len(w.payload))
	retain(fmt.Sprint("retained/", round), sizes[round%len(sizes)])
	if round >= lifetime {
		retain(fmt.Sprint("retained/", round-lifetime), 0)
	}
}

// sessions leaves a persistent session offline with one message, and resumes and
// removes an old one.
func (w *churn) sessions(round int) {
	t, message := w.t, w.payload[:1<<10]
	received := make(chan []byte, 8)
	connect := func(round int, clean bool) mqtt.Client {
		c, _, err := w.broker.OpenMQTT(fmt.Sprint("session-", round), func(o *mqtt.ClientOptions) {
			o.SetCleanSession(clean).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { received <- m.Payload() })
		})
		harness.Must(t, err)
		return c
	}

	wait := uint(harness.Timeout.Milliseconds())
	c, topic := connect(round, false), fmt.Sprint("session/", round)
	harness.WaitToken(t, c.SubscribeMultiple(map[string]byte{topic: 1, topic + "/+": 1}, nil))
	c.Disconnect(wait)
	harness.WaitToken(t, w.publisher.Publish(topic, 1, false, message))
	if round < lifetime {
		return
	}
	c = connect(round-lifetime, false)

	if got := harness.Receive(t, received); !bytes.Equal(got, message) {
		t.Fatalf("resumed session received %x, want %x", got, message)
	}

	c.Disconnect(wait)
	connect(round-lifetime, true).Disconnect(wait)
}

// queues fills a new durable queue and deletes an old one. It drops the connection
// with an exclusive queue and an unacknowledged delivery.
func (w *churn) queues(round int) {
	t, name := w.t, fmt.Sprint("queue-", round)
	_, ch, socket, err := w.broker.OpenAMQP()
	harness.Must(t, err)
	defer socket.Close()

	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, name, name)
	_, err = ch.QueueDeclare("", false, true, true, false, nil)
	harness.Must(t, err)
	deliveries, err := ch.Consume(name, "", false, false, false, false, nil)
	harness.Must(t, err)

	for range 2 {
		harness.PublishConfirmed(t, ch, "amq.topic", name, amqp.Publishing{
			DeliveryMode: amqp.Persistent,
			Body:         w.payload[:16<<10],
		})
	}

	harness.Must(t, harness.Receive(t, deliveries).Ack(false))
	harness.Receive(t, deliveries)
	if round >= lifetime {
		_, err = ch.QueueDelete(fmt.Sprint("queue-", round-lifetime), false, false, false)
		harness.Must(t, err)
	}
}

// connections drops an MQTT subscriber that has a will, and opens and closes a
// Kafka connection.
func (w *churn) connections(round int) {
	t, id := w.t, fmt.Sprint("device-", round)
	c, socket, err := w.broker.OpenMQTT(id, func(o *mqtt.ClientOptions) { o.SetWill("will/"+id, "offline", 1, false) })
	harness.Must(t, err)
	harness.WaitToken(t, c.Subscribe(id+"/#", 1, nil))
	harness.Must(t, socket.Close())

	kafka, err := w.broker.OpenKafka()
	harness.Must(t, err)
	defer kafka.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	harness.Must(t, kafka.Ping(ctx))
}
