package amqp

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// amqpClient publishes with confirms and consumes a shared and an exclusive queue. It
// never reconnects.
type amqpClient struct {
	t      *testing.T
	node   *harness.Node
	conn   *amqp.Connection
	closed chan *amqp.Error
	doomed atomic.Bool // its node is killed

	pub       *amqp.Channel
	confirmed sync.Map // bodies
	nacked    atomic.Int64
	count     atomic.Int64 // confirmed
	seen      *sync.Map    // bodies consumed by all clients
	first     atomic.Int64 // bodies that this client added to seen
	events    chan string
	own       string
}

func newAMQPClient(t *testing.T, n *harness.Node, seen *sync.Map) *amqpClient {
	t.Helper()
	c, err := clustertest.DialAMQP(n)
	harness.Must(t, err)

	k := &amqpClient{t: t, node: n, conn: c.Conn, seen: seen, events: make(chan string, 100)}
	t.Cleanup(func() { _ = k.conn.Close() })
	k.closed = k.conn.NotifyClose(make(chan *amqp.Error, 1))
	k.pub, err = k.conn.Channel()
	harness.Must(t, err)
	harness.Must(t, k.pub.Confirm(false))
	_, err = k.pub.QueueDeclare("work", true, false, false, false, nil)
	harness.Must(t, err)
	k.consume()
	k.listen()
	return k
}

// consume takes from the queue that all share, ten at a time.
func (k *amqpClient) consume() {
	ch, err := k.conn.Channel()
	harness.Must(k.t, err)
	harness.Must(k.t, ch.Qos(10, 0, false))
	work, err := ch.Consume("work", "", false, false, false, false, nil)
	harness.Must(k.t, err)
	go func() {
		for d := range work {
			if _, again := k.seen.Swap(string(d.Body), true); !again {
				k.first.Add(1)
			}
			if d.Ack(false) != nil {
				return
			}
		}
	}()
}

// listen makes a queue with a name of the server's making, which gets all events.
func (k *amqpClient) listen() {
	ch, err := k.conn.Channel()
	harness.Must(k.t, err)
	q, err := ch.QueueDeclare("", false, false, true, false, nil)
	harness.Must(k.t, err)
	k.own = q.Name
	harness.Must(k.t, ch.QueueBind(q.Name, "", "amq.fanout", false, nil))
	events, err := ch.Consume(q.Name, "", true, true, false, false, nil)
	harness.Must(k.t, err)
	go func() {
		for d := range events {
			k.events <- string(d.Body)
		}
	}()
}

// publish publishes until ctx ends, with a hundred messages in flight, and waits for
// their outcomes.
func (k *amqpClient) publish(ctx context.Context) {
	var waiting sync.WaitGroup
	window := make(chan struct{}, 100)
	for i := 0; ctx.Err() == nil; i++ {
		window <- struct{}{}
		body := fmt.Sprintf("%d-%d", k.node.ID, i)
		confirm, err := k.pub.PublishWithDeferredConfirm("", "work", true, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent,
			Body:         []byte(body),
		})

		if err != nil {
			if !k.doomed.Load() {
				k.t.Errorf("node %d: publish: %v", k.node.ID, err)
			}
			break
		}

		waiting.Go(func() {
			defer func() { <-window }()
			within, cancel := context.WithTimeout(context.Background(), clustertest.RecoveryTimeout)
			defer cancel()
			switch ok, err := confirm.WaitContext(within); {
			case err == nil && ok:
				k.confirmed.Store(body, true)
				k.count.Add(1)
			case err == nil:
				k.nacked.Add(1)
			case !k.doomed.Load():
				k.t.Errorf("node %d: no outcome of %s: %v", k.node.ID, body, err)
			}
		})
	}
	waiting.Wait()
}

