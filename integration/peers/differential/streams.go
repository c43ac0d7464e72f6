package differential

import (
	"fmt"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A stream sequence checks which messages and offsets the consumers of a stream get.

// streamPercent is the chance of a stream sequence.
const streamPercent = 12

func (g *generator) streamSequence() []step {
	g.quorum, g.arguments = false, amqp.Table{"x-queue-type": "stream"}
	g.declare()
	for range bursts * stepsPerBurst {
		switch i, n := g.IntN(len(workers{})), g.IntN(100); {
		case n < 35:
			g.publishToStream()
		case n < 60:
			g.toggleReader(i)
		default:
			g.settleWorker(i)
		}
	}
	return g.steps
}

// publishToStream always sets the delivery mode, because RabbitMQ's streams add one.
func (g *generator) publishToStream() {
	g.published++
	message := amqp.Publishing{
		Body:         []byte("m" + strconv.Itoa(g.published)),
		DeliveryMode: pick(g, amqp.Transient, amqp.Persistent),
		MessageId:    pick(g, "", "id"),
		Expiration:   pick(g, "", "", "0"),
		Headers:      pick(g, nil, amqp.Table{"n": "text"}),
	}
	exchange, key := "", g.prefix+workQueue
	if g.chance(40) {
		exchange, key = g.prefix+workExchange, "job.a"
	}
	g.add(fmt.Sprintf("publish %s to %s/%s", message.Body, exchange, key), func(c *client) (string, error) {
		confirm, err := c.ch.PublishWithDeferredConfirm(exchange, key, false, false, message)
		if err != nil {
			return "", err
		}
		return fmt.Sprint("ack=", confirm.Wait()), nil
	})
}

// toggleReader starts a worker at a random position, or closes its channel.
func (g *generator) toggleReader(i int) {
	prefetch, arguments := pick(g, 1, 2, 5), amqp.Table{}
	if offset := pick[any](g, nil, "first", "last", "next", "1h", int64(g.IntN(g.published+1))); offset != nil {
		arguments["x-stream-offset"] = offset
	}
	g.add(fmt.Sprintf("toggle worker %d %v prefetch=%d", i, arguments, prefetch), func(c *client) (string, error) {
		if w := c.workers[i]; w != nil {
			c.workers[i] = nil
			return "closed", w.ch.Close()
		}
		return "started", c.startWorker(i, prefetch, arguments)
	})
}
