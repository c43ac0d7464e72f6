package amqp

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// newStream declares a stream and puts the channel in confirm mode.
func newStream(t *testing.T, ch *amqp091.Channel, extra args) string {
	t.Helper()
	arguments := args{"x-queue-type": "stream"}
	for k, v := range extra {
		arguments[k] = v
	}
	q := name("stream")
	_, err := ch.QueueDeclare(q, true, false, false, false, arguments)
	must(t, err)
	must(t, ch.Confirm(false))
	return q
}

// publishEach publishes one confirmed message per character.
func publishEach(t *testing.T, ch *amqp091.Channel, q, bodies string) {
	t.Helper()
	for _, body := range bodies {
		confirmed(t, ch, "", q, amqp091.Publishing{Body: []byte(string(body))})
	}
}

func consumeWith(t *testing.T, ch *amqp091.Channel, q string, prefetch int, arguments args) <-chan amqp091.Delivery {
	t.Helper()
	must(t, ch.Qos(prefetch, 0, false))
	deliveries, err := ch.Consume(q, "", false, false, false, false, arguments)
	must(t, err)
	return deliveries
}

// wantBodies receives and acks one message per character of want.
func wantBodies(t *testing.T, what string, deliveries <-chan amqp091.Delivery, want string) {
	t.Helper()
	var got strings.Builder
	for range want {
		d := harness.Receive(t, deliveries)
		got.Write(d.Body)
		must(t, d.Ack(false))
	}

	if got.String() != want {
		t.Errorf("%s: received %q, want %q", what, &got, want)
	}
}

func TestStreamOffsets(t *testing.T) {
	t.Parallel()
	ch := newChannel(t)
	q := newStream(t, ch, nil)

	publishEach(t, ch, q, "abc")
	cases := []struct {
		offset any
		want   string
	}{
		{nil, "d"}, {"next", "d"}, {"first", "abcd"}, {"last", "cd"}, {int64(1), "bcd"}, {int32(-1), "abcd"}, {int64(3), "d"},
		{"1h", "abcd"}, {"7D", "abcd"}, {time.Unix(1e9, 0), "abcd"}, {time.Now().Add(time.Hour), "d"},
	}

	var consumers []<-chan amqp091.Delivery
	for _, tc := range cases {
		var arguments args
		if tc.offset != nil {
			arguments = args{"x-stream-offset": tc.offset}
		}
		consumers = append(consumers, consumeWith(t, ch, q, 2, arguments))
	}

	publishEach(t, ch, q, "d")
	for i, tc := range cases {
		wantBodies(t, fmt.Sprint("x-stream-offset ", tc.offset), consumers[i], tc.want)
	}
}

func TestStreamOffsetBeyondEndWaits(t *testing.T) {
	t.Parallel()
	ch := newChannel(t)
	q := newStream(t, ch, nil)
	publishEach(t, ch, q, "ab")
	deliveries := consumeWith(t, ch, q, 2, args{"x-stream-offset": int64(4)})
	publishEach(t, ch, q, "cdef")
	wantBodies(t, "x-stream-offset 4", deliveries, "ef")
}

// nextSecond waits for the next whole second and returns it. AMQP timestamps have no fraction.
func nextSecond(t *testing.T) time.Time {
	t.Helper()
	at := time.Now().Truncate(time.Second).Add(time.Second)
	wait.Above(t, "the next second", 10*time.Millisecond, func() time.Duration { return time.Since(at) })
	return at
}

