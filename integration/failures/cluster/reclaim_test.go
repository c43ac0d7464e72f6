package cluster

import (
	"strconv"
	"sync"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// holdingClient sets up clients that hold messages on a node that stays up.
type holdingClient struct {
	t     *testing.T
	node  *harness.Node
	conn  *connection // its channel publishes
	queue string
}

func newHoldingClient(t *testing.T, n *harness.Node, arguments amqp.Table, bodies ...string) *holdingClient {
	t.Helper()
	c := &holdingClient{t: t, node: n, conn: openAMQP(t, n, true), queue: harness.Name("held")}
	_, err := c.conn.ch.QueueDeclare(c.queue, true, false, false, false, arguments)
	harness.Must(t, err)
	for _, body := range bodies {
		c.publish(body)
	}
	return c
}

func (c *holdingClient) publish(body string) {
	c.t.Helper()
	harness.PublishConfirmed(c.t, c.conn.ch, "", c.queue, amqp.Publishing{Body: []byte(body), DeliveryMode: amqp.Persistent})
}

func (c *holdingClient) channel(prefetch int, global bool) *amqp.Channel {
	c.t.Helper()
	ch, err := c.conn.conn.Channel()
	harness.Must(c.t, err)
	harness.Must(c.t, ch.Qos(prefetch, 0, global))
	return ch
}

func (c *holdingClient) consume(ch *amqp.Channel, exclusive bool) <-chan amqp.Delivery {
	c.t.Helper()
	deliveries, err := ch.Consume(c.queue, "worker", false, exclusive, false, false, nil)
	harness.Must(c.t, err)
	return deliveries
}

func (c *holdingClient) want(from <-chan amqp.Delivery, body string) amqp.Delivery {
	c.t.Helper()
	d := harness.Receive(c.t, from)
	if string(d.Body) != body || d.Headers["x-delivery-count"] != nil {
		c.t.Fatalf("got %q with x-delivery-count %v, want %q without", d.Body, d.Headers["x-delivery-count"], body)
	}
	return d
}

// wantSettled waits until the queue has no message, whether ready or unacked.
func (c *holdingClient) wantSettled() {
	c.t.Helper()
	wait.For(wait.Within(c.t, recoveryTimeout), "all messages are settled", func() bool {
		var q struct{ Messages int }
		return c.node.Get("/api/queues/%2F/"+c.queue, &q) == nil && q.Messages == 0
	})
}

var quorumQueue = amqp.Table{"x-queue-type": "quorum"}

// holdings leave a client with unacked messages. The returned function checks after a leader
// change that it has kept them.
var holdings = map[string]func(t *testing.T, n *harness.Node) (check func()){
	"competing consumers": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, quorumQueue, "a", "b")
		first := c.consume(c.channel(2, false), false)
		c.want(first, "a")

		b := c.want(first, "b")
		second := c.consume(c.channel(4, false), false)
		return func() {
			c.publish("c")
			harness.Must(t, c.want(second, "c").Ack(false))
			harness.Must(t, b.Ack(true))
			c.wantSettled()
		}
	},
	"basic.get": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, nil, "a", "b")
		ch := c.channel(0, false)
		get := func(want string) amqp.Delivery {
			d, _, err := ch.Get(c.queue, false)
			if err != nil || string(d.Body) != want {
				t.Fatalf("basic.get = %q, %v; want %q", d.Body, err, want)
			}
			return d
		}

		get("a")
		return func() {
			harness.Must(t, get("b").Ack(true))
			c.wantSettled()
		}
	},
	"global prefetch": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, nil, "a", "b", "c")
		deliveries := c.consume(c.channel(1, true), false)
		a := c.want(deliveries, "a")
		return func() {
			harness.Must(t, a.Ack(false))
			harness.Must(t, c.want(deliveries, "b").Ack(false))
			harness.Must(t, c.want(deliveries, "c").Ack(false))
			c.wantSettled()
		}
	},
	"open transaction": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, nil, "a")
		ch := c.channel(0, false)
		harness.Must(t, ch.Tx())
		harness.Must(t, c.want(c.consume(ch, false), "a").Ack(false))
		return func() {
			harness.Must(t, ch.TxCommit())
			c.wantSettled()
		}
	},
	"cancelled consumer": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, quorumQueue, "a")
		ch := c.channel(0, false)
		a := c.want(c.consume(ch, true), "a")
		harness.Must(t, ch.Cancel("worker", false))
		next := c.consume(c.channel(0, false), true)
		return func() {
			c.publish("b")
			harness.Must(t, c.want(next, "b").Ack(false))
			harness.Must(t, a.Ack(false))
			c.wantSettled()
		}
	},
	"exclusive consumer": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, nil)
		deliveries := c.consume(c.channel(0, false), true)
		return func() {
			if _, err := c.channel(0, false).Consume(c.queue, "", false,
				false, false, false, nil); !answered(err, amqp.AccessRefused) {
				t.Errorf("second consumer: got %v, want 403", err)
			}
			c.publish("a")
			c.want(deliveries, "a")
		}
	},
	"single active consumer": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, amqp.Table{"x-single-active-consumer": true})
		var channels []*amqp.Channel
		var consumers []<-chan amqp.Delivery
		for range 4 {
			channels = append(channels, c.channel(0, false))
			consumers = append(consumers, c.consume(channels[len(channels)-1], false))
		}
		return func() {
			for i, ch := range channels { // they become active in the order in which they joined
				c.publish(strconv.Itoa(i))
				harness.Must(t, c.want(consumers[i], strconv.Itoa(i)).Ack(false))
				harness.Must(t, ch.Close())
			}
		}
	},
	"MQTT shared subscription": func(t *testing.T, n *harness.Node) func() {
		c := newHoldingClient(t, n, nil, "a")
		messages := subscribeToQueue(t, n, c.queue)
		a := harness.Receive(t, messages)
		return func() {
			c.publish("b")
			b := harness.Receive(t, messages)
			if string(b.Payload()) != "b" {
				t.Fatalf("the MQTT subscriber got %q, want b", b.Payload())
			}
			a.Ack()
			b.Ack()
			c.wantSettled()
		}
	},
}

