package bench

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var amqpFeatures = []feature{
	{"amqp-messages", 500, results.RabbitMQ, amqpMessages},
	{"amqp-round-trips", 10, results.RabbitMQ, amqpRoundTrips},
	{"amqp-queues", 4, results.RabbitMQ, amqpQueues},
	{"amqp-bindings", 20, results.RabbitMQ, amqpBindings},
	{"amqp-dead-letters", 200, results.RabbitMQ, amqpDeadLetters},
	{"amqp-stream", 1000, results.RabbitMQ, amqpStream},
	{"amqp-idle-consumers", 20, results.RabbitMQ, amqpIdleConsumers},
	{"amqp-dead-worker", 50, results.RabbitMQ, amqpDeadWorker},
	{"amqp-dead-gateway", 20, results.RabbitMQ, amqpDeadGateway},
	{"amqp-scheduled", 500, "", amqpScheduled},
}

// amqpClient is a connection of a featureRun, with a channel in confirm mode.
type amqpClient struct {
	*amqp.Channel
	r      *featureRun
	conn   *amqp.Connection
	socket net.Conn
}

func (r *featureRun) dialAMQP(at harness.Addresses) *amqpClient {
	c := &amqpClient{r: r}
	var err error
	c.socket, err = net.Dial("tcp", at.AMQP)
	r.must(err)
	r.Cleanup(func() { _ = c.socket.Close() })

	login := &amqp.PlainAuth{Username: harness.ClusterUser, Password: harness.ClusterPassword}
	c.conn, err = amqp.Open(c.socket, amqp.Config{SASL: []amqp.Authentication{login}, Vhost: r.tenant, Locale: "en_US"})
	r.must(err)
	c.Channel = c.newChannel()
	r.must(c.Confirm(false))
	return c
}

// declare declares quorum queues at the leader, and returns that connection.
func (r *featureRun) declare(queues ...string) *amqpClient {
	c := r.dialAMQP(r.leader)
	for _, queue := range queues {
		c.declare(queue, amqp.Table{})
	}
	return c
}

func (c *amqpClient) newChannel() *amqp.Channel {
	ch, err := c.conn.Channel()
	c.r.must(err)
	return ch
}

// declare declares a quorum queue, unless args has another type.
func (c *amqpClient) declare(queue string, args amqp.Table) {
	if args["x-queue-type"] == nil {
		args["x-queue-type"] = "quorum"
	}
	_, err := c.QueueDeclare(queue, true, false, false, false, args)
	c.r.must(err)
}

// job returns a persistent message that does not compress.
func job(size int) amqp.Publishing {
	body := make([]byte, size)
	_, _ = rand.Read(body) // never fails
	return amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body}
}

// publish publishes a message n times, and then waits for all confirms.
func (c *amqpClient) publish(exchange, key string, n int, m amqp.Publishing) {
	confirms := make([]*amqp.DeferredConfirmation, n)
	for i := range confirms {
		var err error
		confirms[i], err = c.PublishWithDeferredConfirm(exchange, key, false, false, m)
		c.r.must(err)
	}

	for _, confirm := range confirms {
		if confirmed, err := confirm.WaitContext(c.r.ctx); !confirmed {
			c.r.Fatalf("got a nack or %v for %q, want a confirm", err, key)
		}
	}
}

func (c *amqpClient) consume(queue string, args amqp.Table) <-chan amqp.Delivery {
	c.r.must(c.Qos(backlogPrefetch, 0, false))
	deliveries, err := c.Consume(queue, "", false, false, false, false, args)
	c.r.must(err)
	return deliveries
}

// listen starts n consumers of the queue "idle".
func (c *amqpClient) listen(n int) {
	for range n {
		_, err := c.Consume("idle", "", false, false, false, false, nil)
		c.r.must(err)
	}
}

// settle passes n deliveries to answer.
func (r *featureRun) settle(deliveries <-chan amqp.Delivery, n int, answer func(amqp.Delivery) error) {
	for i := range n {
		select {
		case d, isOpen := <-deliveries:
			if !isOpen {
				r.Fatalf("the consumer has ended after %d of %d deliveries", i, n)
			}
			r.must(answer(d))
		case <-r.ctx.Done():
			r.Fatalf("got %d deliveries, want %d", i, n)
		}
	}
}

func acknowledge(d amqp.Delivery) error { return d.Ack(false) }

func hold(amqp.Delivery) error { return nil }

// drain consumes and acknowledges n messages.
func (c *amqpClient) drain(queue string, n int) { c.r.settle(c.consume(queue, nil), n, acknowledge) }