// Times and ages refer to arrival, whatever the publisher's clock and protocol, on streams and
// ordinary queues, and after a restart.
func TestStreamOffsetUsesArrivalTime(t *testing.T) {
	ownOnly(t)
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Declare(t, ch, "queue")
	queues := []string{newStream(t, ch, args{"x-max-age": "1h"}), "queue"}
	producer := b.DialKafka(t)
	publish := func(bodies string, timestamp time.Time) {
		for _, q := range queues {
			confirmed(t, ch, "", q, amqp091.Publishing{Body: []byte(bodies[:1]), Timestamp: timestamp})
			must(t, producer.ProduceSync(t.Context(), &kgo.Record{
				Topic:     q,
				Value:     []byte(bodies[1:]),
				Timestamp: timestamp,
			}).FirstErr())
		}
	}

	yesterday := time.Now().Add(-24 * time.Hour)
	publish("ab", yesterday)
	publish("cd", time.Now().Add(30*time.Minute))
	between := nextSecond(t)
	publish("ef", yesterday)

	// Enough data for a clean shutdown to move all records to a segment.
	confirmed(t, ch, "", newStream(t, ch, nil), amqp091.Publishing{Body: make([]byte, 2<<20)})
	check := func(when string) {
		for _, q := range queues {
			wantBodies(t, when+", age on "+q, consumeWith(t, ch, q, 2, args{"x-stream-offset": "1h"}), "abcdef")
			wantBodies(t, when+", timestamp on "+q, consumeWith(t, ch, q, 2, args{"x-stream-offset": between}), "ef")
		}
	}

	check("before a restart")
	b.Stop()
	b.Run()
	_, ch = b.DialAMQP(t)
	check("after a restart")
}

// Every kind of settlement only frees prefetch, and the broker owns the offset header.
func TestStreamSettlementsKeepMessages(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	ch := newChannel(t)
	q := newStream(t, ch, nil)

	for range 4 {
		confirmed(t, ch, "", q, amqp091.Publishing{Expiration: "0", Headers: args{"x-stream-offset": "forged", "n": int32(1)}})
	}
	deliveries := consumeWith(t, ch, q, 1, args{"x-stream-offset": "first"})
	for offset := range int64(4) {
		d := harness.Receive(t, deliveries)
		if d.Headers["x-stream-offset"] != offset || d.Headers["n"] != int32(1) || d.Redelivered {
			t.Fatalf("headers = %v, redelivered = %v; want a first delivery of offset %d", d.Headers, d.Redelivered, offset)
		}
		if offset == 0 {
			must(t, d.Ack(false))
		} else {
			must(t, d.Nack(false, offset%2 == 1))
		}
	}

	if info, err := ch.QueueDeclarePassive(q, true, false, false, false, nil); err != nil ||
		info.Messages != 4 || info.Consumers != 1 {
		t.Errorf("stream = %+v, %v; want 4 messages and 1 consumer", info, err)
	}

	cancelled := ch.NotifyCancel(make(chan string, 1))
	_, err := ch.QueueDelete(q, false, false, false)
	must(t, err)
	harness.Receive(t, cancelled)
}

func TestStreamLengthIgnoresSharedSubscriptionAcks(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	ch := newChannel(t)
	q := newStream(t, ch, nil)

	publishEach(t, ch, q, "abc")
	messages := make(chan mqtt.Message, 3)
	device := shared.DialMQTT(t, name("device"))
	harness.WaitToken(t, device.Subscribe("$queue/"+q, 0, func(_ mqtt.Client, m mqtt.Message) { messages <- m }))
	for range 3 {
		harness.Receive(t, messages)
	}

	if got := count(t, ch, q); got != 3 {
		t.Errorf("message count = %d, want 3", got)
	}

	_, err := ch.QueueDelete(q, false, true, false)
	wantException(t, "deletion with if-empty", err, 406, "not empty")
}

func TestStreamFilter(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	ch := newChannel(t)
	q := newStream(t, ch, nil)

	for _, value := range "abca" {
		confirmed(t, ch, "", q, amqp091.Publishing{
			Body:    []byte{byte(value)},
			Headers: args{"x-stream-filter-value": string(value)},
		})
		publishEach(t, ch, q, "-")
	}

	wantBodies(t, "one value", consumeWith(t, ch, q, 1, args{"x-stream-offset": "first", "x-stream-filter": "a"}), "aa")
	wantBodies(t, "two values and unfiltered", consumeWith(t, ch, q, 1, args{
		"x-stream-offset":           "first",
		"x-stream-filter":           []any{"b", "c"},
		"x-stream-match-unfiltered": true,
	}), "-b-c--")
}

