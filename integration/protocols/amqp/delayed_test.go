package amqp

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The expected behavior is that of the rabbitmq_delayed_message_exchange plugin, except
// where docs/reference/amqp.md lists a difference.

// delayedQueue declares a delayed exchange and a queue that is bound to it.
func delayedQueue(t testing.TB, ch *amqp.Channel, kind, key string, args amqp.Table) (exchange, queue string) {
	t.Helper()
	exchange, queue = name("delayed"), name("queue")
	must(t, ch.ExchangeDeclare(exchange, "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": kind}))
	harness.Declare(t, ch, queue)
	must(t, ch.QueueBind(queue, key, exchange, false, args))
	return exchange, queue
}

func delayedBy(delay any, body string) amqp.Publishing {
	return amqp.Publishing{DeliveryMode: amqp.Persistent, Headers: amqp.Table{"x-delay": delay}, Body: []byte(body)}
}

func autoAck(t testing.TB, ch *amqp.Channel, queue string) <-chan amqp.Delivery {
	t.Helper()
	deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
	must(t, err)
	return deliveries
}

func TestDelayedMessageIsNeverEarly(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	ch := newChannel(t)

	x, q := delayedQueue(t, ch, "topic", "order.*", nil)
	deliveries, returned := autoAck(t, ch, q), ch.NotifyReturn(make(chan amqp.Return, 16))
	cases := map[string]struct {
		header, delivered any
		ms                time.Duration
	}{
		"two levels": {int32(1234), int32(-1234), 1234},
		"long":       {int64(300), int32(-300), 300},
		"text":       {"200", "-200", 200},
		"float":      {150.7, int32(-150), 150},
		"short":      {int16(1), int32(-1), 1},
		"zero":       {int32(0), int32(0), 0},
		"negative":   {int32(-3_600_000), int32(-3_600_000), 0},
		"no number":  {"soon", "soon", 0},
	}

	start := time.Now()
	must(t, ch.Publish(x, "order.new", true, false, delayedBy(int64(1)<<33, "in 99 days")))
	for body, c := range cases {
		must(t, ch.Publish(x, "order.new", true, false, delayedBy(c.header, body)))
	}
	for range cases {
		d := harness.Receive(t, deliveries)
		c, ok := cases[string(d.Body)]
		if after := time.Since(start); !ok || after < c.ms*time.Millisecond {
			t.Errorf("%q arrived after %v, which is too early", d.Body, after)
		}
		if d.Exchange != x || d.RoutingKey != "order.new" || d.Headers["x-delay"] != c.delivered || len(d.Headers) != 1 {
			t.Errorf("%q: got exchange %q, key %q, headers %#v; want %q, order.new and x-delay %#v",
				d.Body, d.Exchange, d.RoutingKey, d.Headers, x, c.delivered)
		}
	}

	if len(returned) > 0 {
		t.Error("a mandatory delayed message was returned")
	}
}

func TestEqualDelaysKeepPublishOrder(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	ch := newChannel(t)

	x, q := delayedQueue(t, ch, "fanout", "", nil)
	const n = 5000
	for i := range n {
		must(t, ch.Publish(x, "", false, false, delayedBy(1050, strconv.Itoa(i))))
	}
	deliveries := autoAck(t, ch, q)
	for i := range n {
		if d := harness.Receive(t, deliveries); string(d.Body) != strconv.Itoa(i) {
			t.Fatalf("delivery %d is message %s", i, d.Body)
		}
	}
}

