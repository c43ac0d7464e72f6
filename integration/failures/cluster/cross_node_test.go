package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Exclusivity, prefetch, MQTT client IDs and leader epochs apply across all nodes.
func TestEveryNodeIsTheSameBroker(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	for i, n := range c.Nodes {
		other := c.Nodes[(i+1)%3]
		exclusiveElsewhere(t, n, other)
		prefetchElsewhere(t, n, other)
		takeoverElsewhere(t, n, other)
	}
	epochsEverywhere(t, c)
}

func TestDeclareWaitsForAnotherNodeToDeleteAnExclusiveQueue(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	old, next := clustertest.OpenAMQP(t, c.Nodes[0], false), clustertest.OpenAMQP(t, c.Nodes[1], false)
	declare := func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare("inbox", false, false, true, false, nil)
		return err
	}
	harness.Must(t, declare(old.Channel))
	refusedWith(t, next, amqp.ResourceLocked, declare)

	time.AfterFunc(50*time.Millisecond, func() { _ = old.Conn.Close() })
	harness.Must(t, declare(next.Channel))
}

// refusedWith runs do on a new channel and expects the given error code.
func refusedWith(t *testing.T, c *clustertest.Connection, code int, do func(*amqp.Channel) error) {
	t.Helper()
	ch, err := c.Conn.Channel()
	harness.Must(t, err)
	if err := do(ch); !clustertest.Answered(err, code) {
		t.Errorf("%v, want %d", err, code)
	}
}

// exclusiveElsewhere checks exclusive queues and consumers from another node.
func exclusiveElsewhere(t *testing.T, n, elsewhere *harness.Node) {
	t.Helper()
	mine, theirs := clustertest.OpenAMQP(t, n, false), clustertest.OpenAMQP(t, elsewhere, true)

	q, err := mine.Channel.QueueDeclare("", false, false, true, false, nil)
	harness.Must(t, err)
	refusedWith(t, theirs, amqp.ResourceLocked, func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclarePassive(q.Name, false, false, true, false, nil)
		return err
	})
	refusedWith(t, theirs, amqp.ResourceLocked, func(ch *amqp.Channel) error {
		_, _, err := ch.Get(q.Name, true)
		return err
	})

	harness.PublishConfirmed(t, theirs.Channel, "", q.Name, amqp.Publishing{Body: []byte("an answer")})
	if d, ok, err := mine.Channel.Get(q.Name, true); err != nil || !ok || string(d.Body) != "an answer" {
		t.Errorf("node %d: basic.get = %q, %v, %v; want the published message", n.ID, d.Body, ok, err)
	}

	alone := harness.Name("alone")
	harness.Declare(t, mine.Channel, alone)
	_, err = mine.Channel.Consume(alone, "", false, true, false, false, nil)
	harness.Must(t, err)
	refusedWith(t, theirs, amqp.AccessRefused, func(ch *amqp.Channel) error {
		_, err := ch.Consume(alone, "", false, false, false, false, nil)
		return err
	})
}

// prefetchElsewhere checks the prefetch limits of consumers on two nodes.
func prefetchElsewhere(t *testing.T, n, elsewhere *harness.Node) {
	t.Helper()
	queue := harness.Name("prefetch")
	p := clustertest.OpenAMQP(t, n, true)
	harness.Declare(t, p.Channel, queue)
	ready := func(want int) {
		t.Helper()
		wait.Equal(t, fmt.Sprint(want, " messages are ready"), want, func() int {
			q, err := p.Channel.QueueDeclarePassive(queue, true, false, false, false, nil)
			harness.Must(t, err)
			return q.Messages
		})
	}

	consumer := func(n *harness.Node, prefetch int) <-chan amqp.Delivery {
		t.Helper()
		c := clustertest.OpenAMQP(t, n, false)
		harness.Must(t, c.Channel.Qos(prefetch, 0, false))
		ds, err := c.Channel.Consume(queue, "", false, false, false, false, nil)
		harness.Must(t, err)
		return ds
	}

	three, two := consumer(n, 3), consumer(elsewhere, 2)
	for range 20 {
		harness.PublishConfirmed(t, p.Channel, "", queue, amqp.Publishing{DeliveryMode: amqp.Persistent})
	}
	ready(15)
	var held amqp.Delivery
	for range 3 {
		held = harness.Receive(t, three)
	}
	for range 2 {
		harness.Receive(t, two)
	}
	harness.Must(t, held.Ack(false))
	harness.Receive(t, three)
	ready(14)

	if len(three) > 0 || len(two) > 0 {
		t.Errorf("%d and %d messages beyond the prefetch", len(three), len(two))
	}
}

