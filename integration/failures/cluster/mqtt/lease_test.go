package mqtt

import (
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

const directReplyTo = "amq.rabbitmq.reply-to"

// longHeartbeat makes a lease that leaves room for a slow machine.
const longHeartbeat = 1500 * time.Millisecond

// startWithDrainedNode starts three nodes, of which the third leads nothing.
func startWithDrainedNode(t *testing.T) *harness.Cluster {
	t.Helper()
	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes: 3,
		Guest: true,
		Args:  []string{"--cluster-heartbeat", longHeartbeat.String()},
	})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	harness.Must(t, c.Nodes[2].Drain())
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the node is drained", func() bool {
		s, err := c.Nodes[0].Status()
		return err == nil && clustertest.Drained(s, c.Nodes[2])
	})
	return c
}

// A node that leads nothing and fails delays a change on another node by one lease, and a
// redeclaration or a direct reply not at all. After a pause it misses nothing that was created
// meanwhile, and its clients notice only the delay.
func TestFailedNodeDelaysOthersByOneLease(t *testing.T) {
	slow.Skip(t)
	c := startWithDrainedNode(t)
	victim := c.Nodes[2]
	lease := controller.LeaseFor(longHeartbeat)

	conn, ch := victim.DialAMQP(t)
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 4))
	harness.Must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "amq.direct", "nowhere", amqp.Publishing{})
	publisher := subscribeTo(t, victim, true)
	subscribers := checkDelays(t, c, lease, "paused", func() { harness.Must(t, victim.Pause()) })

	// The node finds these publishes in its sockets when it continues.
	confirm, err := ch.PublishWithDeferredConfirm("amq.direct", "paused", false, false, amqp.Publishing{})
	harness.Must(t, err)
	published := publisher.Publish("paused", 1, false, "late")
	harness.Must(t, victim.Continue())
	clustertest.Done(t, published)
	for _, s := range subscribers {
		s.expect("paused=late")
	}

	if !confirm.Wait() {
		t.Error("a publish during the pause got a nack, want an ack")
	}
	if q, err := ch.QueueDeclarePassive("existing-paused", true, false, false, false, nil); err != nil || q.Messages != 1 {
		t.Errorf("the queue that was bound during the pause has %d messages, want 1: %v", q.Messages, err)
	}
	if len(blocked) > 0 {
		t.Errorf("got %+v, want no connection.blocked", <-blocked)
	}

	checkDelays(t, c, lease, "killed", victim.Kill)
}

// A node that continues after a pause has not yet applied what was declared meanwhile. It must
// not answer the requests in its sockets as if those objects were missing.
func TestLaggingNodeFindsNewQueuesAndExchanges(t *testing.T) {
	slow.Skip(t)
	c := startWithDrainedNode(t)

	survivor, victim := c.Nodes[0], c.Nodes[2]
	requests := map[string]func(*amqp.Channel) error{
		"passive queue.declare": func(ch *amqp.Channel) error {
			_, err := ch.QueueDeclarePassive("kept", true, false, false, false, nil)
			return err
		},
		"passive exchange.declare": func(ch *amqp.Channel) error {
			return ch.ExchangeDeclarePassive("kept", "fanout", true, false, false, false, nil)
		},
		"basic.consume": func(ch *amqp.Channel) error {
			_, err := ch.Consume("kept", "", false, false, false, false, nil)
			return err
		},
		"basic.get": func(ch *amqp.Channel) error {
			_, _, err := ch.Get("kept", true)
			return err
		},
		"queue.purge": func(ch *amqp.Channel) error {
			_, err := ch.QueuePurge("kept", false)
			return err
		},
		"queue.delete": func(ch *amqp.Channel) error {
			_, err := ch.QueueDelete("deleted", false, false, false)
			return err
		},
	}

	channels := map[string]*amqp.Channel{}
	for name := range requests {
		_, channels[name] = victim.DialAMQP(t)
	}
	_, ch := survivor.DialAMQP(t)
	declare := func(queue string) {
		_, err := ch.QueueDeclare(queue, true, false, false, false, nil)
		harness.Must(t, err)
	}

	harness.Must(t, victim.Pause())
	declare("kept")
	declare("deleted")
	harness.Must(t, ch.ExchangeDeclare("kept", "fanout", true, false, false, false, nil))
	var wg sync.WaitGroup
	for name, request := range requests {
		wg.Go(func() {
			if err := request(channels[name]); err != nil {
				t.Errorf("%s on the paused node: got %v, want success", name, err)
			}
		})
	}

	declare("later") // the requests reach the sockets meanwhile
	if err := victim.Continue(); err != nil {
		t.Error(err)
	}
	wg.Wait()
	if _, err := ch.QueueDeclarePassive("deleted", true, false, false, false, nil); !clustertest.Answered(err, amqp.NotFound) {
		t.Errorf("passive declaration of the deleted queue: got %v, want 404", err)
	}
}