func TestDelayedRouting(t *testing.T) {
	ownOnly(t)
	run := func(name string, test func(*testing.T, *amqp.Channel)) {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t, newChannel(t)) })
	}
	want := func(t *testing.T, ch *amqp.Channel, queue, body string) amqp.Delivery {
		t.Helper()
		d := harness.Receive(t, autoAck(t, ch, queue))
		if string(d.Body) != body {
			t.Errorf("got %q, want %q", d.Body, body)
		}
		return d
	}

	run("typed headers", func(t *testing.T, ch *amqp.Channel) {
		x, q := delayedQueue(t, ch, "headers", "", amqp.Table{"level": int32(3)})
		for _, level := range []any{"3", int64(3)} {
			p := delayedBy(20, fmt.Sprintf("%T", level))
			p.Headers["level"] = level
			must(t, ch.Publish(x, "", false, false, p))
		}
		want(t, ch, q, "int64")
	})

	run("BCC", func(t *testing.T, ch *amqp.Channel) {
		x, q := delayedQueue(t, ch, "direct", "hidden", nil)
		p := delayedBy(20, "copy")
		p.Headers["BCC"] = []any{"hidden"}
		must(t, ch.Publish(x, "other", false, false, p))
		if d := want(t, ch, q, "copy"); d.Headers["BCC"] != nil {
			t.Errorf("BCC was delivered: %v", d.Headers)
		}
	})

	run("TTL starts when due", func(t *testing.T, ch *amqp.Channel) {
		x, q := delayedQueue(t, ch, "direct", "", nil)
		deliveries, p := autoAck(t, ch, q), delayedBy(1500, "fresh")
		p.Expiration = "1400"
		must(t, ch.Publish(x, "", false, false, p))
		if d := harness.Receive(t, deliveries); d.Expiration != p.Expiration {
			t.Errorf("expiration = %q, want %q", d.Expiration, p.Expiration)
		}
	})

	run("behind another exchange", func(t *testing.T, ch *amqp.Channel) {
		x, later := delayedQueue(t, ch, "fanout", "", nil)
		front, now := name("front"), name("now")
		must(t, ch.ExchangeDeclare(front, "fanout", true, false, false, false, nil))
		harness.Declare(t, ch, now)
		must(t, ch.QueueBind(now, "", front, false, nil))
		must(t, ch.ExchangeBind(x, "", front, false, nil))
		must(t, ch.Publish(front, "", false, false, delayedBy(100, "both")))
		for queue, delay := range map[string]int32{now: 100, later: -100} {
			if d := want(t, ch, queue, "both"); d.Headers["x-delay"] != delay {
				t.Errorf("x-delay = %v, want %d", d.Headers["x-delay"], delay)
			}
		}
	})

	run("dead letter", func(t *testing.T, ch *amqp.Channel) {
		x, q := delayedQueue(t, ch, "fanout", "", nil)
		source, err := ch.QueueDeclare(name("source"), true, false, false, false, amqp.Table{
			"x-message-ttl":          0,
			"x-dead-letter-exchange": x,
		})
		must(t, err)
		must(t, ch.Publish("", source.Name, false, false, delayedBy(100, "retry")))

		if d := want(t, ch, q, "retry"); d.Headers["x-delay"] != int32(-100) || d.Headers["x-first-death-queue"] != source.Name {
			t.Errorf("headers = %v, want x-delay -100 and the dead-letter history", d.Headers)
		}
	})

	run("unroutable is counted", func(t *testing.T, ch *amqp.Channel) {
		x, _ := delayedQueue(t, ch, "direct", "bound", nil)
		before := shared.Discards(t)["delayed_failed"]
		must(t, ch.Publish(x, "unbound", false, false, delayedBy(10, "lost")))
		wait.Above(t, "the discard is counted", before, func() int { return shared.Discards(t)["delayed_failed"] })
	})
}

// Exchanges that route by more than the key must not keep amq.topic from retaining.
func TestRetainWithContentRoutedExchange(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	for _, kind := range []string{"x-delayed-message", "headers", "x-random"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ch := newChannel(t)

			x := name("exchange")
			q := name("queue")
			root := name("retained")
			must(t, ch.Confirm(false))
			must(t, ch.ExchangeDeclare(x, kind, true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}))
			must(t, ch.ExchangeBind(x, root+".#", "amq.topic", false, nil))
			harness.Declare(t, ch, q)
			must(t, ch.QueueBind(q, "", x, false, nil))

			device := shared.DialMQTT(t, name("device"))
			harness.WaitToken(t, device.Publish(root+"/mqtt", 1, true, "m"))
			confirmed(t, ch, "amq.topic", root+".amqp", amqp.Publishing{
				Body:    []byte("a"),
				Headers: amqp.Table{"x-mqtt-retain": true, "x-delay": 10},
			})
			wantBodies(t, "bound queue", consumeWith(t, ch, q, 2, nil), "ma")

			messages := make(chan mqtt.Message, 2)
			harness.WaitToken(t, device.Subscribe(root+"/#", 1, func(_ mqtt.Client, m mqtt.Message) { messages <- m }))
			for range 2 {
				if m := harness.Receive(t, messages); !m.Retained() {
					t.Errorf("the message on %s is not retained", m.Topic())
				}
			}
		})
	}
}

func TestDelayedExchangeDeclaration(t *testing.T) {
	ownOnly(t)
	t.Parallel()

	existing, _ := delayedQueue(t, newChannel(t), "direct", "", nil)
	for _, tc := range []struct {
		exchange string
		kind     any
	}{{name("x"), nil}, {name("x"), 5}, {name("x"), "none"}, {name("x"), "x-delayed-message"}, {existing, "topic"}} {
		err := newChannel(t).ExchangeDeclare(tc.exchange, "x-delayed-message",
			true, false, false, false, amqp.Table{"x-delayed-type": tc.kind})
		if e, ok := err.(*amqp.Error); !ok || e.Code != amqp.PreconditionFailed {
			t.Errorf("declare with x-delayed-type %v: got %v, want 406", tc.kind, err)
		}
	}
}

