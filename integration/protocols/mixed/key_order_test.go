package mixed

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const orderKeys = 1000

// publishKeyed stores n messages with random keys in a queue. Each body has the key and the
// message's number within it, padded to 100 bytes.
func publishKeyed(t testing.TB, at harness.Addresses, name string, n int) {
	t.Helper()
	var next [orderKeys]int
	records := make([]*kgo.Record, n)
	for i := range records {
		key := rand.N(orderKeys)
		records[i] = &kgo.Record{Topic: name, Key: []byte(strconv.Itoa(key)), Value: fmt.Appendf(nil, "%d %-95d", key, next[key])}
		next[key]++
	}

	producer := at.DialKafka(t, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(16<<10))
	harness.Must(t, producer.ProduceSync(t.Context(), records...).FirstErr())
}

// orderChecker observes what consumers hold and process.
type orderChecker struct {
	t   *testing.T
	ctx context.Context

	mu        sync.Mutex
	killed    *harness.Node
	holders   [orderKeys]*orderWorker
	next      [orderKeys]int // number of the first message that was not processed
	seen      [orderKeys]int // number of the latest delivery
	done      int
	afterKill [3]int // by protocol
}

// orderWorker is one life of a consumer.
type orderWorker struct {
	*orderChecker
	via        int
	node       *harness.Node
	beforeKill bool
	left       int // deliveries until it dies
}

// valid reports whether the worker's deliveries count. Kafka's locks end with their leader.
func (w *orderWorker) valid() bool {
	return w.killed == nil || w.node != w.killed && (w.via != viaKafka || !w.beforeKill)
}

// hold checks a delivery and returns its key.
func (w *orderWorker) hold(body []byte) (key int) {
	var n int
	if _, err := fmt.Sscan(string(body), &key, &n); err != nil {
		w.t.Errorf("body %q: %v", body, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.valid() {
		return key
	}

	if other := w.holders[key]; other != nil && other.valid() {
		w.t.Errorf("message %d of key %d went to protocol %d while protocol %d holds the key", n, key, w.via, other.via)
	}
	if n < w.seen[key] || n > w.next[key] {
		w.t.Errorf("key %d: got message %d, want %d to %d", key, n, w.seen[key], w.next[key])
	}

	w.seen[key] = n
	w.holders[key] = w
	return key
}

// finish holds a batch of keys for a moment and then processes each, or fails to. It returns false
// if the worker dies instead.
func (w *orderWorker) finish(keys []int, settle func(i int, processed bool)) bool {
	w.idle(rand.N(2 * time.Millisecond))
	w.left -= len(keys)
	processed := make([]bool, len(keys))
	w.mu.Lock()
	alive := w.left > 0 && w.valid()
	for i, key := range keys {
		if w.holders[key] == w {
			w.holders[key] = nil
		}
		processed[i] = alive && (w.via == viaMQTT || rand.N(50) > 0) // MQTT cannot return a message
		if processed[i] && w.seen[key] == w.next[key] {
			w.next[key]++
			w.done++
			if w.killed != nil {
				w.afterKill[w.via]++
			}
		}
	}

	w.mu.Unlock()
	for i := 0; alive && i < len(keys); i++ {
		settle(i, processed[i])
	}
	return alive
}

// work handles the deliveries of a channel in batches until the worker dies.
func work[T any](w *orderWorker, from <-chan T, body func(T) []byte, settle func(T, bool)) {
	for w.ctx.Err() == nil {
		var batch []T
		var keys []int
		for wait := time.After(5 * time.Millisecond); wait != nil; {
			select {
			case m, ok := <-from:
				if !ok {
					w.left = 0
					wait = nil
					break
				}
				batch = append(batch, m)
				keys = append(keys, w.hold(body(m)))
			case <-wait:
				wait = nil
			}
		}

		if !w.finish(keys, func(i int, processed bool) { settle(batch[i], processed) }) {
			return
		}
	}
}

func (w *orderWorker) runAMQP() {
	_, ch, socket, err := w.node.OpenAMQP()
	if err != nil {
		return
	}
	defer socket.Close()
	_ = ch.Qos(100, 0, false) // Consume reports a failed channel
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return
	}
	work(w, deliveries, func(d amqp.Delivery) []byte { return d.Body }, func(d amqp.Delivery, processed bool) {
		switch { // a failure closes deliveries
		case processed:
			_ = d.Ack(false)
		case d.DeliveryTag%2 == 0:
			_ = d.Reject(true)
		default:
			_ = d.Nack(false, true)
		}
	})
}

func (w *orderWorker) runMQTT() {
	messages := make(chan mqtt.Message, 2*orderKeys)
	c, socket, err := w.node.OpenMQTT(fmt.Sprint("worker", rand.Uint32()), byHand(func(_ mqtt.Client, m mqtt.Message) {
		messages <- m
	}))

	if err != nil {
		return
	}
	defer socket.Close()
	c.Subscribe("$queue/"+queue, 1, nil)
	work(w, messages, mqtt.Message.Payload, func(m mqtt.Message, _ bool) {
		defer func() { _ = recover() }() // the client panics if the connection has just been lost
		m.Ack()
	})
}

func (w *orderWorker) runKafka() {
	cl, err := w.node.OpenKafka(kgo.ShareGroup(queue), kgo.ConsumeTopics(queue),
		kgo.ShareMaxRecords(100), kgo.FetchMaxWait(20*time.Millisecond))

	if err != nil {
		return
	}
	defer cl.Close()
	for w.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(w.ctx, 100*time.Millisecond)
		records := cl.PollFetches(ctx).Records()
		cancel()
		var keys []int
		for _, r := range records {
			keys = append(keys, w.hold(r.Value))
		}
		alive := w.finish(keys, func(i int, processed bool) {
			if processed {
				records[i].Ack(kgo.AckAccept)
			} else {
				records[i].Ack(kgo.AckRelease)
			}
		})

		if !alive {
			for _, r := range records {
				r.Ack(kgo.AckRelease)
			}
			return
		}
	}
}