func TestReplayDoesNotDisturbQueue(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	c, ch := shared.DialAMQP(t)

	must(t, ch.Confirm(false))
	q := newQueue(t, ch)
	work, err := ch.Consume(q, "worker", false, true, false, false, nil)
	must(t, err)
	publishEach(t, ch, q, "ab")
	wantBodies(t, "exclusive consumer", work, "ab")

	other := channel(t, c)
	must(t, other.Qos(1, 0, true))
	replay, err := other.Consume(q, "", false, false, false, false, args{"x-stream-offset": "first"})
	must(t, err)
	publishEach(t, ch, q, "c")
	wantBodies(t, "replay", replay, "abc")
	wantBodies(t, "exclusive consumer beside a replay", work, "c")

	must(t, ch.Cancel("worker", false))
	publishEach(t, ch, q, "d")
	wantBodies(t, "replay of a ready message", replay, "d")
	if info, err := ch.QueueDeclarePassive(q, true, false, false, false, nil); err != nil ||
		info.Messages != 1 || info.Consumers != 0 {
		t.Errorf("queue = %+v, %v; want 1 message and no consumer", info, err)
	}

	_, err = channel(t, c).Consume("$share/new/"+q, "", false, false, false, false, args{"x-stream-offset": "first"})
	wantException(t, "replay must not create a group", err, 404, "no queue")

	exclusive, err := ch.QueueDeclare("", false, false, true, false, nil)
	must(t, err)
	_, err = ch.Consume(exclusive.Name, "", false, false, false, false, args{"x-stream-offset": "first"})
	wantException(t, "replay of an exclusive queue", err, 406, "cannot be replayed")
}

// A stream on a Kafka topic delivers its compressed batches.
func TestStreamOfKafkaTopic(t *testing.T) {
	ownOnly(t)
	t.Parallel()

	q := name("topic")
	producer := shared.DialKafka(t, kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	padding := []byte(strings.Repeat("k", 1000))
	must(t, producer.ProduceSync(t.Context(),
		&kgo.Record{Topic: q, Key: padding, Value: []byte("a")},
		&kgo.Record{Topic: q, Key: padding, Value: []byte("b")}).FirstErr())
	ch := newChannel(t)
	_, err := ch.QueueDeclare(q, true, false, false, false, args{"x-queue-type": "stream"})
	must(t, err)
	wantBodies(t, "from the middle of a batch", consumeWith(t, ch, q, 1, args{"x-stream-offset": int64(1)}), "b")
}

func TestStreamRetention(t *testing.T) {
	ownOnly(t)
	slow.Skip(t)
	t.Parallel()

	for what, tc := range map[string]struct {
		arguments args
		policy    string
		keeps     int
	}{
		"x-max-age":               {arguments: args{"x-max-age": "1s"}},
		"x-max-length-bytes":      {arguments: args{"x-max-length-bytes": 2500}, keeps: 3},
		"policy max-age":          {arguments: args{"x-max-age": "7D"}, policy: `{"max-age":"1s"}`},
		"policy max-length-bytes": {policy: `{"max-length-bytes":2500}`, keeps: 3},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			ch := newChannel(t)
			q := newStream(t, ch, tc.arguments)

			for range 10 {
				confirmed(t, ch, "", q, amqp091.Publishing{Body: make([]byte, 1000)})
			}
			if tc.policy != "" {
				shared.API().Must(t, http.MethodPut, "policies/%2F/"+q,
					`{"pattern":"^`+q+`$","apply-to":"streams","definition":`+tc.policy+`}`)
			}

			wait.For(t, "retention to delete the oldest messages", func() bool { return count(t, ch, q) <= tc.keeps })
			first := int64(10 - count(t, ch, q))
			deliveries := consumeWith(t, ch, q, 1, args{"x-stream-offset": "first"})
			publishEach(t, ch, q, "n")
			if got := harness.Receive(t, deliveries).Headers["x-stream-offset"].(int64); got < first ||
				tc.keeps > 0 && got == 10 {
				t.Errorf("first offset = %d, want %d", got, first)
			}
		})
	}
}
