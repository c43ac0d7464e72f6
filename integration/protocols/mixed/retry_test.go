package mixed

import (
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type deliveryState struct {
	Messages int
	Ready    int `json:"messages_ready"`
	Unacked  int `json:"messages_unacknowledged"`
	Delayed  int `json:"messages_delayed"`
	Paused   bool
	OrderBy  string `json:"order_by"`
}

func queueState(t testing.TB, b *harness.Broker, name string) (s deliveryState) {
	t.Helper()
	_, body := b.API().Call(t, http.MethodGet, "/api/queues/%2F/"+url.PathEscape(name), nil)
	harness.Must(t, json.Unmarshal([]byte(body), &s))
	return s
}

func awaitState(t testing.TB, b *harness.Broker, name string, want deliveryState) {
	t.Helper()
	var got deliveryState
	defer func() {
		if got != want {
			t.Logf("queue %s is %+v, want %+v", name, got, want)
		}
	}()

	wait.For(t, "the state of the queue", func() bool {
		got = queueState(t, b, name)
		return got == want
	})
}

// retryQueue declares a queue with delayed retry and publishes bodies to it.
func retryQueue(t *testing.T, ch *amqp.Channel, name, kind string, delay int, arguments amqp.Table, bodies ...string) {
	t.Helper()
	arguments["x-delayed-retry-type"] = kind
	arguments["x-delayed-retry-min"] = delay
	_, err := ch.QueueDeclare(name, true, false, false, false, arguments)
	harness.Must(t, err)
	for _, body := range bodies {
		harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: []byte(body), DeliveryMode: amqp.Persistent})
	}
}

const hour = 3_600_000

