package formats

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// queue is a durable queue and a channel in confirm mode.
type queue struct {
	c    *clients
	ch   *amqp.Channel
	name string
}

func (c *clients) queue(base string) queue {
	_, ch := c.DialAMQP(c.T)
	c.must(ch.Confirm(false))
	return queue{c, ch, c.name(base)}
}

func (c *clients) declare(base string, arguments amqp.Table, bodies ...string) queue {
	q := c.queue(base)
	_, err := q.ch.QueueDeclare(q.name, true, false, false, false, arguments)
	c.must(err)
	q.publish(bodies...)
	return q
}

func (q queue) publish(bodies ...string) {
	for _, body := range bodies {
		q.send("", q.name, amqp.Publishing{Body: []byte(body)})
	}
}

func (q queue) send(exchange, key string, p amqp.Publishing) {
	p.DeliveryMode = amqp.Persistent
	harness.PublishConfirmed(q.c.T, q.ch, exchange, key, p)
}

// next waits for a message, which stays unacknowledged.
func (q queue) next() (d amqp.Delivery) {
	q.c.Helper()
	wait.For(wait.Within(q.c.T, 6*harness.Timeout), "a message in "+q.name, func() (ok bool) {
		var err error
		d, ok, err = q.ch.Get(q.name, false)
		q.c.must(err)
		return ok
	})
	return d
}

// get is like next, and checks the body.
func (q queue) get(body string) amqp.Delivery {
	q.c.Helper()
	d := q.next()
	if string(d.Body) != body {
		q.c.Fatalf("message of %s: got %q, want %q", q.name, d.Body, body)
	}
	return d
}

// has checks that the queue has exactly these messages, and returns the first.
func (q queue) has(bodies ...string) (first amqp.Delivery) {
	q.c.Helper()
	for i, body := range bodies {
		if d := q.get(body); i == 0 {
			first = d
		}
	}

	if d, ok, err := q.ch.Get(q.name, false); ok || err != nil {
		q.c.Errorf("%s has the further message %q, %v", q.name, d.Body, err)
	}
	return first
}

// commit waits until the settlements so far are stored, by a publish that follows them into the log.
func (q queue) commit(messages int) {
	q.c.await("queues/%2F/"+q.name, fmt.Sprintf(`"messages":%d,`, messages))
	q.publish("last")
}

func acknowledgements(queueType string) state {
	return state{queueType + " queue", version.V1, func(c *clients) {
		q := c.declare(queueType, amqp.Table{"x-queue-type": queueType}, "acked", "held", "acked early", "unread")
		first := q.get("acked")
		q.get("held")
		c.must(first.Ack(false))
		c.must(q.get("acked early").Ack(false))
		q.commit(2)
	}, func(c *clients) {
		if d := c.queue(queueType).has("held", "unread", "last"); !d.Redelivered {
			c.Error("the message that was held is not marked as redelivered")
		}
	}}
}

// longestWindow is the limit of x-deduplication-window.
const longestWindow = 10 * 365 * 24 * time.Hour

// packedBody is large enough for a single node to pack it, in two chunks.
var packedBody = strings.Repeat("a reading ", 120_000)

