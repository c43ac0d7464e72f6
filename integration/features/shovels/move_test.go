package shovels

import (
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestMoveKeepsOrderAndAddress(t *testing.T) {
	t.Parallel()
	c := dial(t, shared)

	from, to := c.queue(nil), c.queue(nil)
	harness.Must(t, c.QueueBind(from, from, "amq.direct", false, nil))
	c.publish("amq.direct", from, numbers(0, 6000)...)
	trivium(t, shared, 0, "moved 6000 messages", "queue", "move", from, to)
	if d := c.next(to); d.Exchange != "amq.direct" || d.RoutingKey != from || d.Nack(false, true) != nil {
		t.Errorf("address: got %q and %q, want amq.direct and %q", d.Exchange, d.RoutingKey, from)
	}
	c.expect(from)
	c.expectSequence(to, 6000, nil)
}

func TestFilteredMoveLeavesOtherMessagesUntouched(t *testing.T) {
	t.Parallel()
	for name, arguments := range map[string]amqp.Table{
		"quorum": {
			"x-queue-type":     "quorum",
			"x-delivery-limit": 1,
		},
		"priority":      {"x-max-priority": 5},
		"single active": {"x-single-active-consumer": true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, c := guest(t, shared), dial(t, shared)
			from, to := c.queue(arguments), c.queue(nil)
			for _, body := range []string{
				`{"id":2,"held":1}`, `{"id":1}`, `{"id":2}`, `{"id":3}`, `{"id":2,"last":1}`, `{"id":4}`,
			} {
				harness.PublishConfirmed(t, c.Channel, "", from, amqp.Publishing{Body: []byte(body), Priority: 1})
			}

			held := c.next(from)
			trivium(t, shared, 0, "moved 2 messages", "queue", "move", from, to, "--field", "id=2")
			for range 3 { // more often than the delivery limit allows
				a.run(from, "move", object{"queue": to, "filter": object{"text": "absent"}}, 0, 0)
			}
			harness.Must(t, held.Ack(false))

			c.expect(to, `{"id":2}`, `{"id":2,"last":1}`)
			for _, d := range c.expect(from, `{"id":1}`, `{"id":3}`, `{"id":4}`) {
				if count, _ := d.Headers["x-delivery-count"].(int64); d.Redelivered || count != 0 {
					t.Errorf("%s: got redelivered %t and headers %v, want a first delivery", d.Body, d.Redelivered, d.Headers)
				}
			}
		})
	}
}

func TestMoveTakesDelayedMessages(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(amqp.Table{"x-delayed-retry-type": "all", "x-delayed-retry-min": 3600000}), c.queue(nil)
	c.publish("", from, "1", "2")
	harness.Must(t, c.next(from).Nack(false, true))
	c.length(from) // it follows the nack
	a.run(from, "move", object{"queue": to}, 2, 0)

	c.expect(to, "1", "2")
	a.run(from, "move", object{"queue": to}, 0, 0)
}

func TestMoveLeavesUnroutableMessagesAtTheSource(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(nil), c.queue(nil)
	harness.Must(t, c.QueueBind(from, from+".*", "amq.topic", false, nil))
	harness.Must(t, c.QueueBind(to, from+".good", "amq.direct", false, nil))
	c.publish("amq.topic", from+".good", "1")
	c.publish("amq.topic", from+".bad", "2")
	c.publish("amq.topic", from+".good", "3")

	if s := a.run(from, "move", object{"exchange": "amq.direct"}, 2,
		1); !strings.Contains(s.LastError, "offset 1: no queue matches") {
		t.Errorf("last error: got %q, want it to name offset 1 as unroutable", s.LastError)
	}

	trivium(t, shared, 1, "left 1 message in the queue", "queue", "move", from, "amq.direct", "--to-exchange")
	c.expect(to, "1", "3")
	c.expect(from, "2")
}

func TestMoveWaitsInsteadOfOverflowing(t *testing.T) {
	t.Parallel()
	for name, arguments := range map[string]amqp.Table{
		"drop-head": {"x-max-length": 2},
		"bytes":     {"x-max-length-bytes": 2},
		"reject": {
			"x-max-length": 2,
			"x-overflow":   "reject-publish",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, c := guest(t, shared), dial(t, shared)
			from, to := c.queue(nil), c.queue(arguments)
			c.publish("", from, numbers(0, 5)...)
			move := a.start(from, "move", object{"queue": to})
			a.await(move, "full", func(s status) bool { return strings.Contains(s.Reason, "length limit") && s.Forwarded == 2 })
			c.expect(to, numbers(0, 5)...)
			a.awaitState(move, "finished")
			c.expect(from)
		})
	}
}

