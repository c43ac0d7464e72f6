package mixed

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

const (
	churnMessages = 100_000
	churnBatch    = 250 // messages per confirmed publish
	deadQueue     = "dead"
)

// Bits of a message's history.
const (
	wasAccepted = 1 << iota
	wasRejected
	wasDeadLettered
)

// churn runs clients that fail at random against a cluster.
type churn struct {
	ctx     context.Context
	cluster *harness.Cluster
	history [churnMessages]atomic.Uint32 // by message number
	done    atomic.Int64                 // messages accepted or dead-lettered
	batches atomic.Int64                 // batches taken by publishers

	// By protocol.
	accepted, rejected, lives [3]atomic.Int64
	afterKill                 [3]atomic.Int64 // accepted under the second leader
	killed                    atomic.Bool
}

// Indexes of churn's counters.
const (
	viaAMQP = iota
	viaMQTT
	viaKafka
)

// Messages from three protocols go to one queue whose AMQP, MQTT and Kafka consumers
// join, die, release and reject at random, while the leader is killed. Each message must
// end up accepted or dead-lettered.
func TestShareGroupChurnAcrossLeaderKill(t *testing.T) {
	slow.Skip(t)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	leader, err := cluster.Leader(harness.Timeout)
	harness.Must(t, err)
	_, ch := leader.DialAMQP(t)
	harness.Declare(t, ch, deadQueue)
	_, err = ch.QueueDeclare(queue, true, false, false, false, amqp.Table{
		"x-queue-type":              "quorum",
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": deadQueue,
	})
	harness.Must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	c := &churn{ctx: ctx, cluster: cluster}
	var clients, publishers sync.WaitGroup
	defer func() {
		cancel()
		publishers.Wait()
		clients.Wait()
	}()

	for _, life := range []func(harness.Addresses){c.consumeAMQP, c.consumeMQTT, c.consumeKafka} {
		for range 2 {
			clients.Go(func() { c.repeat(func(at harness.Addresses) bool { life(at); return false }) })
		}
	}

	clients.Go(func() { c.repeat(c.readDeadLetters) })
	killed := make(chan struct{})
	for _, publish := range []func(harness.Addresses, [][]byte) error{c.publishAMQP, c.publishMQTT, c.publishKafka} {
		publishers.Go(func() { c.publishBatches(publish, killed) })
	}

	wait.Above(wait.Within(t, 6*harness.Timeout), "a third of the messages is done", churnMessages/3, func() int64 {
		return c.done.Load()
	})

	leader.Kill()
	c.killed.Store(true)
	close(killed)
	leader, err = cluster.NextLeader(leader, harness.Timeout)
	harness.Must(t, err)
	wait.Equal(wait.Within(t, 6*harness.Timeout), "every message is accepted or dead-lettered", churnMessages, func() int64 {
		return c.done.Load()
	})
	wait.For(t, "the queue is empty", func() bool {
		q := struct{ Messages int }{-1}
		return leader.Get("/api/queues/%2F/"+queue, &q) == nil && q.Messages == 0
	})

	for via, name := range []string{"AMQP", "MQTT", "Kafka"} {
		t.Logf("%s: %d consumers accepted %d messages (%d after the kill) and rejected %d",
			name, c.lives[via].Load(), c.accepted[via].Load(), c.afterKill[via].Load(), c.rejected[via].Load())
		if c.afterKill[via].Load() == 0 || c.rejected[via].Load() == 0 {
			t.Errorf("%s consumers did not take part", name)
		}
	}

	for n := range c.history {
		if h := c.history[n].Load(); h == wasDeadLettered {
			t.Errorf("message %d was dead-lettered although no consumer rejected it", n)
		}
	}
}

// repeat calls fn with random nodes until it returns true or the test ends.
func (c *churn) repeat(fn func(harness.Addresses) bool) {
	for c.ctx.Err() == nil && !fn(c.cluster.Nodes[rand.N(len(c.cluster.Nodes))].Addresses) {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-c.ctx.Done():
		}
	}
}