// checkDelays lets the third node fail and times the clients of the first. They bind the key name
// at amq.direct, and subscribe to the topic name. It returns the subscribers.
func checkDelays(t *testing.T, c *harness.Cluster, lease time.Duration, name string, fail func()) []*topicSubscriber {
	t.Helper()
	n, existing := c.Nodes[0], "existing-"+name
	channel := func() *amqp.Channel {
		_, ch := n.DialAMQP(t)
		return ch
	}

	declare := func(ch *amqp.Channel, queue string) error {
		_, err := ch.QueueDeclare(queue, true, false, false, false, nil)
		return err
	}

	redeclare := func(ch *amqp.Channel) error {
		return errors.Join(declare(ch, existing), ch.ExchangeDeclare(existing, "fanout", true, false, false, false, nil),
			ch.QueueBind(existing, "", existing, false, nil))
	}

	subscribe := func(s *topicSubscriber) error {
		token := s.Subscribe(name, 1, nil)
		token.Wait()
		return errors.Join(token.Error(), subscribeError(token, name))
	}

	declarer, binder, redeclarer, requester := channel(), channel(), channel(), channel()
	harness.Must(t, redeclare(redeclarer))
	_, responder := c.Nodes[1].DialAMQP(t)
	requests, err := responder.Consume(existing, "responder", true, false, false, false, nil)
	harness.Must(t, err)
	clean, persistent := subscribeTo(t, n, true), subscribeTo(t, n, false)

	fail()
	start := time.Now()
	var changes sync.WaitGroup
	defer changes.Wait()
	finished := make(chan string, 4)
	for what, change := range map[string]func() error{
		"declare":              func() error { return declare(declarer, "new-"+name) },
		"bind":                 func() error { return binder.QueueBind(existing, name, "amq.direct", false, nil) },
		"clean subscribe":      func() error { return subscribe(clean) },
		"persistent subscribe": func() error { return subscribe(persistent) },
	} {
		changes.Go(func() {
			err := change()
			// A clean subscription is not in the catalog, so it does not wait for a node that is known to have crashed.
			waitsForLease := name != "killed" || what != "clean subscribe"
			if waitsForLease {
				finished <- what
			}
			if took := time.Since(start); err != nil || took >= 2*lease {
				t.Errorf("node %s: %s took %v and returned %v, want about %v and no error", name, what, took, err, lease)
			}
		})
	}

	wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), "the new queue is committed", func() error {
		_, _, err := channel().Get("new-"+name, true) // a passive declare would wait for the failed node
		return err
	})

	harness.Must(t, redeclare(redeclarer))
	replies, err := requester.Consume(directReplyTo, "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, requester.Publish("", existing, false, false, amqp.Publishing{ReplyTo: directReplyTo}))
	harness.Must(t, responder.Publish("", harness.Receive(t, requests).ReplyTo, false, false, amqp.Publishing{}))
	harness.Receive(t, replies)

	if len(finished) > 0 {
		t.Errorf("node %s: a redeclaration and a direct reply finished after %s, want them first", name, <-finished)
	}

	harness.Must(t, responder.Cancel("responder", false))
	return []*topicSubscriber{clean, persistent}
}

func subscribeError(token mqtt311.Token, filter string) error {
	if code := token.(*mqtt311.SubscribeToken).Result()[filter]; code != 1 {
		return errors.New("SUBACK " + strconv.Itoa(int(code)))
	}
	return nil
}

// Direct replies from AMQP and MQTT clients reach another node once and in order, also while that
// node is paused. Their address is known to other nodes until its consumer is cancelled.
func TestDirectRepliesAcrossNodes(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	_, requester := c.Nodes[2].DialAMQP(t)
	_, responder := c.Nodes[0].DialAMQP(t)
	harness.Declare(t, responder, "requests")
	requests, err := responder.Consume("requests", "", true, false, false, false, nil)
	harness.Must(t, err)
	replies, err := requester.Consume(directReplyTo, "replies", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, requester.Publish("", "requests", false, false, amqp.Publishing{ReplyTo: directReplyTo}))
	address := harness.Receive(t, requests).ReplyTo
	expect := func(want string) {
		t.Helper()
		if got := harness.Receive(t, replies); string(got.Body) != want || got.RoutingKey != address {
			t.Fatalf("got the reply %q to %s, want %q to %s", got.Body, got.RoutingKey, want, address)
		}
	}

	clustertest.Done(t, subscribeTo(t, c.Nodes[1], true).Publish("$reply-to/"+address, 1, false, "mqtt"))
	expect("mqtt")

	harness.Must(t, responder.Confirm(false))
	returned := responder.NotifyReturn(make(chan amqp.Return, 2))
	mandatory := func() (wasReturned bool) {
		confirm, err := responder.PublishWithDeferredConfirm("", address, true, false, amqp.Publishing{Body: []byte("mandatory")})
		harness.Must(t, err)
		confirm.Wait()
		return len(returned) > 0
	}

	if mandatory() {
		t.Error("a reply to a live address was returned, want it delivered")
	}
	expect("mandatory")

	const count = 100
	harness.Must(t, c.Nodes[2].Pause())
	for i := range count {
		harness.PublishConfirmed(t, responder, "", address, amqp.Publishing{Body: []byte(strconv.Itoa(i))})
	}
	harness.Must(t, c.Nodes[2].Continue())
	for i := range count {
		expect(strconv.Itoa(i))
	}

	harness.Must(t, requester.Cancel("replies", false))
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "a reply to the cancelled consumer is returned", mandatory)
	_, err = responder.QueueDeclarePassive(address, false, false, false, false, nil)
	if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Code != amqp.NotFound {
		t.Errorf("passive declare of a cancelled address = %v, want 404", err)
	}
}