func TestConcurrentMovesTakeEachMessageOnce(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(nil), c.queue(nil)
	c.publish("", from, numbers(0, 500)...)
	a.Must(t, "PUT", "policies/%2F/"+to, object{"pattern": "^" + to + "$", "definition": object{"max-length": 1}})
	var moves []string
	for range 3 {
		move := a.start(from, "move", object{"queue": to})
		a.awaitState(move, "blocked")
		moves = append(moves, move)
	}
	a.Must(t, "DELETE", "policies/%2F/"+to, nil)

	for _, move := range moves {
		a.awaitState(move, "finished")
	}
	c.expect(from)
	if n := c.length(to); n != 500 {
		t.Fatalf("messages at the target: got %d, want 500", n)
	}
	c.expectSequence(to, 500, nil)
}

func TestWaitingMovePassesOverMessagesThatConsumersTook(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(nil), c.queue(amqp.Table{"x-max-length": 1})
	c.publish("", from, "moved", "acknowledged", "held", "last")
	move := a.start(from, "move", object{"queue": to})
	a.await(move, "full", func(s status) bool { return s.State == "blocked" && s.Forwarded == 1 })

	harness.Must(t, c.next(from).Ack(false))
	held := c.next(from)

	// An attempt that began before the consumer took them could still move them, if it found room.
	a.await(move, "past the taken messages", func(s status) bool { return s.Lag != nil && *s.Lag == 1 })
	c.expect(to, "moved", "last")
	a.awaitState(move, "finished")

	harness.Must(t, held.Nack(false, true))
	c.expect(from, "held")
}

func TestMoveFromPausedQueueWithOrderByKey(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(amqp.Table{
		"x-order-by":           "header:k",
		"x-delayed-retry-type": "all",
		"x-delayed-retry-min":  3600000,
	}), c.queue(nil)

	for _, body := range []string{"stuck", "second", "stuck too", "fourth"} {
		harness.PublishConfirmed(t, c.Channel, "", from, amqp.Publishing{Body: []byte(body), Headers: amqp.Table{"k": "a"}})
	}
	harness.Must(t, c.next(from).Nack(false, true))
	c.length(from) // it follows the nack
	a.Must(t, "POST", "queues/%2F/"+from+"/pause", nil)
	a.run(from, "move", object{"queue": to, "filter": object{"text": "stuck"}}, 2, 0)
	a.Must(t, "POST", "queues/%2F/"+from+"/resume", nil)

	c.expect(to, "stuck", "stuck too")
	c.expect(from, "second", "fourth")
}

// deadLetterTo returns the arguments of a queue whose dead letters go to another.
func deadLetterTo(queue string) amqp.Table {
	return amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}
}

func (c client) reject(queue, dead string) {
	c.t.Helper()
	before := c.length(dead)
	harness.Must(c.t, c.next(queue).Reject(false))
	wait.Above(c.t, "a dead letter", before, func() int { return c.length(dead) })
}

func TestRedriveReturnsOnlyToTheOriginAsOftenAsAsked(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	dead := c.queue(nil)
	first, second, other := c.queue(deadLetterTo(dead)), c.queue(deadLetterTo(dead)), c.queue(nil)
	for _, queue := range []string{first, other} {
		harness.Must(t, c.QueueBind(queue, first, "amq.direct", false, nil))
	}
	harness.PublishConfirmed(t, c.Channel, "amq.direct", first, amqp.Publishing{
		Body:    []byte("a"),
		Headers: amqp.Table{"x-deduplication-id": "once"},
	})

	c.publish("", second, "b")
	c.publish("", dead, "never died")
	for range 3 {
		c.reject(first, dead)
		c.reject(second, dead)
		a.run(dead, "redrive", object{}, 2, 1)
	}

	d := c.expect(first, "a")[0]
	if count := d.Headers["x-death"].([]any)[0].(amqp.Table)["count"]; d.Exchange != "amq.direct" ||
		d.RoutingKey != first || count != int64(3) {
		t.Errorf("got exchange %q, key %q and %v deaths, want amq.direct, %q and 3", d.Exchange, d.RoutingKey, count, first)
	}
	c.expect(second, "b")
	c.expect(other, "a")
	c.expect(dead, "never died")
}

