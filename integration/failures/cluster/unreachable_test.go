package cluster

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// exclusiveListener consumes an exclusive queue that is bound to amq.topic. It sends no heartbeats,
// so only the broker closes its connection.
type exclusiveListener struct {
	t          *testing.T
	queue      string
	deliveries <-chan amqp.Delivery
}

func listenExclusively(t *testing.T, n *harness.Node, key string, args amqp.Table) *exclusiveListener {
	t.Helper()
	conn, err := amqp.DialConfig("amqp://"+harness.ClusterUser+":"+harness.ClusterPassword+"@"+n.AMQP+"/",
		amqp.Config{Heartbeat: time.Minute})
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) })

	ch, err := conn.Channel()
	harness.Must(t, err)
	q, err := ch.QueueDeclare("", false, false, true, false, args)
	harness.Must(t, err)
	harness.Must(t, ch.QueueBind(q.Name, key, "amq.topic", false, nil))
	l := &exclusiveListener{t: t, queue: q.Name}
	l.deliveries, err = ch.Consume(q.Name, "", true, false, false, false, nil)
	harness.Must(t, err)
	return l
}

func (l *exclusiveListener) expect(want string) {
	l.t.Helper()
	if got := string(harness.Receive(l.t, l.deliveries).Body); got != want {
		l.t.Fatalf("the exclusive queue delivered %q, want %q", got, want)
	}
}

func publishTopic(t *testing.T, c *clustertest.Connection, key, body string) {
	t.Helper()
	harness.PublishConfirmed(t, c.Channel, "amq.topic", key, amqp.Publishing{Body: []byte(body)})
}

// queueExists reports whether a node lists a queue.
func queueExists(t *testing.T, n *harness.Node, name string) bool {
	t.Helper()
	var queues []struct{ Name string }
	harness.Must(t, n.Get("/api/queues", &queues))
	for _, q := range queues {
		if q.Name == name {
			return true
		}
	}
	return false
}

// Every kind of publish to the exclusive queue of a failed node is confirmed once its process has
// ended, and reaches its other queues once.
func TestPublishesToFailedNodeWaitForItsEnd(t *testing.T) {
	for name, isKilled := range map[string]bool{"kill": true, "pause": false} {
		t.Run(name, func(t *testing.T) {
			a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
			from, failing := a.Cluster.Nodes[0], a.Cluster.Nodes[2]
			harness.Must(t, from.Lead())
			c := clustertest.OpenAMQP(t, from, true)
			harness.Declare(t, c.Channel, "orders", "amqp", "mqtt", "dead", "routed")
			_, err := c.Channel.QueueDeclare("expiring", true, false, false, false,
				amqp.Table{"x-message-ttl": int32(0), "x-dead-letter-exchange": "amq.topic", "x-dead-letter-routing-key": "dead"})
			harness.Must(t, err)
			harness.Must(t, from.Put("/api/topics/%2F/commands", `{"partitions": 1}`))
			harness.Must(t, from.Put("/api/routes/%2F/commands",
				`{"topic": "commands", "template": "routed", "exchange": "amq.topic"}`))
			device := from.DialMQTT(t, "device", clustertest.ClusterLogin)
			producer, err := clustertest.KafkaClient([]*harness.Node{from})
			harness.Must(t, err)
			defer producer.Close()
			publishers := []struct {
				key     string
				publish func()
			}{
				{"amqp", func() { publishTopic(t, c, "amqp", "x") }},
				{"mqtt", func() { clustertest.Done(t, device.Publish("mqtt", 1, false, "x")) }},
				{"dead", func() { harness.PublishConfirmed(t, c.Channel, "", "expiring", amqp.Publishing{Body: []byte("x")}) }},
				{"routed", func() {
					harness.Must(t, producer.ProduceSync(t.Context(),
						&kgo.Record{Topic: "commands", Value: []byte("x")}).FirstErr())
				}},
			}

			var last *exclusiveListener
			for _, p := range publishers {
				// A route asks a bounded queue for room before it publishes.
				last = listenExclusively(t, failing, p.key, amqp.Table{"x-max-length": int32(10), "x-overflow": "reject-publish"})
				p.publish()
				last.expect("x")
			}

			stored := func() int {
				q, err := c.Channel.QueueDeclarePassive("orders", true, false, false, false, nil)
				harness.Must(t, err)
				return q.Messages
			}
			wait.Equal(t, "the messages in the durable queue", len(publishers), stored)

			// The queues of a killed node are deleted within milliseconds, possibly before the next publish is routed.
			// So the node is paused until one publish waits for it.
			early := clustertest.OpenAMQP(t, from, true)
			harness.Must(t, failing.Pause())
			waiting, err := early.Channel.PublishWithDeferredConfirm("amq.topic", "amqp", false, false, amqp.Publishing{})
			harness.Must(t, err)
			wait.Equal(t, "the messages in the durable queue", len(publishers)+1, stored)
			if isKilled {
				failing.Kill()
			}

			for _, p := range slices.Backward(publishers) { // the broker's own publishes do not block this loop
				p.publish()
			}
			if queueExists(t, from, last.queue) {
				t.Error("a publish was confirmed while its exclusive queue still existed")
			}
			if !waiting.Wait() {
				t.Error("the publish that waited for the node got a nack, want an ack")
			}
			wait.Above(wait.Within(t, clustertest.RecoveryTimeout), "a dropped message is counted", 0, func() int {
				return from.Discards(t)["node_unreachable"]
			})
			wait.Equal(wait.Within(t, clustertest.RecoveryTimeout), "the messages in the durable queue", 2*len(publishers)+1, stored)
		})
	}
}