// WaitProgress waits until more is confirmed.
func (k *amqpClient) waitProgress() {
	k.t.Helper()
	until := time.Now().Add(clustertest.RecoveryTimeout)
	for n := k.count.Load() + 50; k.count.Load() < n; wakeup.Sleep(context.Background(), 10*time.Millisecond) {
		select {
		case reason := <-k.closed:
			k.t.Fatalf("node %d: the connection has ended: %v", k.node.ID, reason)
		default:
		}
		if time.Now().After(until) {
			k.t.Fatalf("node %d: nothing is confirmed any more", k.node.ID)
		}
	}
}

// hears waits for an event.
func (k *amqpClient) hears(event string) {
	k.t.Helper()
	for timeout := time.After(clustertest.RecoveryTimeout); ; {
		select {
		case got := <-k.events:
			if got == event {
				return
			}
		case <-timeout:
			k.t.Fatalf("node %d: %s has not reached %s", k.node.ID, event, k.own)
		}
	}
}

// AMQP connections, consumers and exclusive queues survive a leader drain without nacks.
// Those on followers also survive a leader crash.
func TestAMQPSurvivesFailover(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var seen sync.Map
	var publishing sync.WaitGroup
	var clients []*amqpClient
	for _, n := range c.Nodes {
		k := newAMQPClient(t, n, &seen)
		clients = append(clients, k)
		publishing.Go(func() { k.publish(ctx) })
	}

	all := func(round int, clients []*amqpClient) {
		t.Helper()
		for _, k := range clients {
			k.waitProgress()
		}
		for _, from := range clients {
			event := strconv.Itoa(round) + " by " + strconv.Itoa(from.node.ID)
			ch, err := from.conn.Channel()
			harness.Must(t, err)
			harness.Must(t, ch.Publish("amq.fanout", "", false, false, amqp.Publishing{Body: []byte(event)}))
			for _, k := range clients {
				k.hears(event)
			}
			harness.Must(t, ch.Close())
		}
	}

	all(0, clients)
	group, err := c.Nodes[0].QueueGroup("work")
	harness.Must(t, err)
	for round := 1; round <= 3; round++ {
		leader, err := c.GroupLeader(group, clustertest.RecoveryTimeout)
		harness.Must(t, err)
		harness.Must(t, leader.Drain())
		_, err = c.NextGroupLeader(group, leader, clustertest.RecoveryTimeout)
		harness.Must(t, err)
		all(round, clients)
		harness.Must(t, leader.Undrain())
	}

	for _, k := range clients {
		if n := k.nacked.Load(); n > 0 {
			t.Errorf("node %d: %d publishes were refused by drains", k.node.ID, n)
		}
	}

	leader, err := c.GroupLeader(group, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	var left []*amqpClient
	for _, k := range clients {
		if k.node == leader {
			k.doomed.Store(true)
		} else {
			left = append(left, k)
		}
	}

	leader.Kill()
	all(4, left)
	stop()
	publishing.Wait()
	unknown := int64(0)
	for _, k := range left {
		unknown += k.nacked.Load()
	}
	t.Logf("%d publishes had an unknown outcome when the leader was killed", unknown)
	consumed(t, clients, &seen)
}

// consumed waits until every confirmed message has been consumed. The consumers are slower than
// the publishers, so it fails only when they have stopped receiving new messages.
func consumed(t *testing.T, clients []*amqpClient, seen *sync.Map) {
	t.Helper()
	distinct, until := int64(0), time.Now().Add(clustertest.RecoveryTimeout)
	progresses := func() bool {
		n := int64(0)
		for _, k := range clients {
			n += k.first.Load()
		}
		if n > distinct {
			distinct, until = n, time.Now().Add(clustertest.RecoveryTimeout)
		}
		return time.Now().Before(until)
	}

	for _, k := range clients {
		total := 0
		k.confirmed.Range(func(body, _ any) bool {
			total++
			for {
				if _, ok := seen.Load(body); ok {
					return true
				}
				if !progresses() {
					t.Errorf("%s was confirmed, and is lost: no new message arrived for %v after %d",
						body, clustertest.RecoveryTimeout, distinct)
					return false
				}
				wakeup.Sleep(context.Background(), 10*time.Millisecond)
			}
		})
		t.Logf("node %d: %d confirmed", k.node.ID, total)
	}
}

// Without a quorum, AMQP connections are blocked rather than closed, and resume without
// loss.
func TestNoMajorityBlocks(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	var seen sync.Map
	last := c.Nodes[0]
	k := newAMQPClient(t, last, &seen)
	blocked := k.conn.NotifyBlocked(make(chan amqp.Blocking, 100))
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var publishing sync.WaitGroup
	publishing.Go(func() { k.publish(ctx) })
	k.waitProgress()
	for _, n := range c.Nodes[1:] {
		n.Kill()
	}
	for timeout := time.After(clustertest.RecoveryTimeout); ; {
		select {
		case b := <-blocked:
			if !b.Active {
				continue
			}
		case reason := <-k.closed:
			t.Fatalf("the connection has ended: %v", reason)
		case <-timeout:
			t.Fatal("no connection.blocked received")
		}
		break
	}

	harness.Must(t, c.Nodes[1].Run())
	k.waitProgress()
	harness.Must(t, c.Nodes[2].Run())
	k.waitProgress()
	stop()
	publishing.Wait()
	consumed(t, []*amqpClient{k}, &seen)
}

// A node without a quorum stops promptly, even with a request pending.
func TestStopWithoutMajority(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	last := c.Nodes[0]
	conn, err := clustertest.DialAMQP(last)
	harness.Must(t, err)
	defer conn.Close()
	blocked := conn.Conn.NotifyBlocked(make(chan amqp.Blocking, 100))
	_, err = conn.Channel.QueueDeclare("work", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, conn.Channel.Publish("", "work", false, false, amqp.Publishing{}))
	for _, n := range c.Nodes[1:] {
		n.Kill()
	}
	for timeout := time.After(clustertest.RecoveryTimeout); ; {
		select {
		case b := <-blocked:
			if !b.Active {
				continue
			}
		case <-timeout:
			t.Fatal("no connection.blocked received")
		}
		break
	}

	asked := make(chan error, 1)
	go func() {
		_, err := conn.Channel.QueueDeclarePassive("work", true, false, false, false, nil)
		asked <- err
	}()

	begin := time.Now()
	if code, err := last.Stop(); code != 0 || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}
	if took := time.Since(begin); took > 10*time.Second {
		t.Errorf("shutdown took %v, want at most 10s", took)
	}
	if err := <-asked; err == nil {
		t.Error("declare succeeded without a quorum")
	}
}