// takeoverElsewhere checks MQTT session takeover from another node.
func takeoverElsewhere(t *testing.T, n, elsewhere *harness.Node) {
	t.Helper()
	id, said := harness.Name("client"), make(chan byte, 1)
	first, _, err := clustertest.DialMQTT(t.Context(), n, id, func(c *paho.ClientConfig) {
		c.OnServerDisconnect = func(d *paho.Disconnect) { said <- d.ReasonCode }
	})
	harness.Must(t, err)
	defer clustertest.Leave(first)
	came := make(chan string, 10)
	second, _, err := clustertest.DialMQTT(t.Context(), elsewhere, id, func(c *paho.ClientConfig) {
		c.OnPublishReceived = []func(paho.PublishReceived) (bool, error){func(p paho.PublishReceived) (bool, error) {
			came <- string(p.Packet.Payload)
			return true, nil
		}}
	})
	harness.Must(t, err)
	defer clustertest.Leave(second)

	if code := harness.Receive(t, said); code != 0x8e { // session taken over
		t.Errorf("node %d: DISCONNECT 0x%02x", n.ID, code)
	}

	ctx, cancel := context.WithTimeout(t.Context(), clustertest.RecoveryTimeout)
	defer cancel()
	_, err = second.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: id, QoS: 0}}})
	harness.Must(t, err)
	p, _, err := clustertest.DialMQTT(ctx, n, id+"-publisher", nil)
	harness.Must(t, err)
	defer clustertest.Leave(p)
	_, err = p.Publish(ctx, &paho.Publish{Topic: id, QoS: 1, Payload: []byte("to all")})
	harness.Must(t, err)

	if got := harness.Receive(t, came); got != "to all" {
		t.Errorf("node %d: unexpected payload %q", elsewhere.ID, got)
	}
}

// epochsEverywhere: all nodes tell Kafka clients the same leader and epoch of a
// partition, and a higher epoch when another node has taken over.
func epochsEverywhere(t *testing.T, c *harness.Cluster) {
	t.Helper()
	const topic = "epochs"
	k, err := clustertest.KafkaClient(c.Nodes)
	harness.Must(t, err)
	defer k.Close()
	_, err = kadm.NewClient(k).CreateTopic(t.Context(), 1, 1, nil, topic)
	harness.Must(t, err)
	waitEpoch := func(last int32) (leader, epoch int32) {
		t.Helper()
		for i, n := range c.Nodes {
			one, err := clustertest.KafkaClient([]*harness.Node{n})
			harness.Must(t, err)
			wait.For(
				wait.Within(t, clustertest.RecoveryTimeout),
				fmt.Sprintf("node %d tells a leader of a later epoch than %d", n.ID, last),
				func() bool {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					defer cancel()
					list, err := kadm.NewClient(one).ListTopics(ctx, topic)
					if err != nil || list[topic].Err != nil {
						return false
					}
					p := list[topic].Partitions[0]
					if i > 0 && (p.Leader != leader || p.LeaderEpoch != epoch) {
						return false
					}
					leader, epoch = p.Leader, p.LeaderEpoch
					return p.Err == nil && leader > 0 && epoch > last
				},
			)
			one.Close()
		}
		return leader, epoch
	}

	was, before := waitEpoch(-1)
	next := c.Nodes[int(was)%3]
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	harness.Must(t, next.Lead())
	leader, after := waitEpoch(before)
	t.Logf("led by node %d in epoch %d, then by node %d in epoch %d", was, before, leader, after)

	if int(leader) != next.ID {
		t.Errorf("node %d leads, not node %d", leader, next.ID)
	}
}
