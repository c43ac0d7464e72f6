package clustertest

import (
	"maps"
	"strconv"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// HoldingClient sets up clients that hold messages on a node that stays up.
type HoldingClient struct {
	T     *testing.T
	Node  *harness.Node
	Conn  *Connection // its channel publishes
	Queue string
}

func NewHoldingClient(t *testing.T, n *harness.Node, arguments amqp.Table, bodies ...string) *HoldingClient {
	t.Helper()
	c := &HoldingClient{T: t, Node: n, Conn: OpenAMQP(t, n, true), Queue: harness.Name("held")}
	_, err := c.Conn.Channel.QueueDeclare(c.Queue, true, false, false, false, arguments)
	harness.Must(t, err)
	for _, body := range bodies {
		c.Publish(body)
	}
	return c
}

func (c *HoldingClient) Publish(body string) {
	c.T.Helper()
	harness.PublishConfirmed(c.T, c.Conn.Channel, "", c.Queue, amqp.Publishing{Body: []byte(body), DeliveryMode: amqp.Persistent})
}

func (c *HoldingClient) Channel(prefetch int, global bool) *amqp.Channel {
	c.T.Helper()
	ch, err := c.Conn.Conn.Channel()
	harness.Must(c.T, err)
	harness.Must(c.T, ch.Qos(prefetch, 0, global))
	return ch
}

func (c *HoldingClient) Consume(ch *amqp.Channel, exclusive bool) <-chan amqp.Delivery {
	c.T.Helper()
	deliveries, err := ch.Consume(c.Queue, "worker", false, exclusive, false, false, nil)
	harness.Must(c.T, err)
	return deliveries
}

func (c *HoldingClient) Want(from <-chan amqp.Delivery, body string) amqp.Delivery {
	c.T.Helper()
	d := harness.Receive(c.T, from)
	if string(d.Body) != body || d.Headers["x-delivery-count"] != nil {
		c.T.Fatalf("got %q with x-delivery-count %v, want %q without", d.Body, d.Headers["x-delivery-count"], body)
	}
	return d
}

// WantSettled waits until the queue has no message, whether ready or unacked.
func (c *HoldingClient) WantSettled() {
	c.T.Helper()
	wait.For(wait.Within(c.T, RecoveryTimeout), "all messages are settled", func() bool {
		var q struct{ Messages int }
		return c.Node.Get("/api/queues/%2F/"+c.Queue, &q) == nil && q.Messages == 0
	})
}

var QuorumQueue = amqp.Table{"x-queue-type": "quorum"}

// Holdings leave a client with unacked messages. The returned function checks after a leader
// change that it has kept them.
var Holdings = map[string]func(t *testing.T, n *harness.Node) (check func()){
	"competing consumers": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, QuorumQueue, "a", "b")
		first := c.Consume(c.Channel(2, false), false)
		c.Want(first, "a")

		b := c.Want(first, "b")
		second := c.Consume(c.Channel(4, false), false)
		return func() {
			c.Publish("c")
			harness.Must(t, c.Want(second, "c").Ack(false))
			harness.Must(t, b.Ack(true))
			c.WantSettled()
		}
	},
	"basic.get": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, nil, "a", "b")
		ch := c.Channel(0, false)
		get := func(want string) amqp.Delivery {
			d, _, err := ch.Get(c.Queue, false)
			if err != nil || string(d.Body) != want {
				t.Fatalf("basic.get = %q, %v; want %q", d.Body, err, want)
			}
			return d
		}

		get("a")
		return func() {
			harness.Must(t, get("b").Ack(true))
			c.WantSettled()
		}
	},
	"global prefetch": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, nil, "a", "b", "c")
		deliveries := c.Consume(c.Channel(1, true), false)
		a := c.Want(deliveries, "a")
		return func() {
			harness.Must(t, a.Ack(false))
			harness.Must(t, c.Want(deliveries, "b").Ack(false))
			harness.Must(t, c.Want(deliveries, "c").Ack(false))
			c.WantSettled()
		}
	},
	"open transaction": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, nil, "a")
		ch := c.Channel(0, false)
		harness.Must(t, ch.Tx())
		harness.Must(t, c.Want(c.Consume(ch, false), "a").Ack(false))
		return func() {
			harness.Must(t, ch.TxCommit())
			c.WantSettled()
		}
	},
	"cancelled consumer": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, QuorumQueue, "a")
		ch := c.Channel(0, false)
		a := c.Want(c.Consume(ch, true), "a")
		harness.Must(t, ch.Cancel("worker", false))
		next := c.Consume(c.Channel(0, false), true)
		return func() {
			c.Publish("b")
			harness.Must(t, c.Want(next, "b").Ack(false))
			harness.Must(t, a.Ack(false))
			c.WantSettled()
		}
	},
	"exclusive consumer": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, nil)
		deliveries := c.Consume(c.Channel(0, false), true)
		return func() {
			if _, err := c.Channel(0, false).Consume(c.Queue, "", false,
				false, false, false, nil); !Answered(err, amqp.AccessRefused) {
				t.Errorf("second consumer: got %v, want 403", err)
			}
			c.Publish("a")
			c.Want(deliveries, "a")
		}
	},
	"single active consumer": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, amqp.Table{"x-single-active-consumer": true})
		var channels []*amqp.Channel
		var consumers []<-chan amqp.Delivery
		for range 4 {
			channels = append(channels, c.Channel(0, false))
			consumers = append(consumers, c.Consume(channels[len(channels)-1], false))
		}
		return func() {
			for i, ch := range channels { // they become active in the order in which they joined
				c.Publish(strconv.Itoa(i))
				harness.Must(t, c.Want(consumers[i], strconv.Itoa(i)).Ack(false))
				harness.Must(t, ch.Close())
			}
		}
	},
	"MQTT shared subscription": func(t *testing.T, n *harness.Node) func() {
		c := NewHoldingClient(t, n, nil, "a")
		messages := subscribeToQueue(t, n, c.Queue)
		a := harness.Receive(t, messages)
		return func() {
			c.Publish("b")
			b := harness.Receive(t, messages)
			if string(b.Payload()) != "b" {
				t.Fatalf("the MQTT subscriber got %q, want b", b.Payload())
			}
			a.Ack()
			b.Ack()
			c.WantSettled()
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

// HoldAll sets up all holdings on a node, and returns the function that checks them.
func HoldAll(t *testing.T, n *harness.Node, all map[string]func(*testing.T, *harness.Node) func()) (check func()) {
	checks := map[string]func(){}
	for name, hold := range all {
		checks[name] = hold(t, n)
	}
	return func() {
		for name, check := range checks {
			t.Log(name)
			check()
		}
	}
}

// WithIdleWorker returns the holdings and two more, in which a worker on the leader waits for the held messages.
func WithIdleWorker(leader *harness.Node) map[string]func(*testing.T, *harness.Node) func() {
	all := maps.Clone(Holdings)
	for name, durable := range map[string]bool{"idle worker on the leader": true, "idle worker of a transient queue": false} {
		all[name] = func(t *testing.T, n *harness.Node) func() {
			idle := &HoldingClient{T: t, Node: leader, Conn: OpenAMQP(t, leader, true), Queue: harness.Name("held")}
			_, err := idle.Conn.Channel.QueueDeclare(idle.Queue, durable, !durable, false, false, nil)
			harness.Must(t, err)
			idle.Publish("a")

			busy := &HoldingClient{T: t, Node: n, Conn: OpenAMQP(t, n, true), Queue: idle.Queue}
			a := busy.Want(busy.Consume(busy.Channel(1, false), false), "a")
			deliveries := idle.Consume(idle.Channel(1, false), false)
			return func() {
				idle.Publish("b")
				harness.Must(t, idle.Want(deliveries, "b").Ack(false))
				harness.Must(t, a.Ack(false))
				busy.WantSettled()
			}
		}
	}
	return all
}