func TestDelayedRetry(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	run := func(name string, fn func(t *testing.T, ch *amqp.Channel)) {
		t.Run(name, func(t *testing.T) {
			_, ch := b.DialAMQP(t)
			harness.Must(t, ch.Confirm(false))
			fn(t, ch)
		})
	}

	run("the type selects nack or reject", func(t *testing.T, ch *amqp.Channel) {
		for kind, immediate := range map[string]string{"returned": "rejected", "failed": "nacked"} {
			retryQueue(t, ch, kind, kind, hour, amqp.Table{}, "nacked", "rejected", "next")
			nacked, rejected := get(t, ch, kind), get(t, ch, kind)
			harness.Must(t, nacked.Nack(false, true))
			harness.Must(t, rejected.Reject(true))
			wantPull(t, ch, kind, immediate)
			wantPull(t, ch, kind, "next")
			awaitState(t, b, kind, deliveryState{Messages: 3, Unacked: 2, Delayed: 1})
		}
		// Only the leader of a queue reports it, so that a sum over the nodes counts it once.
		if _, page := b.Leader().API().Call(t, http.MethodGet, "/metrics/per-object", nil); !strings.Contains(page,
			`trivium_queue_messages_delayed{queue="failed",vhost="/"} 1`) {
			t.Error("the metrics lack the delayed message")
		}
	})

	run("the delay grows and only reject counts", func(t *testing.T, ch *amqp.Channel) {
		retryQueue(t, ch, "grows", "all", 100, amqp.Table{
			"x-delayed-retry-max": 1000,
			"x-queue-type":        "quorum",
			"x-delivery-limit":    2,
		}, "m")

		deliveries, err := ch.Consume("grows", "", false, false, false, false, nil)
		harness.Must(t, err)
		d := harness.Receive(t, deliveries)
		for i, delay := range []time.Duration{100, 100, 100, 100, 200} {
			start := time.Now()
			if i < 3 {
				harness.Must(t, d.Nack(false, true))
			} else {
				harness.Must(t, d.Reject(true))
			}

			d = harness.Receive(t, deliveries)
			if waited := time.Since(start); waited < delay*time.Millisecond || !d.Redelivered {
				t.Errorf("retry %d came after %v, redelivered %v; want at least %d ms and true", i, waited, d.Redelivered, delay)
			}
		}

		harness.Must(t, d.Reject(true))
		awaitState(t, b, "grows", deliveryState{})
	})

	run("a multiplier makes the delay exponential", func(t *testing.T, ch *amqp.Channel) {
		retryQueue(t, ch, "exponential", "all", 1, amqp.Table{"x-delayed-retry-multiplier": hour}, "m")
		harness.Must(t, get(t, ch, "exponential").Nack(false, true))
		harness.Must(t, get(t, ch, "exponential").Nack(false, true))
		awaitState(t, b, "exponential", deliveryState{Messages: 1, Delayed: 1})
		wantPull(t, ch, "exponential", "")
	})

	run("limits apply to delayed messages", func(t *testing.T, ch *amqp.Channel) {
		harness.Declare(t, ch, deadQueue)
		for name, limit := range map[string]int{"x-message-ttl": 1000, "x-max-length": 1, "x-max-length-bytes": 3} {
			retryQueue(t, ch, name, "all", hour, amqp.Table{
				name:                        limit,
				"x-dead-letter-exchange":    "",
				"x-dead-letter-routing-key": deadQueue,
			}, "old")

			if body, d := pull(t, ch, name); body != "" { // an overloaded machine may let it expire
				harness.Must(t, d.Nack(false, true))
				wantPull(t, ch, name, "")
			}

			if name != "x-message-ttl" {
				harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: []byte("new")})
			}
			if d := get(t, ch, deadQueue); string(d.Body) != "old" {
				t.Errorf("%s dead-lettered %q, want the delayed message", name, d.Body)
			}
		}

		retryQueue(t, ch, "full", "all", hour, amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"}, "m")
		harness.Must(t, get(t, ch, "full").Nack(false, true))
		awaitState(t, b, "full", deliveryState{Messages: 1, Delayed: 1})

		confirm, err := ch.PublishWithDeferredConfirm("", "full", false, false, amqp.Publishing{})
		if err != nil || confirm.Wait() {
			t.Errorf("a publish to a queue that is full of delayed messages was confirmed or failed: %v", err)
		}

		retryQueue(t, ch, "purged", "all", hour, amqp.Table{}, "m")
		harness.Must(t, get(t, ch, "purged").Nack(false, true))
		awaitState(t, b, "purged", deliveryState{Messages: 1, Delayed: 1})

		_, other := b.DialAMQP(t)
		if _, err := other.QueueDelete("purged", false, true, false); err == nil {
			t.Fatal("a queue with a delayed message was deleted as empty")
		}
		if n, err := ch.QueuePurge("purged", false); n != 1 || err != nil {
			t.Errorf("purge = %d, %v; want 1", n, err)
		}
	})

	run("a policy delays the messages of a lost MQTT subscriber", func(t *testing.T, _ *amqp.Channel) {
		admin(t, b.Addresses, "policy", "set", "retry", `^\$share/g/`,
			`{"delayed-retry-type": "failed", "delayed-retry-min": 3600000}`)
		received := make(chan mqtt.Message, 1)
		c, socket, err := b.OpenMQTT("lost", byHand(func(_ mqtt.Client, m mqtt.Message) { received <- m }))
		harness.Must(t, err)
		subscribe(t, c, "$share/g/jobs")
		harness.WaitToken(t, c.Publish("jobs", 1, false, "m"))
		harness.Receive(t, received)
		subscribe(t, b.DialMQTT(t, "other"), "$share/g/jobs")
		harness.Must(t, socket.Close())
		awaitState(t, b, "$share/g/jobs", deliveryState{Messages: 1, Delayed: 1})
	})

	run("group configs delay a Kafka release and block its key", func(t *testing.T, _ *amqp.Channel) {
		producer := b.DialKafka(t, kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic("events"))
		alter := kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: "workers",
		}

		for name, value := range map[string]string{
			"share.auto.offset.reset":    "earliest",
			"share.order.by":             "key",
			"share.delayed.retry.type":   "returned",
			"share.delayed.retry.min.ms": "3600000",
		} {
			alter.Configs = append(alter.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
		}

		resp, err := (&kmsg.IncrementalAlterConfigsRequest{
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{alter},
		}).RequestWith(within(t), producer)
		if err != nil || resp.Resources[0].ErrorCode != 0 {
			t.Fatalf("setting the group configs: %+v, %v", resp, err)
		}

		harness.Must(t, producer.ProduceSync(within(t), kgo.KeyStringRecord("k", "1"), kgo.KeyStringRecord("k", "2")).FirstErr())
		consumer := b.DialKafka(t, kgo.ShareGroup("workers"), kgo.ConsumeTopics("events"), kgo.FetchMaxWait(50*time.Millisecond))
		records, err := harness.Records(within(t), consumer, 1)
		harness.Must(t, err)
		records[0].Ack(kgo.AckRelease)
		harness.Must(t, consumer.FlushAcks(within(t)))
		awaitState(t, b, "$share/workers/events", deliveryState{Messages: 2, Ready: 1, Delayed: 1, OrderBy: "key"})
	})

	run("invalid and inequivalent arguments are refused", func(t *testing.T, _ *amqp.Channel) {
		for _, c := range []struct {
			name      string
			arguments amqp.Table
		}{
			{"new", amqp.Table{"x-delayed-retry-type": "sometimes"}},
			{"new", amqp.Table{"x-delayed-retry-min": -1}},
			{"new", amqp.Table{"x-order-by": "header:"}},
			{"new", amqp.Table{"x-order-by": "key", "x-queue-type": "stream"}},
			{"purged", amqp.Table{"x-delayed-retry-type": "all", "x-delayed-retry-min": 1}},
		} {
			_, ch := b.DialAMQP(t)
			if _, err := ch.QueueDeclare(c.name, true, false, false, false, c.arguments); err == nil ||
				!strings.Contains(err.Error(), "406") {
				t.Errorf("declaring %s with %v: %v, want 406", c.name, c.arguments, err)
			}
		}
	})
}

