package waiting

import (
	"maps"
	"net/http"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var roomForTen = amqp.Table{"x-max-length": 10, "x-overflow": "reject-publish"}

// expiringTo returns the arguments of a retry queue.
func expiringTo(exchange, key string) amqp.Table {
	return amqp.Table{"x-message-ttl": 10, "x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key}
}

func TestExpiredMessagesWaitForRoom(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("work", roomForTen)
		s.declare("other", nil)
		s.declare("retries", amqp.Table{"x-message-ttl": 10, "x-dead-letter-exchange": "amq.direct"})
		for _, queue := range []string{"work", "other"} {
			harness.Must(t, s.ch.QueueBind(queue, queue, "amq.direct", false, nil))
		}
		harness.Must(t, s.ch.QueueBind("retries", "", "amq.fanout", false, nil))

		s.publish("amq.fanout", "work", 100, nil)
		s.publish("amq.fanout", "other", 5, nil)

		s.await("other", backlog{Ready: 5})
		s.await("retries", backlog{Unacked: 90})
		s.changeLeader("retries")
		s.drain("work", 100)
		s.await("retries", backlog{})
	})
}

func TestExpiredMessageHoldsBackNoLaterOneOfItsKey(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("expired", roomForTen)
		s.publish("", "expired", 10, nil)
		s.declare("ordered", amqp.Table{"x-order-by": "key", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "expired"})
		key := amqp.Table{"x-kafka-key": "device"}
		expiring := amqp.Publishing{Headers: key, Body: []byte("expired"), Expiration: "1", DeliveryMode: amqp.Persistent}
		harness.PublishConfirmed(t, s.ch, "", "ordered", expiring)
		s.await("ordered", backlog{Unacked: 1})

		s.publish("", "ordered", 5, key)
		s.drain("ordered", 5)
		s.changeLeader("ordered")
		s.publish("", "ordered", 5, key)
		s.drain("ordered", 5)

		s.drain("expired", 10+1)
		s.await("ordered", backlog{})
	})
}

func TestNumberOfWaitingExpiredMessagesIsBounded(t *testing.T) {
	const bound, excess = 32_768, 100
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("work", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
		s.declare("retries", expiringTo("", "work"))

		s.publish("", "retries", bound+excess, nil)

		wait.Equal(t, "the discards", excess, func() int { return s.discards("dead_letter_failed") })
		s.await("retries", backlog{Unacked: bound})
		s.command([]string{"queue", "purge", "retries"}, "discarding 32768 messages")
		s.await("retries", backlog{})
	})
}

func TestDueMessagesIgnoreTheLengthLimit(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("work", roomForTen)
		delayed := amqp.Table{"x-delayed-type": "fanout"}
		harness.Must(t, s.ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, delayed))
		harness.Must(t, s.ch.QueueBind("work", "", "later", false, nil))

		s.publish("later", "", 100, amqp.Table{"x-delay": 10})

		s.await("work", backlog{Ready: 100})
	})
}

func deadLettersTo(queue string, more amqp.Table) amqp.Table {
	arguments := amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}
	maps.Copy(arguments, more)
	return arguments
}

func TestDeadLettersWaitForRoomUnlessALimitHasShedThem(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for queue, arguments := range map[string]amqp.Table{
			"rejected": nil,
			"failed":   quorum(amqp.Table{"x-delivery-limit": 0}),
			"shed":     {"x-max-length": 0},
		} {
			s.declare(queue+".dead", roomForTen)
			s.declare(queue, deadLettersTo(queue+".dead", arguments))
			s.publish("", queue, 100, nil)
		}

		s.reject("rejected", 100)
		failures := 0
		s.work("failed", 100, func(d amqp.Delivery) bool {
			harness.Must(t, d.Reject(true))
			failures++
			return failures < 100
		})

		s.await("shed", backlog{})
		wait.Equal(t, "the discards", 90, func() int { return s.discards("dead_letter_failed") })
		for _, queue := range []string{"rejected", "failed"} {
			s.await(queue+".dead", backlog{Ready: 10})
			s.await(queue, backlog{Unacked: 90})
		}
		for _, queue := range []string{"rejected", "failed"} {
			s.changeLeader(queue)
			s.await(queue, backlog{Unacked: 90})
			s.drain(queue+".dead", 100)
			s.await(queue, backlog{})
		}
	})
}