// An exclusive queue keeps its ready and unacked messages when its own node and the others hand
// over their leaderships, and when another node is killed.
func TestExclusiveQueueKeepsItsMessages(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	owner, publisher := clustertest.OpenAMQP(t, c.Nodes[0], false), clustertest.OpenAMQP(t, c.Nodes[1], true)
	q, err := owner.Channel.QueueDeclare("", false, false, true, false, nil)
	harness.Must(t, err)
	sent := 0
	publish := func() {
		t.Helper()
		harness.PublishConfirmed(t, publisher.Channel, "", q.Name, amqp.Publishing{Body: []byte(strconv.Itoa(sent))})
		sent++
	}

	publish()
	harness.Must(t, owner.Channel.Qos(1, 0, false))
	deliveries, err := owner.Channel.Consume(q.Name, "", false, true, false, false, nil)
	harness.Must(t, err)
	d := harness.Receive(t, deliveries)

	for _, n := range c.Nodes {
		harness.Must(t, n.Lead())
		publish()
	}
	c.Nodes[2].Kill() // it leads
	_, err = c.NextLeader(c.Nodes[2], clustertest.RecoveryTimeout)
	harness.Must(t, err)
	publish()

	for i := range sent {
		if i > 0 {
			d = harness.Receive(t, deliveries)
		}
		if string(d.Body) != strconv.Itoa(i) || d.Redelivered {
			t.Fatalf("delivery %d = %q, redelivered = %v; want the first delivery of that message", i, d.Body, d.Redelivered)
		}
		harness.Must(t, d.Ack(false))
	}
}