func TestDelaysAndPauseSurviveCrash(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	retryQueue(t, ch, "long", "all", hour, amqp.Table{}, "m")
	retryQueue(t, ch, "short", "all", 2000, amqp.Table{}, "m")
	retryQueue(t, ch, "paused", "disabled", 0, amqp.Table{}, "m")
	admin(t, b.Addresses, "queue", "pause", "paused")
	harness.Must(t, get(t, ch, "long").Nack(false, true))
	d := get(t, ch, "short")
	start := time.Now()
	harness.Must(t, d.Nack(false, true))
	for range 2 { // the second one commits after the nacks
		harness.PublishConfirmed(t, ch, "", "paused", amqp.Publishing{DeliveryMode: amqp.Persistent})
		ready(t, ch, "short")
	}

	b.Kill()
	b.Run()
	_, ch = b.DialAMQP(t)
	awaitState(t, b, "long", deliveryState{Messages: 1, Delayed: 1})
	wantPull(t, ch, "long", "")
	wantPull(t, ch, "paused", "")

	get(t, ch, "short")
	if waited := time.Since(start); waited < 2*time.Second {
		t.Errorf("the retry came after %v, want at least 2s", waited)
	}

	harness.Must(t, ch.Close())
	admin(t, b.Addresses, "group", "rewind", "long", "start")
	awaitState(t, b, "long", deliveryState{Messages: 1, Ready: 1})
}

func TestDelaysAndPauseSurviveFailover(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Guest: true})

	first, err := cluster.Leader(harness.Timeout)
	harness.Must(t, err)
	_, ch := first.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	retryQueue(t, ch, "delayed", "all", hour, amqp.Table{}, "waits", "passes")
	retryQueue(t, ch, "paused", "disabled", 0, amqp.Table{}, "m")
	admin(t, first.Addresses, "queue", "pause", "paused")
	harness.Must(t, get(t, ch, "delayed").Nack(false, true))
	for range 2 { // the second one commits after the nack
		harness.PublishConfirmed(t, ch, "", "paused", amqp.Publishing{DeliveryMode: amqp.Persistent})
		ready(t, ch, "delayed")
	}

	group, err := first.QueueGroup("delayed")
	harness.Must(t, err)
	leader, err := cluster.GroupLeader(group, harness.Timeout)
	harness.Must(t, err)
	leader.Kill()
	next, err := cluster.GroupLeader(group, harness.Timeout)
	harness.Must(t, err)

	_, ch = next.DialAMQP(t)
	if body := get(t, ch, "delayed").Body; string(body) != "passes" {
		t.Fatalf("first message after the failover: got %q, want the one that is not delayed", body)
	}
	wantPull(t, ch, "delayed", "")
	wantPull(t, ch, "paused", "")
	admin(t, next.Addresses, "queue", "resume", "paused")
	get(t, ch, "paused")
}