func (c *churn) record(body []byte, event uint32) {
	const final = wasAccepted | wasDeadLettered
	n, _ := strconv.Atoi(string(body))
	if before := c.history[n].Or(event); before&final == 0 && event&final != 0 {
		c.done.Add(1)
	}
}

// decide chooses and records the outcome of a delivery.
func (c *churn) decide(via int, body []byte) kgo.AckStatus {
	switch n := rand.N(100); {
	case n == 0:
		c.rejected[via].Add(1)
		c.record(body, wasRejected)
		return kgo.AckReject
	case n == 1 && via != viaMQTT: // MQTT cannot release a message
		return kgo.AckRelease
	}

	c.accepted[via].Add(1)
	if c.killed.Load() {
		c.afterKill[via].Add(1)
	}
	c.record(body, wasAccepted)
	return kgo.AckAccept
}

// lifetime returns how many deliveries a consumer handles before it dies.
func (c *churn) lifetime(via int) int {
	c.lives[via].Add(1)
	return 1 + rand.N(4000)
}

func (c *churn) consumeAMQP(at harness.Addresses) {
	_, ch, socket, err := at.OpenAMQP()
	if err != nil {
		return
	}
	defer socket.Close()
	defer context.AfterFunc(c.ctx, func() { _ = socket.Close() })()
	_ = ch.Qos(100, 0, false) // Consume reports a failed channel
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return
	}
	left := c.lifetime(viaAMQP)
	for d := range deliveries {
		if outcome := c.decide(viaAMQP, d.Body); outcome == kgo.AckAccept {
			err = d.Ack(false)
		} else {
			err = d.Reject(outcome == kgo.AckRelease)
		}
		left--
		if left == 0 || err != nil {
			return
		}
	}
}

// consumeMQTT speaks MQTT 5 directly, because client libraries cannot reject a message.
func (c *churn) consumeMQTT(at harness.Addresses) {
	socket, err := net.Dial("tcp", at.MQTT)
	if err != nil {
		return
	}
	defer socket.Close()
	defer context.AfterFunc(c.ctx, func() { _ = socket.Close() })()
	out := (&wiretest.ConnectRequest{Version: wire.V5, Clean: true, ReceiveMaximum: 100}).Append(nil)
	out = (&wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "$queue/" + queue, QoS: 1}}}).Append(out, wire.V5)
	in := wire.NewReader(socket, 1<<20)
	for left := c.lifetime(viaMQTT); left > 0; {
		first, body, ok, err := in.Take()
		var m wire.Message
		switch {
		case err != nil:
		case !ok:
			if _, err = socket.Write(out); err == nil {
				_, err = in.Fill()
			}
			out = out[:0]
		case first>>4 == wire.Suback && body[len(body)-1] != 1:
			return
		case first>>4 == wire.Publish:
			if err = m.Parse(wire.V5, first, body); err != nil {
				return
			}
			code := wire.Success
			if c.decide(viaMQTT, m.Payload) == kgo.AckReject {
				code = wire.UnspecifiedError
			}
			out = wire.AppendAck(out, wire.Puback, wire.V5, m.ID, code)
			left--
		}

		if err != nil {
			return
		}
	}
}

// seeds makes a Kafka client bootstrap from any node.
func (c *churn) seeds() kgo.Opt {
	var list []string
	for _, n := range c.cluster.Nodes {
		list = append(list, n.Kafka)
	}
	return kgo.SeedBrokers(list...)
}

