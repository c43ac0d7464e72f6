package amqp

import (
	"fmt"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// wantException checks the reply code of err and a part of its text.
func wantException(t *testing.T, what string, err error, code int, text string) {
	t.Helper()
	if e, ok := err.(*amqp091.Error); !ok || e.Code != code || !strings.Contains(e.Reason, text) {
		t.Errorf("%s: got %v, want %d with %q", what, err, code, text)
	}
}

func TestHintsAndApplicationArgumentsAreStored(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	ch := newChannel(t)

	own := args{"owner": "billing", "x-unheard-of": int32(1), "tags": []any{"a", true}}
	for _, kind := range []string{"classic", "quorum", "stream"} {
		given := args{
			"x-queue-type":                    kind,
			"x-queue-mode":                    "lazy",
			"x-queue-version":                 2,
			"x-queue-master-locator":          "client-local",
			"x-queue-leader-locator":          "balanced",
			"x-quorum-initial-group-size":     3,
			"x-max-in-memory-length":          1000,
			"x-initial-cluster-size":          3,
			"x-stream-max-segment-size-bytes": 100_000,
			"x-ha-policy":                     "all",
			"owner":                           "billing",
		}

		q := name(kind)
		_, err := ch.QueueDeclare(q, true, false, false, false, given)
		must(t, err)
		must(t, ch.Qos(1, 0, false))
		deliveries, err := ch.Consume(q, "", false, false, false, false, own)
		must(t, err)
		send(t, ch, "", q, "m")
		harness.Receive(t, deliveries)
		var got struct {
			Arguments args
			Consumers []struct{ Arguments args } `json:"consumer_details"`
		}

		shared.API().Get(t, "queues/%2F/"+q, &got)
		if fmt.Sprint(got.Arguments) != fmt.Sprint(given) {
			t.Errorf("%s queue arguments = %v, want %v", kind, got.Arguments, given)
		}
		if len(got.Consumers) != 1 || fmt.Sprint(got.Consumers[0].Arguments) != fmt.Sprint(own) {
			t.Errorf("%s queue consumers = %v, want one with arguments %v", kind, got.Consumers, own)
		}
	}

	x := name("exchange")
	must(t, ch.ExchangeDeclare(x, "fanout", true, false, false, false, own))
	var got struct{ Arguments args }
	shared.API().Get(t, "exchanges/%2F/"+x, &got)
	if fmt.Sprint(got.Arguments) != fmt.Sprint(own) {
		t.Errorf("exchange arguments = %v, want %v", got.Arguments, own)
	}
}

func TestRedeclareComparesOnlyKnownArguments(t *testing.T) {
	t.Parallel()
	ch := newChannel(t)

	q := name("queue")
	for _, owner := range []string{"billing", "shipping"} {
		_, err := ch.QueueDeclare(q, true, false, false, false, args{"owner": owner, "x-queue-mode": "lazy"})
		must(t, err)
	}

	_, err := ch.QueueDeclare(q, true, false, false, false, nil)
	wantException(t, "redeclare without x-queue-mode", err, 406, "inequivalent arg 'x-queue-mode'")
}

func TestInvalidKnownArgument(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	c, _ := shared.DialAMQP(t)

	for _, tc := range []struct {
		kind, name string
		value      any
		text       string
	}{
		{"classic", "x-queue-mode", int32(1), "{unacceptable_type,signedint}"},
		{"classic", "x-queue-mode", "eager", "unsupported queue mode 'eager'"},
		{"classic", "x-queue-version", "2", "expected integer, got longstr"},
		{"classic", "x-queue-leader-locator", "anywhere", "invalid_queue_locator_arg"},
		{"classic", "x-max-priority", "5", "expected integer, got longstr"},
		{"classic", "x-single-active-consumer", int32(1), "{unacceptable_type,signedint}"},
		{"classic", "x-max-age", "7D", "of queue type rabbit_classic_queue"},
		{"quorum", "x-quorum-initial-group-size", int32(0), "{value_zero,0}"},
		{"stream", "x-max-age", int32(1), "{unacceptable_type,signedint}"},
		{"stream", "x-max-age", "1h30m", "invalid_max_age"},
		{"stream", "x-max-age", "0s", "invalid_max_age"},
		{"stream", "x-single-active-consumer", true, "of queue type rabbit_stream_queue"},
		{"classic", "x-retention", "soon", "expected milliseconds"},
		{"classic", "x-retention", int32(-1), "expected milliseconds"},
		{"classic", "x-retention", true, "expected milliseconds"},
		{"classic", "x-retention", "-3h", "expected milliseconds"},
		{"classic", "x-retention", "", "expected milliseconds"},
	} {
		_, err := channel(t, c).QueueDeclare(name("queue"), true, false, false, false,
			args{"x-queue-type": tc.kind, tc.name: tc.value})
		wantException(t, fmt.Sprintf("%s queue with %s=%v", tc.kind, tc.name, tc.value), err, 406, tc.text)
	}

	ch := channel(t, c)
	_, err := ch.Consume(newQueue(t, ch), "", false, false, false, false, args{"x-priority": "high"})
	wantException(t, "consume with x-priority=high", err, 406, "expected integer, got longstr")
}