func TestWaitingDeadLetterHarmsNoLiveMessage(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("dead", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
		limits := amqp.Table{"x-order-by": "key", "x-max-length": 10, "x-max-length-bytes": 10, "x-overflow": "reject-publish"}
		s.declare("jobs", deadLettersTo("dead", limits))
		key := amqp.Table{"x-kafka-key": "device"}

		s.publish("", "jobs", 10, key)
		s.reject("jobs", 10)
		s.await("jobs", backlog{Unacked: 10})
		s.changeLeader("jobs")
		s.publish("", "jobs", 10, key)

		s.drain("jobs", 10)
		s.await("jobs", backlog{Unacked: 10})
	})
}

func TestQueueExpiresOnlyAfterItsWaitingDeadLetters(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		isGone := func(queue string) func() bool {
			return func() bool { return s.node.API().Status(t, http.MethodGet, "queues/%2F/"+queue) == http.StatusNotFound }
		}
		s.declare("work", roomForTen)
		s.declare("retries", deadLettersTo("work", amqp.Table{"x-message-ttl": 10, "x-expires": 2000}))
		s.publish("", "retries", 100, nil)
		s.declare("clock", amqp.Table{"x-expires": 3000})

		wait.For(t, "the expiry of a later queue", isGone("clock"))
		s.drain("work", 100)

		wait.For(t, "the expiry", isGone("retries"))
	})
}

func TestRefusalMakesAtMostOneDeadLetter(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("overflow", nil)
		s.declare("waits", roomForTen)
		s.declare("refuses", amqp.Table{
			"x-max-length":              10,
			"x-overflow":                "reject-publish-dlx",
			"x-dead-letter-exchange":    "",
			"x-dead-letter-routing-key": "overflow",
		})
		for _, queue := range []string{"waits", "refuses"} {
			harness.Must(t, s.ch.QueueBind(queue, "", "amq.fanout", false, nil))
		}
		s.declare("retries", expiringTo("amq.fanout", ""))
		insists := quorum(expiringTo("", "refuses"))
		insists["x-overflow"] = "reject-publish"
		insists["x-dead-letter-strategy"] = "at-least-once"
		s.declare("insists", insists)
		retries := func() (n float64) {
			for _, node := range s.cluster.Nodes {
				n += node.MetricOrZero(t, "trivium_dead_letters_kept_total")
			}
			return n
		}

		s.publish("", "retries", 100, nil)
		s.await("overflow", backlog{Ready: 90})
		s.publish("", "insists", 100, nil)
		wait.Above(t, "the retries", retries()+3*(90+100), retries)

		s.drain("waits", 100)
		s.drain("refuses", 100)
		s.await("overflow", backlog{Ready: 90})
	})
}

func TestWaitingDeadLettersOutlastTheirPolicy(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		queues := []string{"same", "replaced", "purged"}
		for _, queue := range queues {
			s.setPolicy(queue, map[string]any{
				"dead-letter-exchange": "amq.direct",
				"dead-letter-strategy": "at-least-once",
				"overflow":             "reject-publish",
			})
			s.declare(queue, quorum(nil))
			s.declare(queue+".dead", nil)
			s.publish("", queue, 300, nil) // more than one batch of dead letters
			s.reject(queue, 300)
			s.await(queue, backlog{Unacked: 300})
			s.deletePolicy(queue)
		}

		s.changeLeader("same")
		for _, queue := range queues {
			s.await(queue, backlog{Unacked: 300})
		}
		s.setPolicy("replaced", map[string]any{"dead-letter-exchange": "", "dead-letter-routing-key": "replaced.dead"})
		purged, err := s.ch.QueuePurge("purged", false)
		for _, queue := range []string{"same", "purged"} {
			harness.Must(t, s.ch.QueueBind(queue+".dead", queue, "amq.direct", false, nil))
		}

		if err != nil || purged != 300 {
			t.Errorf("the purge returned %d, %v; want 300", purged, err)
		}
		for queue, want := range map[string]int{"same": 300, "replaced": 300, "purged": 0} {
			s.await(queue, backlog{})
			s.await(queue+".dead", backlog{Ready: want})
		}

		// Later rejections have no dead-letter exchange.
		s.publish("", "same", 1, nil)
		s.reject("same", 1)
		wait.Equal(t, "the discards", 1, func() int { return s.discards("rejected") })
	})
}
