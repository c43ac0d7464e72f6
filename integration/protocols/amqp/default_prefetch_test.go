package amqp

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// quorumPrefetch is what RabbitMQ 4.2 sends to a consumer of a quorum queue that has no prefetch.
const quorumPrefetch = 2000

// qos is a basic.qos.
type qos struct {
	count  int
	global bool
}

func TestQuorumQueueLimitsAConsumerWithoutPrefetch(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	const backlog = 2200
	for name, c := range map[string]struct {
		classic, autoAck bool
		product          string
		arguments        args
		before, later    *qos
		first, want      int // deliveries before and after the later basic.qos
	}{
		"no prefetch":             {first: quorumPrefetch},
		"a prefetch of 0":         {before: &qos{}, first: quorumPrefetch},
		"its own prefetch":        {before: &qos{count: 2100}, first: 2100},
		"a global prefetch":       {before: &qos{count: 2100, global: true}, first: 2100},
		"a later global prefetch": {later: &qos{count: 2100, global: true}, first: quorumPrefetch, want: 2100},
		"a later global 0":        {later: &qos{global: true}, first: quorumPrefetch, want: backlog},
		"one for later consumers": {later: &qos{count: 2100}, first: quorumPrefetch},
		"Celery's later prefetch": {product: "py-amqp", later: &qos{count: 2100}, first: quorumPrefetch, want: 2100},
		"Celery's later 0":        {product: "py-amqp", later: &qos{}, first: quorumPrefetch, want: backlog},
		"a classic queue":         {classic: true, first: backlog},
		"automatic acks":          {autoAck: true, first: backlog},
		"a replay":                {arguments: args{"x-stream-offset": "first"}, first: backlog},
	} {
		t.Run(name, func(t *testing.T) {
			conn, err := amqp091.DialConfig("amqp://guest:guest@"+shared.AMQP, amqp091.Config{Properties: args{"product": c.product}})
			must(t, err)
			defer conn.Close()
			ch := channel(t, conn)
			queue := fillQueueOfType(t, ch, !c.classic, backlog)

			if c.before != nil {
				must(t, ch.Qos(c.before.count, 0, c.before.global))
			}
			deliveries, err := ch.Consume(queue, "", c.autoAck, false, false, false, c.arguments)
			must(t, err)
			last := receiveN(t, deliveries, c.first)
			if c.later != nil {
				wantReady(t, "before the later basic.qos", ch, queue, backlog-c.first)
				must(t, ch.Qos(c.later.count, 0, c.later.global))
				receiveN(t, deliveries, max(c.want-c.first, 0))
			}

			if left := backlog - max(c.first, c.want); left > 0 {
				wantReady(t, "at the limit", ch, queue, left)
				must(t, last.Ack(true))
				receiveN(t, deliveries, left)
			}
		})
	}
}

func fillQueueOfType(t *testing.T, ch *amqp091.Channel, isQuorum bool, messages int) string {
	kind := "classic"
	if isQuorum {
		kind = "quorum"
	}
	queue := harness.Name(kind)
	_, err := ch.QueueDeclare(queue, true, false, false, false, args{"x-queue-type": kind})
	must(t, err)

	for range messages {
		must(t, ch.Publish("", queue, false, false, amqp091.Publishing{Body: []byte("job")}))
	}
	wait.For(t, "the backlog", func() bool { return count(t, ch, queue) == messages })
	return queue
}
