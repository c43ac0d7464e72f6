package amqp

import (
	"math"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// TestTTLOfIdleQueue: the time for which a queue was empty does not count towards
// the TTL of its first message.
func TestTTLOfIdleQueue(t *testing.T) {
	slow.Skip(t)
	ch := confirming(t)
	q := limitedQueue(t, ch, amqp091.Table{"x-message-ttl": int32(3000)})
	elapsed := limitedQueue(t, ch, nil)
	timer := limitedQueue(t, ch, amqp091.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": elapsed})
	confirmed(t, ch, "", timer, amqp091.Publishing{Expiration: "3300"})
	getSoon(t, ch, elapsed)
	for _, body := range []string{"a", "b"} {
		confirmed(t, ch, "", q, amqp091.Publishing{Body: []byte(body)})
	}
	for _, want := range []string{"a", "b"} {
		if got := string(getSoon(t, ch, q).Body); got != want {
			t.Fatalf("got message %q, want %q", got, want)
		}
	}
}

// TestDeliveryLimitValues: an unset, a zero and a negative x-delivery-limit differ,
// also after a restart, and deliveries are counted under each.
func TestDeliveryLimitValues(t *testing.T) {
	ownOnly(t)
	const tries = 30
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	want := map[any]int64{nil: 21, 0: 1, -1: tries, int64(math.MinInt64): tries, int64(math.MaxInt64): tries}
	queues := map[any]string{}
	for limit := range want {
		args := amqp091.Table{"x-queue-type": "quorum"}
		if limit != nil {
			args["x-delivery-limit"] = limit
		}
		queues[limit] = limitedQueue(t, ch, args)
	}

	check := func() {
		t.Helper()
		_, ch := b.DialAMQP(t)

		must(t, ch.Confirm(false))
		for limit, q := range queues {
			_, err := ch.QueuePurge(q, false)
			must(t, err)
			confirmed(t, ch, "", q, amqp091.Publishing{})
			var got int64
			for ; got < tries; got++ {
				d, ok, err := ch.Get(q, false)
				must(t, err)
				if !ok {
					break
				}
				if count, _ := d.Headers["x-delivery-count"].(int64); count != got {
					t.Fatalf("limit %v: x-delivery-count = %d, want %d", limit, count, got)
				}
				must(t, d.Nack(false, true))
			}

			if got != want[limit] {
				t.Errorf("limit %v: %d deliveries, want %d", limit, got, want[limit])
			}
		}
	}

	check()
	b.Stop()
	b.Run()
	check()
}

// TestLargestArguments: values that users give to mean "unlimited" do not overflow
// in the log or in a checkpoint.
func TestLargestArguments(t *testing.T) {
	ownOnly(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	must(t, ch.Confirm(false))
	const tenYears, most = int64(315_360_000_000), int64(math.MaxInt64)
	queues := map[string]amqp091.Table{}
	for _, args := range []amqp091.Table{
		{"x-retention": "200Y"},
		{"x-retention-bytes": most},
		{"x-message-ttl": tenYears, "x-expires": tenYears, "x-deduplication-window": tenYears},
		{"x-max-length": most, "x-max-length-bytes": most},
		{"x-max-length": most, "x-max-length-bytes": most, "x-overflow": "reject-publish"},
	} {
		q := limitedQueue(t, ch, args)
		queues[q] = args
		_, err := ch.Consume(q, "", false, false, false, false, nil) // its credit is added to the length limit
		must(t, err)
		for range 3 {
			confirmed(t, ch, "", q, amqp091.Publishing{Body: []byte("m")})
		}
	}

	b.Stop()
	b.Run()
	_, ch = b.DialAMQP(t)
	for q, args := range queues {
		info, err := ch.QueueDeclare(q, true, false, false, false, args)
		must(t, err)
		if info.Messages != 3 {
			t.Errorf("%v: %d messages after a restart, want 3", args, info.Messages)
		}
	}
}