var amqpStates = []state{
	acknowledgements("classic"),
	acknowledgements("quorum"),
	{"packed batches", version.V3, func(c *clients) {
		c.declare("packed", nil, packedBody, "small")
	}, func(c *clients) {
		c.queue("packed").has(packedBody, "small")
	}},
	{"properties and priorities", version.V1, func(c *clients) {
		q := c.declare("priority", amqp.Table{"x-max-priority": 5}, "low")
		c.declare("expiring", amqp.Table{"x-message-ttl": 3600 * 1000}, "gives the checkpoint a time index")
		q.send("", q.name, amqp.Publishing{
			Body:          []byte("high"),
			Priority:      5,
			ContentType:   "text/plain",
			CorrelationId: "c",
			Headers:       amqp.Table{"n": int32(7), "list": []any{"a", true}},
		})
	}, func(c *clients) {
		d := c.queue("priority").has("high", "low")
		c.want("properties", []string{
			d.ContentType,
			d.CorrelationId,
			fmt.Sprintf("%T %[1]v %v", d.Headers["n"], d.Headers["list"]),
		}, "text/plain", "c", "int32 7 [a true]")
	}},
	{"retries and dead letters", version.V1, func(c *clients) {
		dead := c.declare("dead", nil)
		q := c.declare("failing", amqp.Table{
			"x-queue-type":              "quorum",
			"x-dead-letter-exchange":    "",
			"x-dead-letter-routing-key": dead.name,
		}, "rejected", "failed")

		c.must(q.get("rejected").Reject(false))
		c.must(q.get("failed").Reject(true))
		dead.get("rejected")
		q.commit(1)
		retry := c.declare("retry", amqp.Table{
			"x-delayed-retry-type": "all",
			"x-delayed-retry-min":  centuryMillis,
			"x-order-by":           "header:key",
		}, "waiting")

		c.must(retry.get("waiting").Reject(true))
		c.await("queues/%2F/retry@", `"messages_delayed":1,`)
		retry.commit(1)
	}, func(c *clients) {
		if d := c.queue("dead").has("rejected"); d.Headers["x-first-death-queue"] != c.name("failing") {
			c.Errorf("headers of the dead letter: got %v, want its queue", d.Headers)
		}
		if d := c.queue("failing").has("failed", "last"); d.Headers["x-delivery-count"] == nil {
			c.Errorf("headers of the failed message: got %v, want x-delivery-count", d.Headers)
		}
		c.await("queues/%2F/retry@", `"messages":2,`, `"messages_delayed":1,`, `"order_by":"header:key"`)
	}},
	{"stream", version.V1, func(c *clients) {
		c.declare("stream", amqp.Table{"x-queue-type": "stream"}, "0", "1", "2")
	}, func(c *clients) {
		q := c.queue("stream")
		c.must(q.ch.Qos(10, 0, false))
		deliveries, err := q.ch.Consume(q.name, "", false, false, false, false, amqp.Table{"x-stream-offset": 1})
		c.must(err)
		c.want("replay", []string{
			string(harness.Receive(c.T, deliveries).Body),
			string(harness.Receive(c.T, deliveries).Body),
		}, "1", "2")
	}},
	{"deduplication", version.V1, func(c *clients) {
		q := c.declare("once", amqp.Table{"x-deduplication-window": longestWindow.Milliseconds()})
		q.send("", q.name, amqp.Publishing{
			Body:      []byte("first"),
			Timestamp: time.Now(),
			Headers:   amqp.Table{"x-deduplication-id": "id"},
		})
	}, func(c *clients) {
		q := c.queue("once")
		q.send("", q.name, amqp.Publishing{Body: []byte("repeat"), Headers: amqp.Table{"x-deduplication-id": "id"}})
		if time.Since(q.get("first").Timestamp) < longestWindow {
			q.has()
		}
	}},
	{"message beyond the default delivery limit", version.V2, func(c *clients) {
		q := c.declare("overlimit", amqp.Table{"x-queue-type": "quorum"}, "poison")
		for range 21 {
			c.must(q.get("poison").Nack(false, true))
		}
		c.await("problems", q.name)
		c.api(http.MethodPost, "queues/%2F/overlimit@/retry", "")
	}, func(c *clients) {
		c.queue("overlimit").has("poison")
	}},
	{"dead letter that has outlasted its policy", version.V2, func(c *clients) {
		c.api(http.MethodPut, "policies/%2F/outlasts@", `{"pattern": "^outlasts@$", "apply-to": "queues", "definition": {
			"dead-letter-exchange": "", "dead-letter-routing-key": "awaited@",
			"dead-letter-strategy": "at-least-once", "overflow": "reject-publish"}}`)
		q := c.declare("outlasts", amqp.Table{"x-queue-type": "quorum"}, "rejected")
		c.must(q.get("rejected").Reject(false))
		c.await("queues/%2F/outlasts@", `"messages_dead_lettering":1`)
		c.api(http.MethodDelete, "policies/%2F/outlasts@", "")
	}, func(c *clients) {
		c.declare("awaited", nil).has("rejected")
	}},
	{"bindings and exchange log", version.V1, func(c *clients) {
		q := c.declare("bound", nil)
		c.must(q.ch.ExchangeDeclare(c.name("events"), "topic", true, false, false, false, nil))
		c.must(q.ch.ExchangeDeclare(c.name("headers"), "headers", true, false, false, false, nil))
		c.must(q.ch.ExchangeBind(c.name("headers"), "order.#", c.name("events"), false, nil))
		c.must(q.ch.QueueBind(q.name, "", c.name("headers"), false, amqp.Table{"x-match": "all", "kind": "new"}))
		c.api(http.MethodPut, "exchanges/%2F/events@/log", `{"topic": "history@", "retention_ms": -1}`)
		q.send(c.name("events"), "order.1", amqp.Publishing{Body: []byte("logged")})
	}, func(c *clients) {
		q := c.queue("bound")
		q.send(c.name("events"), "order.1", amqp.Publishing{Body: []byte("routed"), Headers: amqp.Table{"kind": "new"}})
		q.has("routed")
		c.want("exchange log", c.values("history", 2), "logged", "routed")
	}},
	{"delayed message", version.V1, func(c *clients) {
		q := c.declare("later", nil)
		c.must(q.ch.ExchangeDeclare(q.name, "x-delayed-message", true, false, false, false,
			amqp.Table{"x-delayed-type": "direct"}))
		c.must(q.ch.QueueBind(q.name, "k", q.name, false, nil))
		q.send(q.name, "k", amqp.Publishing{Body: []byte("due"), Headers: amqp.Table{"x-delay": 24 * 3600 * 1000}})
	}, func(c *clients) {
		wait.For(wait.Within(c.T, 6*harness.Timeout), "the message waits or has arrived", func() bool {
			return strings.Contains(c.Metrics(c.T), "\ntrivium_delayed_messages 2\n") ||
				strings.Contains(c.api(http.MethodGet, "queues/%2F/later@", ""), `"messages":1,`)
		})
	}},
}
