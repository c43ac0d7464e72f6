package mqtt

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// startSpreadCluster starts three nodes and waits until each leads one of three data groups.
func startSpreadCluster(t *testing.T) *harness.Cluster {
	t.Helper()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	conn, _ := c.Nodes[0].DialAMQP(t)
	defer conn.Close()
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "three data groups with different leaders", func() bool {
		ch, err := conn.Channel()
		harness.Must(t, err)
		defer ch.Close()
		leaders := make(map[string]bool)
		for group := 1; group <= 3; group++ {
			var q struct{ Leader string }
			name := fmt.Sprint("probe-", group)
			if _, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-data-group": group}); err != nil ||
				c.Nodes[0].Get("/api/queues/%2F/"+name, &q) != nil {
				return false
			}
			leaders[q.Leader] = true
		}
		return len(leaders) == 3 && !leaders[""]
	})
	return c
}

// declareInGroup declares a durable queue in a data group and binds it to an exchange, if any.
func declareInGroup(t *testing.T, ch *amqp.Channel, group int, exchange string, args amqp.Table) string {
	t.Helper()
	name, all := harness.Name("queue"), amqp.Table{"x-data-group": group}
	maps.Copy(all, args)
	_, err := ch.QueueDeclare(name, true, false, false, false, all)
	harness.Must(t, err)
	if exchange != "" {
		harness.Must(t, ch.QueueBind(name, "", exchange, false, nil))
	}
	return name
}

// declareFanOut declares an exchange with a queue in each data group.
func declareFanOut(t *testing.T, ch *amqp.Channel, kind string, args amqp.Table) (exchange string, queues []string) {
	t.Helper()
	exchange = harness.Name("exchange")
	harness.Must(t, ch.ExchangeDeclare(exchange, kind, true, false, false, false, args))
	for group := 1; group <= 3; group++ {
		queues = append(queues, declareInGroup(t, ch, group, exchange, nil))
	}
	return exchange, queues
}

// publishNumbers publishes the bodies 0 to n-1 without waiting in between, and returns the number
// of confirms that were not nacks.
func publishNumbers(t *testing.T, ch *amqp.Channel, exchange, key string, n int, headers amqp.Table) (acked int) {
	t.Helper()
	harness.Must(t, ch.Confirm(false))
	var confirms []*amqp.DeferredConfirmation
	for i := range n {
		confirm, err := ch.PublishWithDeferredConfirm(exchange, key, false, false, amqp.Publishing{
			Body:    []byte(strconv.Itoa(i)),
			Headers: headers,
		})
		harness.Must(t, err)
		confirms = append(confirms, confirm)
	}

	ctx, cancel := context.WithTimeout(context.Background(), clustertest.RecoveryTimeout)
	defer cancel()
	for _, confirm := range confirms {
		ok, err := confirm.WaitContext(ctx)
		harness.Must(t, err)
		if ok {
			acked++
		}
	}
	return acked
}

// expectNumbers consumes the bodies 0 to n-1, in order and each once, from every queue.
func expectNumbers(t *testing.T, node *harness.Node, n int, queues ...string) {
	t.Helper()
	conn, ch := node.DialAMQP(t)
	defer conn.Close()

	for _, queue := range queues {
		deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
		harness.Must(t, err)
		for i := range n {
			if got := string(harness.Receive(t, deliveries).Body); got != strconv.Itoa(i) {
				t.Fatalf("queue %s: got message %s, want %d", queue, got, i)
			}
		}
	}
}