// consumeKafka either leaves gracefully or drops its connections.
func (c *churn) consumeKafka(at harness.Addresses) {
	alive, die := context.WithCancel(c.ctx)
	defer die()
	cl, err := at.OpenKafka(c.seeds(), kgo.WithContext(alive),
		kgo.ShareGroup(queue), kgo.ConsumeTopics(queue), kgo.ShareMaxRecords(100),
		kgo.Dialer(func(_ context.Context, network, addr string) (net.Conn, error) {
			socket, err := new(net.Dialer).DialContext(alive, network, addr)
			if err == nil {
				context.AfterFunc(alive, func() { _ = socket.Close() })
			}
			return socket, err
		}))

	if err != nil {
		return
	}
	defer cl.Close()
	for left := c.lifetime(viaKafka); left > 0 && alive.Err() == nil; {
		cl.PollFetches(alive).EachRecord(func(r *kgo.Record) {
			r.Ack(c.decide(viaKafka, r.Value))
			left--
		})
	}

	if rand.N(2) == 0 {
		die()
	}
}

func (c *churn) readDeadLetters(at harness.Addresses) bool {
	_, ch, socket, err := at.OpenAMQP()
	if err != nil {
		return false
	}
	defer socket.Close()
	defer context.AfterFunc(c.ctx, func() { _ = socket.Close() })()
	deliveries, err := ch.Consume(deadQueue, "", false, false, false, false, nil)
	if err != nil {
		return false
	}
	for d := range deliveries {
		c.record(d.Body, wasDeadLettered)
		_ = d.Ack(false) // after a failure the channel closes
	}
	return false
}

// publishBatches publishes batches until none are left, repeating each until it is
// confirmed. The last third waits for the kill.
func (c *churn) publishBatches(publish func(harness.Addresses, [][]byte) error, killed <-chan struct{}) {
	for c.ctx.Err() == nil {
		first := int(c.batches.Add(1)-1) * churnBatch
		if first >= churnMessages {
			return
		}
		if first > churnMessages*2/3 {
			select {
			case <-killed:
			case <-c.ctx.Done():
			}
		}

		bodies := make([][]byte, churnBatch)
		for i := range bodies {
			bodies[i] = []byte(strconv.Itoa(first + i))
		}
		c.repeat(func(at harness.Addresses) bool { return publish(at, bodies) == nil })
	}
}

var errNotConfirmed = errors.New("not confirmed")

func (c *churn) publishAMQP(at harness.Addresses, bodies [][]byte) error {
	_, ch, socket, err := at.OpenAMQP()
	if err != nil {
		return err
	}
	defer socket.Close()
	defer context.AfterFunc(c.ctx, func() { _ = socket.Close() })()
	confirms := ch.NotifyPublish(make(chan amqp.Confirmation, len(bodies)))
	err = ch.Confirm(false)
	for i := 0; err == nil && i < len(bodies); i++ {
		err = ch.Publish("", queue, false, false, amqp.Publishing{Body: bodies[i]})
	}
	for i := 0; err == nil && i < len(bodies); i++ {
		if !(<-confirms).Ack {
			err = errNotConfirmed
		}
	}
	return err
}

func (c *churn) publishMQTT(at harness.Addresses, bodies [][]byte) error {
	client, _, err := at.OpenMQTT(harness.Name("publisher"))
	if err != nil {
		return err
	}
	defer client.Disconnect(0)
	tokens := make([]mqtt.Token, len(bodies))
	for i, body := range bodies {
		tokens[i] = client.Publish(queue, 1, false, body)
	}
	for _, token := range tokens {
		if !token.WaitTimeout(harness.Timeout) || token.Error() != nil {
			return errNotConfirmed
		}
	}
	return nil
}

func (c *churn) publishKafka(at harness.Addresses, bodies [][]byte) error {
	cl, err := at.OpenKafka(c.seeds(), kgo.WithContext(c.ctx))
	if err != nil {
		return err
	}
	defer cl.Close()
	records := make([]*kgo.Record, len(bodies))
	for i, body := range bodies {
		records[i] = &kgo.Record{Topic: queue, Value: body}
	}
	return cl.ProduceSync(c.ctx, records...).FirstErr()
}
