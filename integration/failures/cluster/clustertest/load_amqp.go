package clustertest

import (
	"context"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// window is how many publishes of a connection wait for their confirm.
const window = 50

// Retry is how long clients wait before they connect again.
const Retry = 100 * time.Millisecond

// publishAMQP publishes with confirms, reconnecting and retrying unconfirmed messages.
func (l *load) publishAMQP(ctx context.Context, c *client) {
	for ctx.Err() == nil {
		conn, err := DialAMQP(c.node())
		if err == nil {
			if err = conn.Channel.Confirm(false); err == nil {
				c.epoch++
				l.publishOn(ctx, c, conn)
			}
			conn.Close()
		}
		if err != nil {
			wakeup.Sleep(ctx, Retry)
		}
	}
}

type inFlight struct {
	payload string
	confirm *amqp.DeferredConfirmation
	outcome func(history.Outcome)
}

// publishOn publishes a random number of messages on one connection.
func (l *load) publishOn(ctx context.Context, c *client, conn *Connection) {
	// Without a leader the connection stays open with a full window.
	defer context.AfterFunc(ctx, func() { time.AfterFunc(10*time.Second, conn.Close) })()
	again := c.pending
	c.pending = nil
	flights, settled := make(chan inFlight, window), make(chan []string, 1)
	go func() {
		var unsure []string
		for f := range flights {
			<-f.confirm.Done() // also when the connection ends
			if f.confirm.Acked() {
				f.outcome(history.OK)
				c.done.Add(1)
				continue
			}
			f.outcome(history.Unknown)
			unsure = append(unsure, f.payload)
		}
		settled <- unsure
	}()

	tick := time.NewTicker(l.pace)
	defer tick.Stop()
	for n := 200 + c.rng.IntN(2000); n > 0 && ctx.Err() == nil && !conn.Conn.IsClosed(); n-- {
		<-tick.C
		var payload string
		if len(again) > 0 {
			payload, again = again[0], again[1:]
		} else {
			payload = c.payload()
		}

		outcome := l.Work.Publish(payload, c.name, c.epoch, n2seq(n))
		confirm, err := conn.Channel.PublishWithDeferredConfirm("", "work", false, false, amqp.Publishing{
			Body:         []byte(payload),
			DeliveryMode: amqp.Persistent,
		})

		if err != nil {
			outcome(history.Unknown) // the message may have been sent
			again = append(again, payload)
			break
		}
		flights <- inFlight{payload, confirm, outcome}
	}

	close(flights)
	wait := time.AfterFunc(10*time.Second, conn.Close) // a node that neither confirms nor ends
	unsure := <-settled
	wait.Stop()

	c.pending = append(unsure, again...)
	if len(c.pending) > 0 {
		wakeup.Sleep(ctx, Retry)
	}
}

// n2seq turns a countdown into an increasing sequence number.
func n2seq(n int) int { return -n }

// consumerAMQP acks deliveries and occasionally requeues one.
func (l *load) consumerAMQP(topic historyOf, group, queue string) func(context.Context, *client) {
	return func(ctx context.Context, c *client) {
		for ctx.Err() == nil {
			conn, err := DialAMQP(c.node())
			if err == nil {
				c.epoch++
				err = l.consumeOn(ctx, c, conn, topic, group, queue)
				conn.Close()
			}
			if err != nil {
				wakeup.Sleep(ctx, Retry)
			}
		}
	}
}

func (l *load) consumeOn(ctx context.Context, c *client, conn *Connection, topic historyOf, group, queue string) error {
	if err := conn.Channel.Qos(20, 0, false); err != nil {
		return err
	}
	deliveries, err := conn.Channel.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	var held []*history.Delivery
	over := func() {
		for _, d := range held {
			d.End()
		}
	}
	defer over()
	member, long := memberName(c), time.NewTimer(c.lifetime())
	defer long.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-long.C:
			conn.Close() // requeues unacked messages
			return nil
		case d, ok := <-deliveries:
			if !ok {
				return amqp.ErrClosed
			}
			h := topic(string(d.Body)).Deliver(string(d.Body), group, member, d.Redelivered)
			if c.rng.IntN(100) == 0 {
				h.End()
				if err := d.Nack(false, true); err != nil {
					return err
				}
				continue
			}
			held = append(held, h)
			h.Settle()
			if err := d.Ack(false); err != nil {
				return err
			}
			c.done.Add(1)
		}
	}
}
