package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// openAMQP opens a connection and a channel.
func openAMQP(n *node) (*amqp.Connection, *amqp.Channel, error) {
	conn, err := amqp.Dial("amqp://guest:guest@" + n.AMQP)
	if err != nil {
		return nil, nil, err
	}
	ch, err := conn.Channel()
	return conn, ch, err
}

// fill publishes count messages of 100 bytes with confirms. Each has a random priority
// below priorities.
func fill(n *node, queue string, count, priorities int) (rate float64, err error) {
	const outstanding = 10_000
	conn, ch, err := openAMQP(n)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if err := ch.Confirm(false); err != nil {
		return 0, err
	}
	acks := ch.NotifyPublish(make(chan amqp.Confirmation, outstanding))
	begin, open := time.Now(), 0
	p := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, 100)}
	take := func() error {
		c, ok := <-acks
		if !ok || !c.Ack {
			return fmt.Errorf("not confirmed: %v", c)
		}
		open--
		return nil
	}
	for range count {
		if open == outstanding {
			if err := take(); err != nil {
				return 0, err
			}
		}
		p.Priority = uint8(rand.IntN(priorities))
		if err := ch.Publish("", queue, false, false, p); err != nil {
			return 0, err
		}
		open++
	}
	for open > 0 {
		if err := take(); err != nil {
			return 0, err
		}
	}
	return float64(count) / time.Since(begin).Seconds(), nil
}

// drainQueue consumes count messages.
func drainQueue(n *node, queue string, count int) (rate float64, err error) {
	conn, ch, err := openAMQP(n)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if err := ch.Qos(2000, 0, false); err != nil {
		return 0, err
	}
	in, err := ch.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	for i := range count {
		select {
		case d, ok := <-in:
			if !ok {
				return 0, fmt.Errorf("connection closed after %d messages", i)
			}
			if i%500 == 499 || i == count-1 {
				if err := d.Ack(true); err != nil {
					return 0, err
				}
			}
		case <-time.After(time.Minute):
			return 0, fmt.Errorf("only %d of %d messages were received", i, count)
		}
	}
	return float64(count) / time.Since(begin).Seconds(), nil
}

func declare(ch *amqp.Channel, queue string) error {
	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	return err
}

// priorityBacklog measures many small messages in a queue with ten priorities.
func priorityBacklog(o *options) error {
	const title, priorities = "priority backlog", 10
	arguments := amqp.Table{"x-max-priority": priorities - 1}

	return withNode(o, func(n *node) error {
		conn, ch, err := openAMQP(n)
		if err != nil {
			return err
		}
		if _, err := ch.QueueDeclare("backlog", true, false, false, false, arguments); err != nil {
			return err
		}
		_ = conn.Close()
		rate, err := fill(n, "backlog", o.messages, priorities)
		if err != nil {
			return err
		}
		report(title+": publish", "%d, %.0f/s", o.messages, rate)
		n.phase(title + ": writing")
		if err := n.restarts(title); err != nil {
			return err
		}
		n.phase(title + ": waiting")
		if rate, err = drainQueue(n, "backlog", o.messages); err != nil {
			return err
		}
		report(title+": consume", "%.0f/s", rate)
		n.phase(title + ": draining")
		return nil
	})
}
