package mqtt

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// topicSubscriber is an MQTT client with QoS 1 subscriptions that does not reconnect.
type topicSubscriber struct {
	mqtt311.Client
	t        *testing.T
	messages chan string // as topic=payload
	lost     chan error
}

func subscribeTo(t *testing.T, n *harness.Node, clean bool, filters ...string) *topicSubscriber {
	t.Helper()
	s := &topicSubscriber{t: t, messages: make(chan string, 10_000), lost: make(chan error, 1)}
	s.Client = n.DialMQTT(t, harness.Name("client"), func(o *mqtt311.ClientOptions) {
		o.SetCleanSession(clean).SetAutoReconnect(false)
		o.SetConnectionLostHandler(func(_ mqtt311.Client, err error) { s.lost <- err })
		o.SetDefaultPublishHandler(func(_ mqtt311.Client, m mqtt311.Message) {
			s.messages <- m.Topic() + "=" + string(m.Payload())
		})
	})

	for _, filter := range filters {
		clustertest.Done(t, s.Subscribe(filter, 1, nil))
	}
	return s
}

func (s *topicSubscriber) expect(want string) {
	s.t.Helper()
	if got := harness.Receive(s.t, s.messages); got != want {
		s.t.Fatalf("got the message %.60q, want %.60q", got, want)
	}
}

// Non-durable subscriptions and retained messages work across nodes, and survive their failure.
func TestLiveAndRetainedAcrossNodes(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	large := strings.Repeat("x", 100<<10)

	t.Run("a subscription starts at its SUBACK", func(t *testing.T) {
		for _, from := range c.Nodes {
			publisher, topic := subscribeTo(t, from, true), harness.Name("live")
			var subs []*topicSubscriber
			for i := range 6 { // the second half shares its filter with the first
				subs = append(subs, subscribeTo(t, c.Nodes[i%3], true, topic+"/#"))
				clustertest.Done(t, publisher.Publish(topic+"/a", 1, false, strconv.Itoa(i)))
				for _, s := range subs {
					s.expect(topic + "/a=" + strconv.Itoa(i))
				}
			}
		}
	})

	t.Run("messages keep their order", func(t *testing.T) {
		publisher, s := subscribeTo(t, c.Nodes[0], true), subscribeTo(t, c.Nodes[1], true, "ordered")
		for qos := range byte(2) {
			for i := range 1000 {
				publisher.Publish("ordered", qos, false, strconv.Itoa(i))
			}
			for i := range 1000 {
				s.expect("ordered=" + strconv.Itoa(i))
			}
		}
	})

	t.Run("the subscriber's node checks the shared name", func(t *testing.T) {
		harness.Must(t, c.Nodes[0].Put("/api/users/device", `{"password": "secret", "tags": ""}`))
		harness.Must(t, c.Nodes[0].Put("/api/permissions/%2F/device", `{"configure": "", "write": "", "read": "^amq\\.topic$"}`))
		_, ch := c.Nodes[0].DialAMQP(t)
		harness.Declare(t, ch, "orders")
		limited := &topicSubscriber{t: t, messages: make(chan string, 10)}
		device := c.Nodes[1].DialMQTT(t, "device", func(o *mqtt311.ClientOptions) {
			o.SetUsername("device").SetPassword("secret").SetCleanSession(true)
		})
		clustertest.Done(t, device.Subscribe("orders", 1, func(_ mqtt311.Client, m mqtt311.Message) {
			limited.messages <- string(m.Payload())
		}))
		full := subscribeTo(t, c.Nodes[1], true, "orders")
		harness.Must(t, ch.Confirm(false))
		harness.PublishConfirmed(t, ch, "", "orders", amqp.Publishing{Body: []byte("queue")})
		clustertest.Done(t, subscribeTo(t, c.Nodes[0], true).Publish("orders", 1, false, "mqtt"))

		full.expect("orders=queue")
		full.expect("orders=mqtt")
		limited.expect("mqtt")
	})

	t.Run("a new subscriber gets retained publishes that are in flight", func(t *testing.T) {
		for i := range 30 {
			topic := fmt.Sprint("racing/", i)
			publisher, s := subscribeTo(t, c.Nodes[i%3], true), subscribeTo(t, c.Nodes[i/3%3], i%2 == 0)
			publisher.Publish(topic, 0, true, "value")
			clustertest.Done(t, s.Subscribe(topic, 1, nil))
			s.expect(topic + "=value")
		}
	})

	publisher := subscribeTo(t, c.Nodes[0], true)
	for i := range 600 { // more than one page
		publisher.Publish(fmt.Sprintf("state/%03d", i), 1, true, "on")
	}
	clustertest.Done(t, publisher.Publish("state/large", 1, true, large))
	expectRetained := func(n *harness.Node) {
		t.Helper()
		s := subscribeTo(t, n, true, "state/#")
		for i := range 600 {
			s.expect(fmt.Sprintf("state/%03d=on", i))
		}
		s.expect("state/large=" + large)
	}

	// Each node fails once, so the leader of the home group does too.
	for i, failing := range c.Nodes {
		survivor := c.Nodes[(i+1)%3]
		s := subscribeTo(t, survivor, true, "after")
		failing.Kill()
		harness.Must(t, failing.Run())
		harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
		clustertest.Done(t, subscribeTo(t, failing, true).Publish("after", 1, false, "restart"))
		s.expect("after=restart")
		expectRetained(failing)
	}
}

// A QoS 1 subscriber whose node stalls gets each message once, although the stream to it breaks.
func TestBrokenLinkLeavesNoGap(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--cluster-node-timeout", "20s"}})
	stalled := a.Follower()
	from := a.Without(stalled)[0]
	s, publisher := subscribeTo(t, stalled, true, "t"), subscribeTo(t, from, true)
	clustertest.Done(t, publisher.Publish("t", 1, false, "0"))
	s.expect("t=0")

	harness.Must(t, stalled.Pause())
	clustertest.Done(t, publisher.Publish("t", 1, false, "1")) // acknowledged when the link breaks
	clustertest.Done(t, publisher.Publish("t", 1, false, "2"))
	harness.Must(t, stalled.Continue())
	clustertest.Done(t, publisher.Publish("t", 1, false, "3"))
	for _, want := range []string{"t=1", "t=2", "t=3"} {
		s.expect(want)
	}

	if n := from.Discards(t)["node_unreachable"]; n != 0 {
		t.Errorf("%d messages were counted as node_unreachable, want 0", n)
	}
}