// The exclusive queues of a node that is silent for less than the node timeout miss nothing.
func TestPausedNodeKeepsItsExclusiveQueues(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Args: []string{"--cluster-node-timeout", "20s"}})
	from, paused := a.Cluster.Nodes[0], a.Cluster.Nodes[2]
	harness.Must(t, from.Lead())
	l, c := listenExclusively(t, paused, "key", nil), clustertest.OpenAMQP(t, from, true)
	harness.Must(t, paused.Pause())
	confirm, err := c.Channel.PublishWithDeferredConfirm("amq.topic", "key", false, false, amqp.Publishing{Body: []byte("during")})
	harness.Must(t, err)

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the node is fenced", func() bool {
		log, err := os.ReadFile(from.Logs)
		return err == nil && strings.Contains(string(log), "it is fenced")
	})
	if confirm.Acked() {
		t.Error("the publish was confirmed while the queue's node was paused")
	}

	harness.Must(t, paused.Continue())
	l.expect("during")
	if !confirm.Wait() {
		t.Error("the publish during the pause got a nack, want an ack")
	}

	publishTopic(t, c, "key", "after")
	l.expect("after")
}

// A publisher that is cut off from all nodes drops nothing, although it reaches no exclusive queue.
func TestCutOffPublisherDropsNothing(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})
	from, to := a.Cluster.Nodes[0], a.Cluster.Nodes[1]
	harness.Must(t, to.Lead())
	l, c := listenExclusively(t, to, "key", nil), clustertest.OpenAMQP(t, from, true)
	publishTopic(t, c, "key", "before")
	l.expect("before")

	for _, n := range a.Without(from) {
		a.Cluster.Net.Both(from.ID, n.ID, harness.Link{Cut: true})
	}
	confirm, err := c.Channel.PublishWithDeferredConfirm("amq.topic", "key", false, false, amqp.Publishing{Body: []byte("during")})
	harness.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()

	if acked, _ := confirm.WaitContext(ctx); acked {
		t.Error("the publish was confirmed while its node was cut off")
	}

	a.Cluster.Net.Heal()
	l.expect("during")
	publishTopic(t, c, "key", "after")
	l.expect("after")
}

// Calls and streams move to a relay and back without a nack, a gap or a change of order.
func TestCutLinkIsRelayed(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})
	from, to := a.Cluster.Nodes[0], a.Cluster.Nodes[1]
	harness.Must(t, a.Cluster.Nodes[2].Lead())
	l, c := listenExclusively(t, to, "key", nil), clustertest.OpenAMQP(t, from, true)
	sent := 0
	publishUntil := func(relayed float64) {
		t.Helper()
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), fmt.Sprintf("node 1 relays to %v peers", relayed), func() bool {
			reached := from.Metric(t, "trivium_cluster_relayed_peers") == relayed
			var confirms []*amqp.DeferredConfirmation
			for i := range 20 {
				confirm, err := c.Channel.PublishWithDeferredConfirm("amq.topic", "key", false, false,
					amqp.Publishing{Body: fmt.Append(nil, sent+i)})
				harness.Must(t, err)
				confirms = append(confirms, confirm)
			}

			for _, confirm := range confirms {
				l.expect(fmt.Sprint(sent))
				if !confirm.Wait() {
					t.Fatalf("publish %d was nacked", sent)
				}
				sent++
			}
			return reached
		})
	}
	publishUntil(0)

	a.Cluster.Net.Both(from.ID, to.ID, harness.Link{Cut: true})
	publishUntil(1)
	for _, n := range a.Cluster.Nodes {
		for _, clean := range []bool{true, false} {
			topic, messages := harness.Name("topic"), make(chan mqtt311.Message, 1)
			subscriber := n.DialMQTT(t, topic, clustertest.ClusterLogin, func(o *mqtt311.ClientOptions) { o.SetCleanSession(clean) })
			clustertest.Done(t, subscriber.Subscribe(topic, 1, func(_ mqtt311.Client, m mqtt311.Message) { messages <- m }))
			publishTopic(t, c, topic, "x")
			harness.Receive(t, messages)
		}
	}

	a.Cluster.Net.Heal()
	publishUntil(0)
	log, err := os.ReadFile(from.Logs)
	harness.Must(t, err)
	for _, want := range []string{"calls are relayed", "no longer relayed"} {
		if !strings.Contains(string(log), want) {
			t.Errorf("the log of node 1 lacks %q", want)
		}
	}
}

// A data group whose leader stays at the other end of a cut link is reached through the relay.
func TestLeaderBehindCutLinkIsFound(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})

	from, leader, relay := a.Cluster.Nodes[0], a.Cluster.Nodes[1], a.Cluster.Nodes[2]
	harness.Must(t, leader.Lead())
	harness.Must(t, relay.Drain())
	c := clustertest.OpenAMQP(t, from, true)
	harness.Declare(t, c.Channel, "orders", "key")
	a.Cluster.Net.Both(from.ID, leader.ID, harness.Link{Cut: true})
	for begun := time.Now(); time.Since(begun) < 12*time.Second; wakeup.Sleep(t.Context(), 100*time.Millisecond) {
		// until its status has expired
		publishTopic(t, c, "key", "x")
	}
}
