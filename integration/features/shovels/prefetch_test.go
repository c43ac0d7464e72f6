package shovels

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// largeBodies returns numbered messages that add up to more than a source reads ahead.
func largeBodies() (list []string) {
	for _, n := range numbers(0, 80) {
		list = append(list, n+strings.Repeat(".", 900<<10))
	}
	return list
}

// fullQueue returns a queue that refuses messages until the result is called.
func (a api) fullQueue(c client) (queue string, open func()) {
	queue = c.queue(nil)
	policy := "policies/%2F/" + queue
	a.Must(a.t, "PUT", policy, object{
		"pattern":    "^" + queue + "$",
		"definition": object{"max-length": 1, "overflow": "reject-publish"},
	})

	wait.For(c.t, "the queue to refuse messages", func() bool {
		confirm, err := c.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{})
		harness.Must(c.t, err)
		return !confirm.Wait()
	})

	return queue, func() {
		for range c.length(queue) {
			harness.Must(c.t, c.next(queue).Ack(false))
		}
		a.Must(a.t, "DELETE", policy, nil)
	}
}

// expectBodies takes messages until it has seen these in order. It allows repetitions.
func (c client) expectBodies(queue string, want []string) {
	c.t.Helper()
	for len(want) > 0 {
		d := c.next(queue)
		harness.Must(c.t, d.Ack(false))
		if string(d.Body) == want[0] {
			want = want[1:]
		}
	}
}

func TestRemoteQueueWithLargeMessagesIsMovedAfterAPause(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	a, c := guest(t, shared), dial(t, shared)
	from, bodies := c.queue(nil), largeBodies()
	to, open := a.fullQueue(c)
	c.publish("", from, bodies...)
	name := a.shovel(object{
		"src-uri":          amqpURI(shared),
		"src-queue":        from,
		"src-delete-after": "queue-length",
		"dest-uri":         amqpURI(shared),
		"dest-queue":       to,
	})

	a.await(name, "blocked with all messages as its lag", func(s status) bool {
		return s.State == "blocked" && s.Lag != nil && *s.Lag > len(bodies)/2
	})

	open()
	c.expectBodies(to, bodies)
}

func TestRemoteMQTTWithLargeMessagesIsMovedAfterAPause(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	peer := harness.Start(t)

	a, c := guest(t, shared), dial(t, shared)
	bodies := largeBodies()[:30] // the client keeps a second copy
	to, open := a.fullQueue(c)
	publisher, _ := subscribe(t, peer.Addresses, "unused")
	harness.WaitToken(t, publisher.Publish("large", 1, true, "retained"))
	name := a.shovel(object{"src-uri": "mqtt://guest:guest@" + peer.MQTT, "src-topic": "large", "dest-queue": to})

	a.awaitState(name, "blocked")
	for _, body := range bodies {
		harness.WaitToken(t, publisher.Publish("large", 1, false, body))
	}
	open()
	c.expectBodies(to, bodies)
	a.Must(t, "DELETE", statusPath(name), nil)
}

// The broker answers the cancel only behind the messages that the source has stopped reading.
func TestTargetFillsWhileARemoteSourceIsPaused(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	a, c := guest(t, shared), dial(t, shared)
	from, to, bodies := c.queue(nil), c.queue(amqp.Table{"x-max-length": 100, "x-overflow": "reject-publish"}), largeBodies()[:40]
	name := a.shovel(object{"src-uri": amqpURI(shared), "src-queue": from, "dest-queue": to})
	a.await(name, "no lag", status.idle)

	c.publish("", to, numbers(0, 100)...)
	c.publish("", from, bodies...)
	a.awaitState(name, "blocked")
	c.expectBodies(to, bodies)
	a.Must(t, "DELETE", statusPath(name), nil)
}