func TestForgedDeathNeedsTheCreatorsPermissions(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	dead, secret := c.queue(nil), c.queue(nil)
	allowed := c.queue(deadLetterTo(dead))
	for _, queue := range []string{secret, allowed} {
		death := amqp.Table{"queue": queue, "reason": "rejected", "count": int64(1)}
		harness.PublishConfirmed(t, c.Channel, "", dead, amqp.Publishing{
			Body:    []byte(queue),
			Headers: amqp.Table{"x-death": []any{death}},
		})
	}
	c.publish("", allowed, "has died")
	c.reject(allowed, dead)

	user := a.addUser("management", "^("+dead+"|"+allowed+")$")
	if s := user.run(dead, "redrive", object{}, 1, 2); !strings.Contains(s.LastError, "refused for user") {
		t.Errorf("last error: got %q, want a missing permission", s.LastError)
	}
	user.Expect(t, http.StatusUnauthorized, "POST", "queues/%2F/"+dead+"/move", object{"queue": secret})
	user.Expect(t, http.StatusUnauthorized, "POST", "queues/%2F/"+secret+"/move", object{"queue": allowed})

	vhost := harness.Name("vhost")
	a.Must(t, "PUT", "vhosts/"+vhost, nil)
	user.Expect(t, http.StatusUnauthorized, "POST", "queues/%2F/"+dead+"/move", object{"queue": allowed, "vhost": vhost})
	c.expect(secret)
	c.expect(allowed, "has died")
	c.expect(dead, secret, allowed)
}

func TestInvalidMovesAreRefused(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	queue, stream := c.queue(nil), c.queue(amqp.Table{"x-queue-type": "stream"})
	a.Expect(t, http.StatusBadRequest, "POST", "queues/%2F/"+queue+"/move", object{"queue": queue})
	a.Expect(t, http.StatusBadRequest, "POST", "queues/%2F/"+queue+"/move", object{})
	a.Expect(t, http.StatusBadRequest, "POST", "queues/%2F/"+stream+"/move", object{"queue": queue})
	a.Expect(t, http.StatusNotFound, "POST", "queues/%2F/"+queue+"/move", object{"queue": "missing"})
	a.Expect(t, http.StatusNotFound, "POST", "queues/%2F/missing/move", object{"queue": queue})
}

func TestRedriveDoesNotRepeatAMessageForASecondShareGroup(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	dead := c.queue(nil)
	queue := c.queue(deadLetterTo(dead))
	audit, err := c.QueueDeclare("$share/audit/"+queue, true, false, false, false, nil)
	harness.Must(t, err)
	c.publish("", queue, "a")
	c.reject(queue, dead)

	if s := a.run(dead, "redrive", object{}, 0, 1); !strings.Contains(s.LastError, "other share groups") {
		t.Errorf("last error: got %q, want it to name the other share groups", s.LastError)
	}
	c.expect(audit.Name, "a")
	c.expect(dead, "a")
}

func TestRedriveTakesNoAddressFromAClient(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	before, dead, queue := c.queue(nil), c.queue(nil), c.queue(nil)
	a.shovel(object{"src-queue": before, "dest-queue": dead, "dest-add-forward-headers": true}) // it encodes the headers again
	death := amqp.Table{
		"queue":        queue,
		"reason":       "rejected",
		"count":        int64(1),
		"exchange":     "amq.topic",
		"routing-keys": []any{"secret"},
	}

	for _, first := range []string{dead, before} {
		harness.PublishConfirmed(t, c.Channel, "", first, amqp.Publishing{
			Body:    []byte("a"),
			Headers: amqp.Table{"x-death": []any{death}},
		})
	}

	wait.Equal(t, "both messages", 2, func() int { return c.length(dead) })
	a.run(dead, "redrive", object{}, 2, 0)
	for _, d := range c.expect(queue, "a", "a") {
		if d.Exchange != "" || d.RoutingKey != queue {
			t.Errorf("address: got %q and %q, want the default exchange and %s", d.Exchange, d.RoutingKey, queue)
		}
	}
}

func TestMoveDoesNotReviveAnExpiredMessage(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(nil), c.queue(nil)
	c.publish("", from, "head")
	harness.PublishConfirmed(t, c.Channel, "", from, amqp.Publishing{Body: []byte("expired"), Expiration: "0"})
	a.run(from, "move", object{"queue": to}, 1, 0)
	c.expect(to, "head")
}

func TestRewindTakesANumber(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	queue := c.queue(nil)
	c.publish("", queue, "0", "1")
	c.expect(queue, "0", "1")
	a.Expect(t, http.StatusBadRequest, "POST", "groups/%2F/"+queue+"/rewind", object{"to": 0.5})
	a.Expect(t, http.StatusNoContent, "POST", "groups/%2F/"+queue+"/rewind", object{"to": 1})
	c.expect(queue, "1")
}

func TestMoveToExchangeWaitsForRoom(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for _, kind := range []string{"fanout", "headers", "x-random"} {
		parked, work := c.queue(nil), c.queue(amqp.Table{"x-max-length": 2})
		exchange := work + "-" + kind
		harness.Must(t, c.ExchangeDeclare(exchange, kind, true, false, false, false, nil))
		harness.Must(t, c.QueueBind(work, "", exchange, false, nil))
		c.publish("", parked, five...)

		move := a.start(parked, "move", object{"exchange": exchange})
		a.awaitState(move, "blocked")
		c.expectSequence(work, len(five), nil)
		a.awaitState(move, "finished")
	}
}