// idle lets time pass, unless the test ends.
func (c *orderChecker) idle(d time.Duration) {
	select {
	case <-time.After(d):
	case <-c.ctx.Done():
	}
}

func (c *orderChecker) processed() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.done
}

// Consumers of three protocols return messages and die at random while the leader is killed. Each
// key must be processed in order, and never be held by two consumers.
func TestOrderByKeyAcrossLeaderKill(t *testing.T) {
	slow.Skip(t)
	messages := 20_000
	if os.Getenv("TEST_NEMESES") != "" {
		messages = 100_000
	}
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Guest: true})
	leader, err := cluster.Leader(harness.Timeout)
	harness.Must(t, err)
	_, ch := leader.DialAMQP(t)
	_, err = ch.QueueDeclare(queue, true, false, false, false, amqp.Table{
		"x-order-by":           "key",
		"x-delayed-retry-type": "all",
		"x-delayed-retry-min":  10,
	})
	harness.Must(t, err)
	publishKeyed(t, leader.Addresses, queue, messages)

	ctx, cancel := context.WithCancel(t.Context())
	c := &orderChecker{t: t, ctx: ctx}
	var workers sync.WaitGroup
	defer workers.Wait()
	defer cancel()

	for via, run := range []func(*orderWorker){(*orderWorker).runAMQP, (*orderWorker).runMQTT, (*orderWorker).runKafka} {
		for range 2 {
			workers.Go(func() {
				for ctx.Err() == nil {
					w := &orderWorker{orderChecker: c, via: via, node: cluster.Nodes[rand.N(3)], left: 1 + rand.N(3000)}
					c.mu.Lock()
					w.beforeKill = c.killed == nil
					c.mu.Unlock()
					run(w)
					c.idle(10 * time.Millisecond)
				}
			})
		}
	}

	wait.Above(wait.Within(t, 6*harness.Timeout), "a third of the messages is processed", messages/3, func() int {
		return c.processed()
	})

	group, err := leader.QueueGroup(queue)
	harness.Must(t, err)
	leader, err = cluster.GroupLeader(group, harness.Timeout)
	harness.Must(t, err)
	c.mu.Lock()
	c.killed = leader
	leader.Kill()
	c.mu.Unlock()

	wait.For(wait.Within(t, 12*harness.Timeout), "all messages are processed", func() bool {
		return t.Failed() || c.processed() == messages
	})

	c.mu.Lock()
	defer c.mu.Unlock()
	t.Logf("AMQP, MQTT and Kafka consumers processed %v messages after the kill", c.afterKill)
	if messages == 100_000 && min(c.afterKill[viaAMQP], c.afterKill[viaMQTT], c.afterKill[viaKafka]) == 0 {
		t.Error("a protocol did not take part")
	}
}

