package shovels

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// uris are those of an endpoint in this cluster and of one at another broker.
func uris() map[string]string {
	return map[string]string{"local": "amqp://", "remote": amqpURI(shared)}
}

func TestUnroutableCopyIsCountedAndPassed(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for _, uri := range uris() {
		from, to := c.fanout(), c.queue(nil)
		harness.Must(t, c.QueueBind(to, to, "amq.direct", false, nil))
		name := a.shovel(object{"src-exchange": from, "dest-uri": uri, "dest-exchange": "amq.direct"})
		c.publish(from, to, "a")
		c.publish(from, "unwanted", "b")
		c.publish(from, to, "c")

		c.expect(to, "a", "c")
		a.await(name, "counts", func(s status) bool {
			return s.idle() && s.Forwarded == 2 && s.Unroutable == 1 && s.DeadLettered == 0
		})
		a.Expect(t, http.StatusNotFound, "GET", "queues/%2F/shovel-dead-letters."+name, nil)
	}
}

func TestUnroutableMessageOfAQueueIsDeadLettered(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for _, uri := range uris() {
		from, to := c.queue(nil), c.queue(nil)
		in := c.fanout(from)
		harness.Must(t, c.QueueBind(to, to, "amq.direct", false, nil))
		name := a.shovel(object{"src-queue": from, "dest-uri": uri, "dest-exchange": "amq.direct"})
		dead := "shovel-dead-letters." + name
		c.publish(in, to, "1")
		harness.PublishConfirmed(t, c.Channel, in, from, amqp.Publishing{
			Body:       []byte("2"),
			Expiration: "3600000",
			Headers:    amqp.Table{"n": int32(2)},
		})

		c.publish(in, to, "3")
		c.expect(to, "1", "3")
		s := a.await(name, "counts", func(s status) bool { return s.idle() && s.Forwarded == 2 && s.DeadLettered == 1 })
		d := c.next(dead)
		if why := fmt.Sprint(d.Headers["x-shovel-error"]); !strings.Contains(why, "no queue matches") ||
			s.LastError != why || d.RoutingKey != from || d.Expiration != "" {
			t.Errorf("got last error %q and dead letter %+v, want the reason, the routing key and no expiration", s.LastError, d)
		}

		harness.Must(t, d.Nack(false, true))
		trivium(t, shared, 0, dead, "shovel", "describe", name)

		harness.Must(t, c.QueueBind(to, from, "amq.direct", false, nil))
		a.run(dead, "redrive", object{}, 1, 0)
		c.expect(to, "2")
		a.Must(t, "DELETE", statusPath(name), nil)
		a.Expect(t, http.StatusNotFound, "GET", "queues/%2F/"+dead, nil)
	}
}

func TestDeadLetterQueueOutlivesItsShovel(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for _, named := range []string{"", harness.Name("queue")} {
		from := c.queue(nil)
		c.publish("", from, "1")
		name := a.shovel(object{
			"src-uri":           amqpURI(shared),
			"src-queue":         from,
			"dest-exchange":     "amq.direct",
			"dead-letter-queue": named,
		})

		s := a.await(name, "a dead letter", func(s status) bool { return s.idle() && s.DeadLettered == 1 })
		a.Must(t, "DELETE", statusPath(name), nil)
		if named != "" && s.DeadLetterQueue != named {
			t.Errorf("dead-letter queue: got %q, want %q", s.DeadLetterQueue, named)
		}
		c.expect(s.DeadLetterQueue, "1")
	}
}

func TestShovelWaitsForPermissionOnItsDeadLetterQueue(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(nil), c.queue(amqp.Table{"x-max-length-bytes": 4, "x-overflow": "reject-publish"})
	user := a.addUser("policymaker", "^("+from+"|"+to+"|amq.default)$")
	c.publish("", from, "too large", "2")
	name := user.shovel(object{"src-queue": from, "dest-queue": to})

	a.await(name, "refused", func(s status) bool { return strings.Contains(s.Reason, "dead-letter queue") })
	a.grant(user.User, ".*")
	a.await(name, "no lag", func(s status) bool { return s.idle() && s.DeadLettered == 1 })
	c.expect(to, "2")
	c.expect("shovel-dead-letters."+name, "too large")
}

func TestShovelWaitsForAMissingTarget(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for _, uri := range uris() {
		for _, key := range []string{"dest-queue", "dest-exchange"} {
			from, to := c.queue(nil), harness.Name("target")
			c.publish("", from, "1")
			name := a.shovel(object{"src-queue": from, "dest-uri": uri, key: to, "dest-predeclared": true})
			a.awaitState(name, "blocked")

			_, err := c.QueueDeclare(to, true, false, false, false, nil)
			harness.Must(t, err)
			// The exchange routes from its first moment.
			harness.Must(t, c.ExchangeDeclare(to, "direct", true, false, false, false,
				amqp.Table{"alternate-exchange": c.fanout(to)}))
			c.expect(to, "1")
		}
	}
}

