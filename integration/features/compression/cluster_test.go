package compression

import (
	"net"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const patience = 2 * time.Minute

// A pathway publishes bodies under a name through one node, and returns a function that receives them through another.
type pathway func(t *testing.T, from, to harness.Addresses, name string, bodies [][]byte) (next func() []byte)

var pathways = map[string]pathway{
	"AMQP 0-9-1": func(t *testing.T, from, to harness.Addresses, name string, bodies [][]byte) func() []byte {
		fill(t, from, name, "quorum", bodies)
		return consumeAMQP(t, to, name, nil)
	},
	"a stream": func(t *testing.T, from, to harness.Addresses, name string, bodies [][]byte) func() []byte {
		fill(t, from, name, "stream", bodies)
		return consumeAMQP(t, to, name, amqp.Table{"x-stream-offset": "first"})
	},
	"AMQP 1.0": func(t *testing.T, from, to harness.Addresses, name string, bodies [][]byte) func() []byte {
		fill(t, from, name, "quorum", bodies)
		_, session, err := to.OpenAMQP10(t, "guest", "guest")
		harness.Must(t, err)
		receiver, err := session.NewReceiver(t.Context(), "/queues/"+name, nil)
		harness.Must(t, err)

		return func() []byte {
			m, err := receiver.Receive(t.Context(), nil)
			harness.Must(t, err)
			harness.Must(t, receiver.AcceptMessage(t.Context(), m))
			return m.GetData()
		}
	},
	"STOMP": func(t *testing.T, from, to harness.Addresses, name string, bodies [][]byte) func() []byte {
		fill(t, from, name, "quorum", bodies)
		conn, err := net.Dial("tcp", to.STOMP)
		harness.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })

		c := stomptest.NewClient(conn)
		_, err = c.Connect(t.Context(), "login", "guest", "passcode", "guest")
		harness.Must(t, err)
		harness.Must(t, c.Send("SUBSCRIBE", "", "id", "1", "destination", "/amq/queue/"+name))
		return func() []byte {
			f, err := c.Next(t.Context())
			harness.Must(t, err)
			return []byte(f.Body)
		}
	},
	"a shared subscription": func(t *testing.T, from, to harness.Addresses, name string, bodies [][]byte) func() []byte {
		return passOverMQTT(t, from, to, "$share/workers/"+name, name, bodies)
	},
	"a persistent session": func(t *testing.T, from, to harness.Addresses, name string, bodies [][]byte) func() []byte {
		return passOverMQTT(t, from, to, name, name, bodies)
	},
}

func passOverMQTT(t *testing.T, from, to harness.Addresses, filter, topic string, bodies [][]byte) func() []byte {
	received := make(chan []byte, len(bodies))
	subscriber := to.DialMQTT(t, topic, func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, subscriber.Subscribe(filter, 1, func(_ mqtt.Client, m mqtt.Message) { received <- m.Payload() }))

	publisher := from.DialMQTT(t, topic+"-publisher")
	for _, body := range bodies {
		harness.WaitToken(t, publisher.Publish(topic, 1, false, body))
	}
	return func() []byte { return harness.Receive(t, received) }
}

func TestEveryConsumerReadsItsOwnReplica(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, STOMP: true, DataGroups: 1})
	harness.Must(t, c.WaitHealthy(patience))
	harness.Must(t, c.Nodes[0].Lead())
	leader, from, to := c.Nodes[0].Addresses, c.Nodes[1].Addresses, c.Nodes[2].Addresses

	list := bodies()
	for name, pass := range pathways {
		t.Run(name, func(t *testing.T) {
			const readLocally = `trivium_remote_deliveries_total{source="replica"}`

			// On a busy machine the replica may not keep up for a while, and the leader then sends the bodies.
			wait.Above(wait.Within(t, patience), "the deliveries that were read locally", to.Metric(t, readLocally), func() float64 {
				wantBodies(t, pass(t, from, to, harness.Name("orders"), list), list)
				return to.Metric(t, readLocally)
			})
		})
	}
	wantShrunk(t, from, "forward")
	wantShrunk(t, leader, "log")
	harness.Must(t, c.SameChecksums(patience))

	// The next leader has only the packs, and one node is down.
	fill(t, from, "kept", "quorum", list)
	c.Nodes[0].Kill()
	_, err := c.NextLeader(c.Nodes[0], patience)
	harness.Must(t, err)
	wantBodies(t, consumeAMQP(t, to, "kept", nil), list)
}