// pull returns the body of the next message of a queue without waiting, or "".
func pull(t *testing.T, ch *amqp.Channel, name string) (string, amqp.Delivery) {
	t.Helper()
	d, _, err := ch.Get(name, false)
	harness.Must(t, err)
	return string(d.Body), d
}

func wantPull(t *testing.T, ch *amqp.Channel, name, want string) amqp.Delivery {
	t.Helper()
	got, d := pull(t, ch, name)
	if got != want {
		t.Fatalf("basic.get from %s returned %q, want %q", name, got, want)
	}
	return d
}

func TestOrderingKeys(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, deadQueue)
	declare := func(name, orderBy string) {
		_, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{
			"x-order-by":                orderBy,
			"x-dead-letter-exchange":    "",
			"x-dead-letter-routing-key": deadQueue,
		})
		harness.Must(t, err)
	}

	publish := func(exchange, key, body string, headers amqp.Table) {
		harness.PublishConfirmed(t, ch, exchange, key, amqp.Publishing{Body: []byte(body), Headers: headers})
	}

	declare("keyed", "key")
	harness.Must(t, ch.QueueBind("keyed", "#", "amq.topic", false, nil))
	publish("amq.topic", "a", "a1", nil)
	publish("", "keyed", "a2", amqp.Table{"x-kafka-key": "a"})
	publish("", "keyed", "plain1", nil)
	publish("", "keyed", "plain2", nil)
	first := wantPull(t, ch, "keyed", "a1")

	wantPull(t, ch, "keyed", "plain1")
	wantPull(t, ch, "keyed", "plain2")
	wantPull(t, ch, "keyed", "")

	harness.Must(t, first.Ack(false))
	if wantPull(t, ch, "keyed", "a2").Redelivered {
		t.Error("a message that only waited for its key is flagged as redelivered")
	}

	declare("headed", "header:order")
	publish("", "headed", "7a", amqp.Table{"order": int32(7)})
	publish("", "headed", "7b", amqp.Table{"order": "7"})
	publish("", "headed", "8a", amqp.Table{"order": "8"})
	first = wantPull(t, ch, "headed", "7a")
	wantPull(t, ch, "headed", "8a")

	harness.Must(t, first.Reject(false))
	if next, dead := get(t, ch, "headed"), get(t, ch, deadQueue); string(next.Body) != "7b" || string(dead.Body) != "7a" {
		t.Errorf("got %q and the dead letter %q, want 7b and 7a", next.Body, dead.Body)
	}

	harness.Declare(t, ch, "later")
	for _, body := range []string{"1", "2", "3"} {
		publish("", "later", body, amqp.Table{"x-kafka-key": "k"})
	}
	first = wantPull(t, ch, "later", "1")
	admin(t, b.Addresses, "policy", "set", "order", "^later$", `{"order-by": "key"}`)

	wait.Equal(t, "the policy applies", "key", func() string { return queueState(t, b, "later").OrderBy })
	harness.Declare(t, ch, "later")
	wantPull(t, ch, "later", "")

	harness.Must(t, first.Ack(false))
	wantPull(t, ch, "later", "2")
	admin(t, b.Addresses, "policy", "clear", "order")
	if d := get(t, ch, "later"); string(d.Body) != "3" {
		t.Errorf("got %q after ordering ended, want 3", d.Body)
	}
}