func TestRemoteTargetsRefusalDoesNotReconnectTheSource(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}), c.queue(rejectsAfter2)
	exchange := harness.Name("exchange")
	c.publish("", from, five...)
	name := a.shovel(object{
		"src-uri":       amqpURI(shared),
		"src-queue":     from,
		"dest-uri":      amqpURI(shared),
		"dest-exchange": exchange,
	})

	a.await(name, "a closed channel", func(s status) bool { return strings.Contains(s.Reason, "NOT_FOUND") })
	harness.Must(t, c.ExchangeDeclare(exchange, "direct", true, false, false, false,
		amqp.Table{"alternate-exchange": c.fanout(to)}))
	a.await(name, "a nack", func(s status) bool { return strings.Contains(s.Reason, "rejected the message") })
	c.expectBodies(to, five)
}

func TestFullTargetDoesNotCostARemoteQueueItsConsumer(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for autoDelete, arguments := range map[bool]amqp.Table{true: nil, false: {"x-queue-type": "quorum", "x-expires": 3600000}} {
		from, to := harness.Name("queue"), c.queue(rejectsAfter2)
		_, err := c.QueueDeclare(from, true, autoDelete, false, false, arguments)
		harness.Must(t, err)
		c.publish("", from, five...)
		name := a.shovel(object{"src-uri": amqpURI(shared), "src-queue": from, "dest-queue": to})
		a.awaitState(name, "blocked")
		if q, err := c.QueueDeclarePassive(from, true, false, false, false, nil); err != nil || q.Consumers != 1 {
			t.Fatalf("auto-delete %t: got %d consumers and %v, want the shovel", autoDelete, q.Consumers, err)
		}
		c.expectSequence(to, len(five), nil)
		a.Must(t, "DELETE", statusPath(name), nil)
	}
}

func TestRecordThatKafkaRefusesIsDeadLettered(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	for name, c := range map[string]struct {
		setting, value string // of the target topic
		refused        kgo.Record
	}{
		"timestamp": {"message.timestamp.after.max.ms", "3600000", kgo.Record{Key: []byte("k"), Timestamp: time.Now().AddDate(20, 0, 0)}},
		"no key":    {"cleanup.policy", "compact", kgo.Record{Value: []byte("v")}},
		"size":      {"max.message.bytes", "2000", kgo.Record{Key: []byte("k"), Value: bytes.Repeat([]byte("v"), 3000)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			from, to, client := harness.Name("from"), harness.Name("to"), shared.DialKafka(t)
			for topic, config := range map[string]map[string]*string{
				from: {"message.timestamp.after.max.ms": new("9223372036854775807")}, // the default before Kafka 4
				to:   {c.setting: &c.value},
			} {
				_, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, -1, config, topic)
				harness.Must(t, err)
			}
			for _, r := range []kgo.Record{{Key: []byte("before")}, c.refused, {Key: []byte("after")}} {
				r.Topic = from
				harness.Must(t, client.ProduceSync(t.Context(), &r).FirstErr())
			}

			a := guest(t, shared)
			shovel := a.shovel(
				object{"src-uri": "kafka://", "src-topic": from, "dest-uri": "kafka://guest:guest@" + shared.Kafka, "dest-topic": to},
			)

			a.await(shovel, "two records and one dead letter", func(s status) bool { return s.Forwarded == 2 && s.DeadLettered == 1 })
		})
	}
}

// A policy can make any queue expire, and a shovel cannot see policies.
func TestFullTargetLeavesEveryRemoteQueueAConsumerWithoutMessages(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	const room, count = 10, 100
	for _, filled := range []int{0, room} {
		from := c.queue(amqp.Table{"x-queue-type": "quorum"})
		to := c.queue(amqp.Table{"x-max-length": room, "x-overflow": "reject-publish"})
		c.publish("", to, numbers(0, filled)...)
		c.publish("", from, numbers(filled, count)...)

		name := a.shovel(object{"src-uri": amqpURI(shared), "src-queue": from, "dest-queue": to})
		a.awaitState(name, "blocked")

		wait.Value(t, "the source has a consumer that holds nothing", func() amqp.Queue {
			q, err := c.QueueDeclarePassive(from, true, false, false, false, nil)
			harness.Must(t, err)
			return q
		}, func(q amqp.Queue) bool {
			return q.Consumers == 1 && q.Messages == count-room
		})
		c.expectSequence(to, count, nil)
		a.Must(t, "DELETE", statusPath(name), nil)
	}
}

// The shovel keeps its ordinary consumer at a queue with x-expires, and so holds the messages that do not fit.
func TestRemoteQueueStaysInUseAfterAConsumerTimeout(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from := c.queue(amqp.Table{"x-queue-type": "quorum", "x-expires": 3600000, "x-consumer-timeout": 1000})
	to := c.queue(rejectsAfter2)
	c.publish("", from, five...)
	name := a.shovel(object{"src-uri": amqpURI(shared), "src-queue": from, "dest-queue": to})
	a.awaitState(name, "blocked")

	wait.Value(wait.Within(t, 3*harness.Timeout), "the source has its messages and a consumer again", func() amqp.Queue {
		q, err := c.QueueDeclarePassive(from, true, false, false, false, nil)
		harness.Must(t, err)
		return q
	}, func(q amqp.Queue) bool { return q.Consumers == 1 && q.Messages == 3 })

	c.expectBodies(to, five)
	a.Must(t, "DELETE", statusPath(name), nil)
}