// Publishes, dead letters, delayed messages and routes reach queues that other nodes lead.
func TestPublishAcrossDataGroups(t *testing.T) {
	slow.Skip(t)
	c := startSpreadCluster(t)
	const count = 200

	t.Run("fan-out", func(t *testing.T) {
		for i, n := range c.Nodes {
			_, ch := n.DialAMQP(t)
			exchange, queues := declareFanOut(t, ch, "fanout", nil)
			if acked := publishNumbers(t, ch, exchange, "", count, nil); acked != count {
				t.Fatalf("node %d confirmed %d publishes, want %d", n.ID, acked, count)
			}

			for _, queue := range queues {
				if q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil); err != nil || q.Messages != count {
					t.Errorf("queue %s has %d messages after the confirms (%v), want %d", queue, q.Messages, err, count)
				}
			}
			expectNumbers(t, c.Nodes[(i+1)%3], count, queues...)
		}
	})

	t.Run("one full queue nacks", func(t *testing.T) {
		for group := 1; group <= 3; group++ {
			_, ch := c.Nodes[0].DialAMQP(t)
			exchange, queues := declareFanOut(t, ch, "fanout", nil)
			declareInGroup(t, ch, group, exchange, amqp.Table{"x-max-length": 5, "x-overflow": "reject-publish"})
			if acked := publishNumbers(t, ch, exchange, "", 20, nil); acked != 5 {
				t.Errorf("%d publishes were confirmed with a queue for 5 in group %d, want 5", acked, group)
			}
			expectNumbers(t, c.Nodes[1], 20, queues...)
		}
	})

	t.Run("dead letters", func(t *testing.T) {
		for _, strategy := range []string{"at-most-once", "at-least-once"} {
			_, ch := c.Nodes[0].DialAMQP(t)
			exchange, queues := declareFanOut(t, ch, "fanout", nil)
			source := declareInGroup(t, ch, 2, "", amqp.Table{
				"x-queue-type":           "quorum",
				"x-overflow":             "reject-publish",
				"x-message-ttl":          1,
				"x-dead-letter-exchange": exchange,
				"x-dead-letter-strategy": strategy,
			})

			publishNumbers(t, ch, "", source, count, nil)
			expectNumbers(t, c.Nodes[1], count, queues...)
		}
	})

	t.Run("delayed messages", func(t *testing.T) {
		for _, n := range c.Nodes {
			_, ch := n.DialAMQP(t)
			exchange, queues := declareFanOut(t, ch, "x-delayed-message", amqp.Table{"x-delayed-type": "fanout"})
			publishNumbers(t, ch, exchange, "", count, amqp.Table{"x-delay": 50})
			expectNumbers(t, n, count, queues...)
		}
	})

	t.Run("a route waits for a full queue", func(t *testing.T) {
		for group := 1; group <= 3; group++ {
			_, ch := c.Nodes[0].DialAMQP(t)
			exchange, queues := declareFanOut(t, ch, "fanout", nil)
			source := declareInGroup(t, ch, 2, "", nil)
			bounded := declareInGroup(t, ch, group, exchange, amqp.Table{"x-max-length": 5, "x-overflow": "reject-publish"})
			publishNumbers(t, ch, "", source, 20, nil)
			path := "/api/routes/%2F/" + source
			harness.Must(t, c.Nodes[2].Put(path,
				fmt.Sprintf(`{"topic": %q, "exchange": %q, "template": "key", "from_beginning": true}`, source, exchange)))

			wait.For(t, "a blocked route", func() bool {
				var route struct{ State string }
				return c.Nodes[0].Get(path, &route) == nil && route.State == "blocked"
			})
			expectNumbers(t, c.Nodes[1], 20, append([]string{bounded}, queues...)...)
		}
	})

	t.Run("Kafka batches reach a stored MQTT subscription", func(t *testing.T) {
		for group := 1; group <= 3; group++ {
			_, ch := c.Nodes[0].DialAMQP(t)
			topic := declareInGroup(t, ch, group, "", nil)
			producer := c.Nodes[1].DialKafka(t)
			produce := func(i int) {
				r := &kgo.Record{Topic: topic, Value: []byte(strconv.Itoa(i))}
				harness.Must(t, producer.ProduceSync(context.Background(), r).FirstErr())
			}

			produce(0) // the subscription's topic does not see the start of the producer's sequence
			sub := subscribeTo(t, c.Nodes[2], false, topic)
			for i := range 10 {
				produce(i)
				sub.expect(topic + "=" + strconv.Itoa(i))
			}
		}
	})
}