func TestFullQueueWithOrderByKeyDropsItsOldestMessage(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))

	for _, queueType := range []string{"classic", "quorum"} {
		for limit, value := range map[string]int{"x-max-length": 2, "x-max-length-bytes": 2 * len("a1")} {
			name := queueType + "." + limit
			arguments := amqp.Table{"x-queue-type": queueType, "x-order-by": "key", limit: value}
			_, err := ch.QueueDeclare(name, true, false, false, false, arguments)
			harness.Must(t, err)
			publish := func(body string) {
				message := amqp.Publishing{Body: []byte(body), Headers: amqp.Table{"x-kafka-key": body[:1]}}
				harness.PublishConfirmed(t, ch, "", name, message)
			}

			// The key a is blocked. A consumer returns b1, which is then the only message that can be delivered.
			publish("a1")
			blocking := wantPull(t, ch, name, "a1")
			publish("a2")
			publish("b1")
			harness.Must(t, wantPull(t, ch, name, "b1").Reject(true))
			wait.Equal(t, "unacked messages of "+name, 1, func() int { return queueState(t, b, name).Unacked })

			publish("a3")
			wantPull(t, ch, name, "b1")
			harness.Must(t, blocking.Ack(false))
			wantPull(t, ch, name, "a3")
		}
	}
}

// Order by key holds with priorities, a single active consumer, QoS 2 and a TTL of 0.
func TestOrderByKeyWithOtherSettings(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{
		"x-order-by":               "header:k",
		"x-max-priority":           9,
		"x-single-active-consumer": true,
	})
	harness.Must(t, err)

	for i := range uint8(5) {
		harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{
			Body:         []byte{'a' + i},
			Priority:     i,
			Headers:      amqp.Table{"k": "v"},
			DeliveryMode: amqp.Persistent,
		})
	}

	received := make(chan string, 8)
	device := b.DialMQTT(t, "device", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, device.Subscribe("$queue/"+queue, 2, func(_ mqtt.Client, m mqtt.Message) {
		received <- string(m.Payload())
	}))
	var got string
	for range 5 {
		got += harness.Receive(t, received)
	}

	if got != "abcde" {
		t.Errorf("received %q, want abcde", got)
	}

	_, err = ch.QueueDeclare("exact", true, false, false, false, amqp.Table{"x-order-by": "key"})
	harness.Must(t, err)
	for _, body := range []string{"1", "2", "3"} { // the topic name is the key
		harness.WaitToken(t, device.Publish("exact", 2, false, body))
	}
	harness.WaitToken(t, device.Subscribe("$queue/exact", 2, func(_ mqtt.Client, m mqtt.Message) {
		received <- fmt.Sprintf("%s@%d ", m.Payload(), m.Qos())
	}))

	if got := harness.Receive(t, received) + harness.Receive(t, received) + harness.Receive(t, received); got != "1@2 2@2 3@2 " {
		t.Errorf("received %q, want 1 to 3 with QoS 2", got)
	}

	_, err = ch.QueueDeclare("instant", true, false, false, false, amqp.Table{"x-order-by": "header:k", "x-message-ttl": 0})
	harness.Must(t, err)
	deliveries, err := ch.Consume("instant", "", false, false, false, false, nil)
	harness.Must(t, err)
	for _, key := range []string{"a", "a", "b"} { // the second one has to wait, so it expires
		harness.PublishConfirmed(t, ch, "", "instant", amqp.Publishing{Body: []byte(key), Headers: amqp.Table{"k": key}})
	}

	if got := string(harness.Receive(t, deliveries).Body) + string(harness.Receive(t, deliveries).Body); got != "ab" {
		t.Errorf("received %q with a TTL of 0, want ab", got)
	}
	awaitState(t, b, "instant", deliveryState{Messages: 2, Unacked: 2, OrderBy: "header:k"})
}

// BenchmarkOrderByKey drains b.N messages with 1,000 random keys from a plain and an ordered queue
// in turn, and reports the ratio of their rates.
func BenchmarkOrderByKey(b *testing.B) {
	broker := harness.Start(b)
	_, ch := broker.DialAMQP(b)

	var spent [2]time.Duration
	const rounds = 3
	for i := range 2 * rounds {
		name := fmt.Sprint("q", i)
		_, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-order-by": []string{"none", "key"}[i%2]})
		harness.Must(b, err)
		publishKeyed(b, broker.Addresses, name, b.N)
		start := time.Now()
		drain(b, broker, name, b.N, func(d amqp.Delivery) error { return d.Ack(false) })
		spent[i%2] += time.Since(start)
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(rounds*b.N)/spent[0].Seconds(), "plain-msg/s")
	b.ReportMetric(float64(rounds*b.N)/spent[1].Seconds(), "ordered-msg/s")
	b.ReportMetric(spent[0].Seconds()/spent[1].Seconds(), "ratio")
}