func amqpMessages(r *featureRun, n int) {
	r.declare("jobs", "old")
	c := r.dialAMQP(r.follower)
	r.measure("Publish N with confirms", func() { c.publish("", "jobs", n, job(1024)) })

	var deliveries <-chan amqp.Delivery
	r.measure("Consume N", func() {
		deliveries = c.consume("jobs", nil)
		r.settle(deliveries, n, acknowledge)
	})

	c.publish("", "jobs", n, job(100))
	r.measure("Requeue N, and get them again", func() {
		r.settle(deliveries, 2*n, func(d amqp.Delivery) error {
			if d.Redelivered {
				return d.Ack(false)
			}
			return d.Nack(false, true)
		})
	})

	tx := c.newChannel()
	r.must(tx.Tx())
	r.measure("Commit a transaction of N", func() {
		m := job(100)
		for range n {
			r.must(tx.Publish("", "old", false, false, m))
		}
		r.must(tx.TxCommit())
	})
	r.measure("Purge N", func() {
		_, err := c.QueuePurge("old", false)
		r.must(err)
	})
}

func amqpRoundTrips(r *featureRun, n int) {
	r.declare("jobs", "idle", "calls")
	c := r.dialAMQP(r.follower)
	repeat := func(title string, operation func()) {
		r.measure(title, func() {
			for range n {
				operation()
			}
		})
	}

	repeat("Connect N times", func() { r.must(r.dialAMQP(r.follower).conn.Close()) })
	repeat("Publish N, one confirm at a time", func() { c.publish("", "jobs", 1, job(100)) })
	repeat("Declare an existing queue N times", func() { c.declare("jobs", amqp.Table{}) })
	repeat("Get and acknowledge N", func() {
		d, found, err := c.Get("jobs", false)
		if !found {
			r.Fatalf("got %v, want a message", err)
		}
		r.must(d.Ack(false))
	})
	repeat("Open a channel, consume and close it N times", func() {
		ch := c.newChannel()
		_, err := ch.Consume("idle", "", false, false, false, false, nil)
		r.must(err)
		r.must(ch.Close())
	})

	tx := c.newChannel()
	r.must(tx.Tx())
	repeat("Commit N transactions", func() {
		r.must(tx.Publish("", "jobs", false, false, job(100)))
		r.must(tx.TxCommit())
	})

	const directReply = "amq.rabbitmq.reply-to"
	server, caller := r.dialAMQP(r.follower), c.newChannel()
	calls := server.consume("calls", nil)
	replies, err := caller.Consume(directReply, "", true, false, false, false, nil)
	r.must(err)
	repeat("Make N calls with direct reply-to", func() {
		r.must(caller.Publish("", "calls", false, false, amqp.Publishing{ReplyTo: directReply}))
		call := harness.Receive(r, calls)
		r.must(server.Publish("", call.ReplyTo, false, false, amqp.Publishing{}))
		r.must(call.Ack(false))
		harness.Receive(r, replies)
	})
}

func amqpQueues(r *featureRun, n int) {
	c, queues := r.dialAMQP(r.follower), numbered("q%d", n)
	r.measure("Declare N queues", func() {
		for _, queue := range queues {
			c.declare(queue, amqp.Table{})
		}
	})

	for _, queue := range queues {
		r.must(c.QueueBind(queue, "", "amq.fanout", false, nil))
	}
	r.measure("Publish 100 to N queues", func() { c.publish("amq.fanout", "", 100, job(100)) })
	r.measure("Delete N queues", func() {
		for _, queue := range queues {
			_, err := c.QueueDelete(queue, false, false, false)
			r.must(err)
		}
	})
}

func amqpBindings(r *featureRun, n int) {
	r.declare("jobs")
	c := r.dialAMQP(r.follower)
	r.must(c.ExchangeDeclare("events", "topic", true, false, false, false, nil))
	r.measure("Bind N keys", func() {
		for _, key := range numbered("order.%d.*", n) {
			r.must(c.QueueBind("jobs", key, "events", false, nil))
		}
	})
	r.measure("Bind N sets of headers without waiting", func() {
		for i := range n {
			r.must(c.QueueBind("jobs", "", "amq.headers", i < n-1, amqp.Table{"customer": int32(i)}))
		}
	})

	m := job(100)
	r.measure("Route 1,000 through N topic bindings", func() { c.publish("events", "order.0.paid", 1000, m) })
	m.Headers = amqp.Table{"customer": int32(0)}
	r.measure("Route 1,000 through N headers bindings", func() { c.publish("amq.headers", "", 1000, m) })
	r.measure("Delete an exchange with N bindings", func() { r.must(c.ExchangeDelete("events", false, false)) })
}