// publishDelayed publishes n numbered messages and waits for their confirms.
func publishDelayed(t testing.TB, ch *amqp.Channel, exchange string, n, size int, delay func(i int) int) {
	t.Helper()
	must(t, ch.Confirm(false))
	var unconfirmed []*amqp.DeferredConfirmation
	for i := range n {
		c, err := ch.PublishWithDeferredConfirm(exchange, "", false, false, delayedBy(delay(i), fmt.Sprintf("%0*d", size, i)))
		must(t, err)
		unconfirmed = append(unconfirmed, c)
		if len(unconfirmed) == 5000 || i == n-1 {
			for _, c := range unconfirmed {
				if !c.Wait() {
					t.Fatalf("publish %d was not confirmed", c.DeliveryTag)
				}
			}
			unconfirmed = unconfirmed[:0]
		}
	}
}

// receiveAll consumes until each of n numbered messages has arrived, and returns the
// number of duplicates.
func receiveAll(t testing.TB, deliveries <-chan amqp.Delivery, n int) (duplicates int) {
	t.Helper()
	for seen := make([]bool, n); n > 0; {
		i, err := strconv.Atoi(string(harness.Receive(t, deliveries).Body))
		must(t, err)
		if seen[i] {
			duplicates++
		} else {
			seen[i], n = true, n-1
		}
	}
	return duplicates
}

func TestDelayedMessagesSurviveRestart(t *testing.T) {
	ownOnly(t)
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	x, q := delayedQueue(t, ch, "fanout", "", nil)
	const n = 3000
	publishDelayed(t, ch, x, n, 8, func(i int) int { return i + 1 })
	b.Kill()
	b.Run()
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}

	b.Run()
	_, ch = b.DialAMQP(t)
	if duplicates := receiveAll(t, autoAck(t, ch, q), n); duplicates > n/2 {
		t.Errorf("%d of %d messages were repeated, want only those in transit at the crash", duplicates, n)
	}
}

func TestDelayedMessagesSurviveFailover(t *testing.T) {
	ownOnly(t)
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	leader, err := c.Leader(harness.Timeout)
	must(t, err)
	follower := c.Nodes[leader.ID%3]
	_, ch := follower.DialAMQP(t)
	x, q := delayedQueue(t, ch, "fanout", "", nil)
	const n = 3000
	publishDelayed(t, ch, x, n, 8, func(i int) int { return i + 1 })
	leader.Kill()
	_, err = c.NextLeader(leader, harness.Timeout)
	must(t, err)
	_, ch = follower.DialAMQP(t)
	receiveAll(t, autoAck(t, ch, q), n)
}

// BenchmarkDelayed publishes b.N messages of 100 bytes, with random delays that keep all
// of them waiting at once, and consumes them. It reports the broker's peak resident
// memory. Run it with -benchtime 1000000x.
func BenchmarkDelayed(b *testing.B) {
	node := harness.Start(b)
	_, ch := node.DialAMQP(b)

	x, q := delayedQueue(b, ch, "fanout", "", nil)
	// Messages are due between two and three windows after the start, in milliseconds.
	window := b.N/20 + 100
	start := time.Now()
	publishDelayed(b, ch, x, b.N, 100, func(i int) int {
		return 2*window - int(time.Since(start).Milliseconds()) + rand.N(window)
	})
	published := time.Since(start)
	if published.Milliseconds() > int64(2*window) {
		b.Log("publishing was slower than 10,000 messages per second, so not all messages waited at once")
	}
	waiting, _, _ := node.Memory()
	deliveries := autoAck(b, ch, q)

	wait.AtLeast(wait.Within(b, time.Hour), "the first messages are due", int64(2*window), func() int64 {
		return time.Since(start).Milliseconds()
	})
	if duplicates := receiveAll(b, deliveries, b.N); duplicates > 0 {
		b.Errorf("got %d duplicates, want none", duplicates)
	}

	_, peak, _ := node.Memory()
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(b.N)/published.Seconds(), "publishes/s")
	b.ReportMetric(float64(time.Since(start).Milliseconds()-int64(3*window)), "ms-late-at-end")
	b.ReportMetric(float64(waiting>>20), "MiB-waiting")
	b.ReportMetric(float64(peak>>20), "MiB-peak")
}
