package amqp10

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// capacity is how many messages the consumers of TestLimitsSpareWhatAConsumerHasRoomFor hold. It is far more
// than the first credit of any adapter.
const capacity = 120

// startConsumer starts a consumer that takes capacity messages, settles none, and calls got for each.
type startConsumer func(t *testing.T, at harness.Addresses, queue string, got func())

func receiveOnSession(number int) startConsumer {
	return func(t *testing.T, at harness.Addresses, queue string, got func()) {
		c := dial(t, at)
		for range number {
			var err error
			c.Session, err = c.conn.NewSession(soon(t), nil)
			harness.Must(t, err)
		}

		r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: -1})
		harness.Must(t, r.IssueCredit(capacity))
		go func() {
			for _, err := r.Receive(t.Context(), nil); err == nil; _, err = r.Receive(t.Context(), nil) {
				got()
			}
		}()
	}
}

// consumeWithPrefetch consumes with the prefetch first, and then changes it to capacity, as Celery does.
func consumeWithPrefetch(first int, global bool) startConsumer {
	return func(t *testing.T, at harness.Addresses, queue string, got func()) {
		conn, err := amqp091.DialConfig("amqp://guest:guest@"+at.AMQP, amqp091.Config{
			Properties: amqp091.Table{"product": "py-amqp"},
		})
		harness.Must(t, err)
		t.Cleanup(func() { conn.Close() })
		ch, err := conn.Channel()
		harness.Must(t, err)

		harness.Must(t, ch.Qos(first, 0, global))
		deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
		harness.Must(t, err)
		harness.Must(t, ch.Qos(capacity, 0, global))
		go func() {
			for range deliveries {
				got()
			}
		}()
	}
}

func subscribeShared(t *testing.T, at harness.Addresses, queue string, got func()) {
	device := at.DialMQTT(t, harness.Name("worker"), func(o *mqtt.ClientOptions) { o.SetAutoAckDisabled(true) })
	harness.WaitToken(t, device.Subscribe("$queue/"+queue, 1, func(mqtt.Client, mqtt.Message) { got() }))
}

// fetchShared differs from the others, because Kafka's client accepts its records when it polls again.
func fetchShared(t *testing.T, at harness.Addresses, queue string, got func()) {
	k := at.DialKafka(t, kgo.ShareGroup(queue), kgo.ConsumeTopics(queue),
		kgo.ShareMaxRecords(capacity), kgo.MetadataMinAge(100*time.Millisecond))
	go func() {
		for f := k.PollFetches(t.Context()); t.Context().Err() == nil && !f.IsClientClosed(); f = k.PollFetches(t.Context()) {
			f.EachRecord(func(*kgo.Record) { got() })
		}
	}()
}

// sendBurst sends messages without waiting between them, and returns how many were accepted.
func sendBurst(t *testing.T, s *amqp.Sender, count int) (accepted int64) {
	t.Helper()
	receipts := make([]amqp.SendReceipt, count)
	for i := range receipts {
		var err error
		receipts[i], err = s.SendWithReceipt(soon(t), text("burst"), nil)
		harness.Must(t, err)
	}

	for _, receipt := range receipts {
		state, err := receipt.Wait(soon(t))
		harness.Must(t, err)
		if _, ok := state.(*amqp.StateAccepted); ok {
			accepted++
		}
	}
	return accepted
}

// As in RabbitMQ, a length limit or a TTL applies only to the messages that no consumer has room for.
func TestLimitsSpareWhatAConsumerHasRoomFor(t *testing.T) {
	slow.Skip(t)
	const limit, burst = 10, 100
	cluster := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:      3,
		Guest:      true,
		DataGroups: 1,
		Args:       []string{"--mqtt-max-in-flight-v3", "120"},
	})

	leader := cluster.Nodes[0]
	harness.Must(t, cluster.WaitHealthy(3*harness.Timeout))
	harness.Must(t, wait.Poll(harness.Timeout, leader.Lead))

	consumers := map[string]startConsumer{
		"AMQP 1.0 on the first session": receiveOnSession(0),
		"AMQP 1.0 on a later session":   receiveOnSession(1),
		"AMQP 0-9-1":                    consumeWithPrefetch(capacity, false),
		"AMQP 0-9-1 raised prefetch":    consumeWithPrefetch(1, false),
		"AMQP 0-9-1 lowered prefetch":   consumeWithPrefetch(5000, false),
		"AMQP 0-9-1 global prefetch":    consumeWithPrefetch(1, true),
		"MQTT":                          subscribeShared,
		"Kafka":                         fetchShared,
	}

	limits := map[string]map[string]any{
		"drop-head":      {"x-max-length": limit},
		"reject-publish": {"x-max-length": limit, "x-overflow": "reject-publish"},
		"TTL of 0":       {"x-message-ttl": 0},
	}

	for leaderIs, node := range map[string]*harness.Node{"local": leader, "remote": cluster.Nodes[1]} {
		for consumer, start := range consumers {
			for kind, arguments := range limits {
				t.Run(leaderIs+"/"+consumer+"/"+kind, func(t *testing.T) {
					c := dial(t, leader.Addresses)
					queue := c.declare(arguments)
					s := c.sender(queueAddress(queue))
					var got atomic.Int64
					start(t, node.Addresses, queue, func() { got.Add(1) })

					// A delivery shows that the leader knows the consumer.
					var probes int64
					for deadline := time.Now().Add(harness.Timeout); got.Load() == 0 && time.Now().Before(deadline); {
						probes += sendBurst(t, s, 1)
						// the next probe tries again
						_ = wait.Poll(time.Second, func() error { return errUnless(got.Load() > 0) })
					}

					if kind != "TTL of 0" {
						wait.Equal(t, "probes", min(probes, limit), got.Load)
					}

					before := got.Load()
					want(t, "accepted messages of a burst", sendBurst(t, s, burst), burst)
					wait.AtLeast(t, "delivered messages", before+burst, got.Load)
					if consumer == "Kafka" {
						return
					}

					// The limit applies to the rest.
					free := capacity - got.Load()
					accepted := sendBurst(t, s, 5*burst)
					wait.Equal(t, "messages that the consumer holds", capacity, got.Load)

					switch kind {
					case "reject-publish":
						want(t, "accepted messages beyond the consumer's room", accepted-free, limit)
					case "drop-head":
						wait.Equal(t, "ready messages", limit, func() uint64 { return c.ready(queue) })
					default:
						wait.Equal(t, "ready messages", 0, func() uint64 { return c.ready(queue) })
					}
				})
			}
		}
	}
}

func errUnless(ok bool) error {
	if ok {
		return nil
	}
	return errors.New("not yet")
}
