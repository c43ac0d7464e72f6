package mixed

import (
	"maps"
	"regexp"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Each step discards one message, which must show under exactly one reason. The node that discards it
// warns, which for a stored message is the leader of its queue.
func TestDiscardsAreCountedByReason(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	want, warnings := map[string]int{}, 0
	// named is what the warning must name, empty if there must be none.
	discarded := func(reason, named string) {
		t.Helper()
		want[reason]++
		wait.For(t, "a discard for "+reason, func() bool { return b.Discards(t)[reason] >= want[reason] })
		if got := b.Discards(t); !maps.Equal(got, want) {
			t.Fatalf("discards: got %v, want %v", got, want)
		}

		if named != "" {
			warnings++
			line := regexp.MustCompile("discarded messages.*" + named)
			wait.For(t, "a warning naming "+named, func() bool { return line.MatchString(b.AllOutput()) })
		}

		if got := strings.Count(b.AllOutput(), "discarded messages"); got != warnings {
			t.Fatalf("warnings: got %d, want %d:\n%s", got, warnings, b.AllOutput())
		}
	}

	fill := func(queue string, n int, args, headers amqp.Table) {
		t.Helper()
		_, err := ch.QueueDeclare(queue, true, false, false, false, args)
		harness.Must(t, err)
		for range n {
			harness.Must(t, ch.Publish("", queue, false, false, amqp.Publishing{Headers: headers}))
		}
	}

	reject := func(queue string, args amqp.Table, requeue bool) {
		t.Helper()
		fill(queue, 1, args, nil)
		d, _, err := ch.Get(queue, false)
		harness.Must(t, err)
		harness.Must(t, d.Reject(requeue))
	}

	reject("dead-lettered", amqp.Table{"x-dead-letter-exchange": ""}, false) // not a discard
	fill("ttl", 1, amqp.Table{"x-message-ttl": 1}, nil)
	discarded("expired", "")
	fill("short", 2, amqp.Table{"x-max-length": 1}, nil)
	discarded("max_length", "")
	_, err := ch.QueuePurge("short", false)
	harness.Must(t, err)
	discarded("purged", "")
	fill("skipped", 2, nil, nil)
	_, _, err = ch.Get("skipped", true) // settled, so not a discard
	harness.Must(t, err)
	rewound(t, b, "skipped", "end")
	discarded("purged", "")
	rewound(t, b, "skipped", "start") // not a discard
	fill("dedup", 2, nil, amqp.Table{"x-deduplication-id": "a"})
	discarded("duplicate", "")
	_, err = ch.QueueDelete("dedup", false, false, false)
	harness.Must(t, err)
	discarded("deleted", "")
	reject("plain", nil, false)
	discarded("rejected", "")
	reject("poison", amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}, true)
	discarded("delivery_limit", "poison")
	reject("no-dlx", amqp.Table{"x-dead-letter-exchange": "absent"}, false)
	discarded("dead_letter_failed", "no-dlx")
	harness.Must(t, ch.Publish("amq.direct", "unbound", false, false, amqp.Publishing{}))
	discarded("unroutable", "unbound")
	fill("full", 2, amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"}, nil)
	discarded("publish_failed", "127.0.0.1")

	device := b.DialMQTT(t, "sensor-7")
	harness.WaitToken(t, device.Publish("kept/a", 1, true, "x")) // not a discard
	harness.WaitToken(t, device.Publish("nobody/listens", 1, false, "x"))
	discarded("no_subscribers", "")
	harness.WaitToken(t, device.Publish("$share/g/t", 0, false, "x"))
	discarded("publish_denied", "sensor-7")
}