func TestPauseStopsAllProtocols(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-max-length": 2})
	harness.Must(t, err)
	publish := func(body string) { harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte(body)}) }
	publish("held")
	held := get(t, ch, queue)

	admin(t, b.Addresses, "user", "add", "reader", "reader", "--tags", "management")
	admin(t, b.Addresses, "permission", "set", "reader", "^$", ".*", ".*")
	if status, _ := b.API().As("reader", "reader").Call(t, http.MethodPost, "/api/queues/%2F/"+queue+"/pause",
		nil); status != http.StatusUnauthorized && status != http.StatusForbidden {
		t.Errorf("pausing without the configure permission: status %d, want a refusal", status)
	}
	admin(t, b.Addresses, "queue", "pause", queue)

	received := make(chan string, 8)
	deliveries := consumeAll(t, ch, queue)
	go func() {
		for d := range deliveries {
			received <- string(d.Body)
		}
	}()

	harness.WaitToken(t, b.DialMQTT(t, "device").Subscribe("$queue/"+queue, 1, func(_ mqtt.Client, m mqtt.Message) {
		received <- string(m.Payload())
	}))
	kafka := b.DialKafka(t, kgo.ShareGroup(queue), kgo.ConsumeTopics(queue), kgo.FetchMaxWait(50*time.Millisecond))
	go func() {
		for f := kafka.PollFetches(t.Context()); t.Context().Err() == nil &&
			!f.IsClientClosed(); f = kafka.PollFetches(t.Context()) {
			f.EachRecord(func(r *kgo.Record) { received <- string(r.Value) })
		}
	}()

	wait.For(t, "three consumers", func() bool {
		q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		return err == nil && q.Consumers == 3
	})

	publish("dropped")
	publish("m")
	publish("m")
	harness.Must(t, held.Ack(false))
	awaitState(t, b, queue, deliveryState{Messages: 2, Ready: 2, Paused: true})
	wantPull(t, ch, queue, "")

	_, definitions := b.API().Call(t, http.MethodGet, "/api/definitions", nil)
	file := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file, []byte(definitions), 0o600))
	copied := harness.Start(t)
	admin(t, copied.Addresses, "definitions", "import", file)
	awaitState(t, copied, queue, deliveryState{Paused: true})

	admin(t, b.Addresses, "queue", "resume", queue)
	for range 2 {
		if got := harness.Receive(t, received); got != "m" {
			t.Errorf("received %q after resuming, want m", got)
		}
	}
}

// drain settles n deliveries of a queue on four connections.
func drain(b *testing.B, broker *harness.Broker, name string, n int, settle func(amqp.Delivery) error) {
	var count atomic.Int64
	done := make(chan error, 5)
	for range 4 {
		_, ch := broker.DialAMQP(b)
		harness.Must(b, ch.Qos(250, 0, false))
		deliveries, err := ch.Consume(name, "", false, false, false, false, nil)
		harness.Must(b, err)
		go func() {
			for d := range deliveries {
				if err := settle(d); err != nil {
					done <- err
					return
				}
				if count.Add(1) == int64(n) {
					done <- nil
				}
			}
		}()
	}
	harness.Must(b, <-done)
}

// BenchmarkWaitingRetries reports the broker's peak RSS with b.N delayed messages, and again after
// a restart.
func BenchmarkWaitingRetries(b *testing.B) {
	broker := harness.Start(b)
	_, ch := broker.DialAMQP(b)

	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{
		"x-delayed-retry-type": "all",
		"x-delayed-retry-min":  hour,
	})
	harness.Must(b, err)
	publishKeyed(b, broker.Addresses, queue, b.N)
	drain(b, broker, queue, b.N, func(d amqp.Delivery) error { return d.Reject(true) })
	report := func(unit string) {
		awaitState(b, broker, queue, deliveryState{Messages: b.N, Delayed: b.N})
		_, peak, _ := broker.Memory()
		b.ReportMetric(float64(peak)/(1<<20), unit)
	}

	report("peak-MiB")
	broker.Stop()
	broker.Run()
	report("restarted-peak-MiB")
	b.ReportMetric(0, "ns/op")
}