// subscribeToQueue returns the messages of an MQTT consumer that acks manually.
func subscribeToQueue(t *testing.T, n *harness.Node, queue string) <-chan mqtt.Message {
	t.Helper()
	messages := make(chan mqtt.Message, 1000)
	client := n.DialMQTT(t, harness.Name("worker"), func(o *mqtt.ClientOptions) {
		o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword).SetAutoAckDisabled(true)
	})
	harness.WaitToken(t, client.Subscribe("$queue/"+queue, 1, func(_ mqtt.Client, m mqtt.Message) { messages <- m }))
	return messages
}

// While its node is up, a consumer keeps its messages and its role, and its acks count.
func TestDeliveriesSurviveLeaderChanges(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	home, first, second := a.c.Nodes[0], a.c.Nodes[1], a.c.Nodes[2]
	for _, change := range []struct {
		name string
		run  func()
	}{
		{"moves", func() {
			a.lead(home)
			a.lead(second)
		}},
		{"a restart and the return of the leader", func() {
			_, err := first.Stop()
			harness.Must(t, err)
			harness.Must(t, first.Run())
			a.waitHealthy()
			a.lead(first)
		}},
		{"a crash", func() {
			first.Kill()
			_, err := a.c.NextGroupLeader(harness.HomeGroup, first, recoveryTimeout)
			harness.Must(t, err)
		}},
	} {
		a.lead(first)
		checks := map[string]func(){}
		for name, hold := range holdings {
			checks[name] = hold(t, home)
		}
		change.run()
		for name, check := range checks {
			t.Logf("%s after %s", name, change.name)
			check()
		}
	}
}

// Consumers that ack all the time get every message once and in order, although the leader is
// moved and then killed with acks that it has not committed.
func TestBusyConsumersGetNoDuplicates(t *testing.T) {
	slow.Skip(t)
	const messages, changes = 6000, 6
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
	c := newHoldingClient(t, a.c.Nodes[0], quorumQueue)
	for i := range messages - 1 {
		harness.Must(t, c.conn.ch.Publish("", c.queue, false, false, amqp.Publishing{Body: []byte(strconv.Itoa(i))}))
	}
	c.publish(strconv.Itoa(messages - 1))
	deliveries := c.consume(c.channel(50, false), false)
	var changing sync.WaitGroup
	defer changing.Wait()

	for i := range messages {
		harness.Must(t, c.want(deliveries, strconv.Itoa(i)).Ack(false))
		if i%(messages/changes) != 100 {
			continue
		}
		changing.Wait()
		if round := i / (messages / changes); round < changes-1 {
			changing.Go(func() { _ = a.c.Nodes[(round+1)%3].LeadGroup(harness.HomeGroup) }) // the crash alone is a valid test
		} else {
			a.lead(a.c.Nodes[2])
			changing.Go(a.c.Nodes[2].Kill)
		}
	}
	c.wantSettled()
}
