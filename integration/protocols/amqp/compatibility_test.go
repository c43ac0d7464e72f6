package amqp

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// For py-amqp, basic.qos changes the prefetch of running consumers. For other clients it
// applies only to new consumers, as in RabbitMQ.
func TestChangedPrefetch(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	for product, wantReady := range map[string]int{"py-amqp": 1, "other": 4} {
		c, err := amqp091.DialConfig("amqp://guest:guest@"+shared.AMQP, amqp091.Config{Properties: args{"product": product}})
		must(t, err)
		defer c.Close()

		ch := channel(t, c)
		q := newQueue(t, ch)
		fill(t, ch, q, 6)
		must(t, ch.Qos(2, 0, false))
		deliveries, err := ch.Consume(q, "", false, false, false, false, nil)
		must(t, err)
		must(t, ch.Qos(5, 0, false))
		for range 6 - wantReady {
			harness.Receive(t, deliveries)
		}

		if got := count(t, ch, q); got != wantReady {
			t.Errorf("client %s: %d messages are ready, want %d", product, got, wantReady)
		}
	}
}

func TestCeleryCountdownsAndPriorities(t *testing.T) {
	harness.NeedPython(t, "celery")
	t.Parallel()
	out := harness.Client(t, 3*time.Minute, harness.Python, "celery_eta.py",
		fmt.Sprintf("amqp://guest:guest@%s//", shared.AMQP), name("celery"))
	if !strings.HasSuffix(out, "ok\n") {
		t.Errorf("output = %q, want ok", out)
	}
}

func TestAnyDeliveryModeIsPreserved(t *testing.T) {
	t.Parallel()
	ch := newChannel(t)
	q := newQueue(t, ch)

	for _, mode := range []uint8{1, 2, 3, 255} {
		must(t, ch.Publish("", q, false, false, amqp091.Publishing{DeliveryMode: mode}))
		if d, ok, err := ch.Get(q, true); err != nil || !ok || d.DeliveryMode != mode {
			t.Errorf("delivery mode = %d, found %v, error %v; want %d", d.DeliveryMode, ok, err, mode)
		}
	}
}

func TestPublishDoesNotRecreateDeletedQueue(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Declare(t, ch, "deleted")
	_, err := ch.QueueDelete("deleted", false, false, false)
	must(t, err)
	for _, when := range []string{"after the deletion", "after a crash"} {
		c, ch := b.DialAMQP(t)
		must(t, ch.Confirm(false))
		confirmed(t, ch, "", "deleted", amqp091.Publishing{})
		if _, _, err := channel(t, c).Get("deleted", true); err == nil { // a passive declare would miss it
			t.Errorf("a publish %s recreated the queue", when)
		}
		b.Kill()
		b.Run()
	}
}