// deadLettersTo returns the arguments of a queue that loses no dead letter.
func deadLettersTo(queue string) amqp.Table {
	return amqp.Table{
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": queue,
		"x-dead-letter-strategy":    "at-least-once",
		"x-overflow":                "reject-publish",
	}
}

func amqpDeadLetters(r *featureRun, n int) {
	owner := r.declare("dead")
	owner.declare("jobs", deadLettersTo("dead"))
	owner.declare("waiting", deadLettersTo("dead"))
	owner.publish("", "jobs", n, job(100))
	c := r.dialAMQP(r.follower)
	dead := c.consume("dead", nil)

	r.measure("Reject N, and get the dead letters", func() {
		r.settle(c.consume("jobs", nil), n, func(d amqp.Delivery) error { return d.Reject(false) })
		r.settle(dead, n, acknowledge)
	})

	m := job(100)
	m.Expiration = "50"
	r.measure("Let N expire after 50 ms, and get the dead letters", func() {
		c.publish("", "waiting", n, m)
		r.settle(dead, n, acknowledge)
	})
}

func amqpStream(r *featureRun, n int) {
	r.declare().declare("events", amqp.Table{"x-queue-type": "stream"})
	c := r.dialAMQP(r.follower)
	r.measure("Append N", func() { c.publish("", "events", n, job(100)) })
	r.measure("Read N from the start", func() {
		r.settle(c.consume("events", amqp.Table{"x-stream-offset": "first"}), n, acknowledge)
	})
}

func amqpIdleConsumers(r *featureRun, n int) {
	r.compareIdle(n, func(queue string, idle int) func() {
		c := r.dialAMQP(r.follower)
		c.listen(idle)
		return func() { c.drain(queue, backlogMessages) }
	})
}

// compareIdle times a consumer that takes a backlog, with and without n idle consumers on its connection. connect starts
// those, and returns the work to be timed.
func (r *featureRun) compareIdle(n int, connect func(queue string, idle int) (drain func())) {
	owner := r.declare("idle", "beside", "alone")
	owner.publish("", "beside", backlogMessages, job(backlogBytes))
	owner.publish("", "alone", backlogMessages, job(backlogBytes))
	r.measure(besideIdle, connect("beside", n))
	r.measure(withoutIdle, connect("alone", 0))
}

func amqpDeadWorker(r *featureRun, n int) {
	r.declare("jobs", "idle").publish("", "jobs", 1, job(100))
	worker, heir := r.dialAMQP(r.follower), r.dialAMQP(r.follower)
	r.settle(worker.consume("jobs", nil), 1, hold)
	r.measure("Start N consumers", func() { worker.listen(n) })

	deliveries := heir.consume("jobs", nil)
	r.measure("Redeliver the job of a dead worker with N consumers", func() {
		r.must(worker.socket.Close())
		r.settle(deliveries, 1, acknowledge)
	})
}

func amqpDeadGateway(r *featureRun, n int) {
	gateway, heir, queues := r.dialAMQP(r.follower), r.dialAMQP(r.follower), numbered("user-%d", n)
	r.measure("Declare and consume N exclusive queues", func() {
		for _, queue := range queues {
			_, err := gateway.QueueDeclare(queue, false, true, true, false, nil)
			r.must(err)
			_, err = gateway.Consume(queue, "", true, false, false, false, nil)
			r.must(err)
		}
	})

	r.measure("Free the N exclusive queues of a dead connection", func() {
		r.must(gateway.socket.Close())
		// Asking for each queue would take longer than freeing them.
		for _, queue := range []string{queues[0], queues[n/2], queues[n-1]} {
			r.await(fmt.Sprint("the end of ", queue), func() bool {
				_, err := heir.newChannel().QueueDeclarePassive(queue, false, true, true, false, nil)
				refusal, ok := errors.AsType[*amqp.Error](err)
				return ok && refusal.Code == amqp.NotFound
			})
		}
	})
}

func amqpScheduled(r *featureRun, n int) {
	r.declare("jobs")
	c := r.dialAMQP(r.follower)
	deliveries := c.consume("jobs", nil)
	r.measure("Schedule N for 50 ms later, and get them", func() {
		m := job(100)
		m.Headers = amqp.Table{"x-opt-delivery-time": time.Now().Add(50 * time.Millisecond).UnixMilli()}
		c.publish("", "jobs", n, m)
		r.settle(deliveries, n, acknowledge)
	})
}
