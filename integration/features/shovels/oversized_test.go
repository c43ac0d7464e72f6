package shovels

import (
	"maps"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// otherBroker starts RabbitMQ if one is given, and otherwise a second node.
func otherBroker(t *testing.T) harness.Addresses {
	if *rabbitMQPrefix == "" {
		return harness.Start(t).Addresses
	}
	config := harness.RabbitMQConfig{Prefix: *rabbitMQPrefix, Nodes: 1, Settings: []string{"max_message_size = 33554432"}}
	return harness.StartRabbitMQCluster(t, config).Nodes[0].Addresses
}

func TestOversizedMessageForARemoteQueueIsDeadLettered(t *testing.T) {
	t.Parallel()
	other := otherBroker(t)
	a, c, remote := guest(t, shared), dial(t, shared), dial(t, other)
	for _, more := range []amqp.Table{nil, {
		"x-expires":                 3600000,
		"x-message-ttl":             3600000,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "7",
		"x-max-length":              100,
	}} {
		arguments := amqp.Table{"x-max-length-bytes": 4, "x-overflow": "reject-publish"}
		maps.Copy(arguments, more)
		from, to := c.queue(nil), remote.queue(arguments)
		c.publish("", from, "1", "too large", "2")
		name := a.shovel(object{"src-queue": from, "dest-uri": amqpURI(other), "dest-queue": to})
		s := a.await(name, "counts", func(s status) bool { return s.idle() && s.Forwarded == 2 && s.DeadLettered == 1 })

		if !strings.Contains(s.LastError, "x-max-length-bytes of 4") {
			t.Errorf("last error: got %q, want the queue's limit", s.LastError)
		}

		c.publish("", from, "fits") // but only into the empty queue
		a.awaitState(name, "blocked")
		remote.expectBodies(to, []string{"1", "2", "fits"})
		c.expect(s.DeadLetterQueue, "too large")
	}
}

func TestOversizedDeadLetterStaysAtTheRemoteBroker(t *testing.T) {
	t.Parallel()
	other := otherBroker(t)
	a, c, remote := guest(t, shared), dial(t, shared), dial(t, other)

	// A second node cannot hold a message of over 16 MiB, so the queues get a lower limit.
	large, limit := "too large", amqp.Table{"x-max-length-bytes": 4}
	if *rabbitMQPrefix != "" {
		large, limit = strings.Repeat(".", 17<<20), nil
	}
	from, to, dead := remote.queue(nil), c.queue(limit), c.queue(limit)
	in := remote.fanout(from)
	remote.publish(in, "key", "1")
	harness.PublishConfirmed(t, remote.Channel, in, "key", amqp.Publishing{
		Body:    []byte(large),
		Headers: amqp.Table{"CC": []any{from}, "n": int32(2)},
	})

	remote.publish(in, "key", "3")
	name := a.shovel(object{
		"src-uri":            amqpURI(other),
		"src-queue":          from,
		"src-predeclared":    true,
		"dest-queue":         to,
		"dest-wait-for-room": true,
		"dead-letter-queue":  dead,
	})

	a.await(name, "blocked by the missing queue", func(s status) bool {
		return strings.Contains(s.Reason, "at the source's broker did not take it")
	})

	a.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": object{
		"src-uri":            amqpURI(other),
		"src-queue":          from,
		"dest-uri":           "amqp://",
		"dest-queue":         to,
		"dest-wait-for-room": true,
		"dead-letter-queue":  dead,
	}})

	s := a.await(name, "a dead letter", func(s status) bool { return s.idle() && s.DeadLettered == 1 })
	if !strings.Contains(s.LastError, "is in queue '"+dead+"' at the source's broker") {
		t.Errorf("last error: got %q, want the place of the message", s.LastError)
	}
	c.expectBodies(to, []string{"1", "3"})

	h := remote.expect(dead, large)[0].Headers
	if h["x-shovel-exchange"] != in || h["x-shovel-routing-key"] != "key" ||
		h["x-shovel-error"] == nil || h["n"] != int32(2) || h["CC"] != nil {
		t.Errorf("headers: got %v, want the address, the reason, n and no CC", h)
	}
}
