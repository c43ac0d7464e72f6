package operations

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// splitState is one kind of state that must survive a split.
type splitState struct {
	// name is that of the queue or topic that leaves. The queue name+".stays" does not.
	name string
	// prepare creates the state with clients of the first two nodes, and returns its check.
	prepare func(s *splitClients, name string) (check func())
	// stored is set if the check needs no connection of prepare.
	stored bool
}

var splitStates = []splitState{
	{name: "held-deliveries", prepare: (*splitClients).heldDeliveries},
	{name: "pipelined-publishes", prepare: (*splitClients).pipelinedPublishes},
	{name: "new-sessions", prepare: (*splitClients).newSessions},
	{name: "amqp-transaction", prepare: (*splitClients).amqpTransaction},
	{name: "stream-consumer", prepare: (*splitClients).streamConsumer},
	{name: "kafka-transactions", prepare: (*splitClients).kafkaTransactions},
	{name: "active-consumer", prepare: (*splitClients).activeConsumer},
	{name: "shovel", prepare: (*splitClients).shovel, stored: true},
	{name: "delayed-retry", prepare: (*splitClients).delayedRetry, stored: true},
	{name: "failure-counts", prepare: (*splitClients).failureCounts, stored: true},
	{name: "deduplication", prepare: (*splitClients).deduplication, stored: true},
	{name: "producer-state", prepare: (*splitClients).producerState, stored: true},
	{name: "qos2-publish", prepare: (*splitClients).qos2Publish, stored: true},
	{name: "qos2-delivery", prepare: (*splitClients).qos2Delivery, stored: true},
}

// splitClients makes the clients of the splitStates.
type splitClients struct {
	*clustertest.KafkaNodes
	near, far *harness.Node
}

// channel returns a channel whose connection stays open during a stall of the test.
func (s *splitClients) channel(n *harness.Node) *amqp.Channel {
	conn, err := amqp.DialConfig("amqp://"+harness.ClusterUser+":"+harness.ClusterPassword+"@"+n.AMQP+"/",
		amqp.Config{Heartbeat: time.Minute})
	harness.Must(s.T, err)
	s.T.Cleanup(func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) })
	ch, err := conn.Channel()
	harness.Must(s.T, err)
	return ch
}

// declarePair declares the queues name and name+".stays", which both get the messages for the MQTT topic name.
func (s *splitClients) declarePair(name string, args amqp.Table) {
	ch := s.channel(s.near)
	for queue, args := range map[string]amqp.Table{name: args, name + ".stays": nil} {
		_, err := ch.QueueDeclare(queue, true, false, false, false, args)
		harness.Must(s.T, err)
		harness.Must(s.T, ch.QueueBind(queue, "to."+name, "amq.topic", false, nil))
	}
}

// publish sends messages to both queues of a pair. Each has its body as its deduplication ID.
func (s *splitClients) publish(name string, bodies ...string) {
	ch := s.channel(s.near)
	harness.Must(s.T, ch.Confirm(false))
	for _, body := range bodies {
		harness.PublishConfirmed(s.T, ch, "amq.topic", "to."+name, amqp.Publishing{
			Body:    []byte(body),
			Headers: amqp.Table{clustertest.DedupID: body},
		})
	}
}

// wantQueue empties a queue and checks its messages.
func (s *splitClients) wantQueue(queue string, want ...string) {
	s.T.Helper()
	ch := s.channel(s.far)
	var got []string
	for {
		d, ok, err := ch.Get(queue, true)
		harness.Must(s.T, err)
		if !ok {
			break
		}
		got = append(got, string(d.Body))
	}

	if !slices.Equal(got, want) {
		s.T.Errorf("messages in %s: got %q, want %q", queue, got, want)
	}
}

func (s *splitClients) wantPair(name string, want ...string) {
	s.T.Helper()
	s.wantQueue(name, want...)
	s.wantQueue(name+".stays", want...)
}

func (s *splitClients) consume(ch *amqp.Channel, queue string, prefetch int, args amqp.Table) <-chan amqp.Delivery {
	harness.Must(s.T, ch.Qos(prefetch, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, args)
	harness.Must(s.T, err)
	return deliveries
}

// next checks and returns the next delivery.
func (s *splitClients) next(deliveries <-chan amqp.Delivery, want string) amqp.Delivery {
	s.T.Helper()
	d := harness.Receive(s.T, deliveries)
	if string(d.Body) != want {
		s.T.Fatalf("next delivery: got %q with key %q, want %q", d.Body, d.RoutingKey, want)
	}
	return d
}

// A consumer on each of two nodes holds messages. Neither gets the other's, and the acks work.
func (s *splitClients) heldDeliveries(name string) func() {
	s.declarePair(name, nil)
	s.publish(name, "a", "b", "c", "d", "e")
	first, second := s.channel(s.near), s.channel(s.far)
	one := s.consume(first, name, 2, nil)
	a, b := s.next(one, "a"), s.next(one, "b")
	c := s.next(s.consume(second, name, 1, nil), "c")
	return func() {
		harness.Must(s.T, a.Ack(false))
		harness.Must(s.T, s.next(one, "d").Ack(false))
		harness.Must(s.T, s.next(one, "e").Ack(false))
		harness.Must(s.T, b.Ack(false))
		harness.Must(s.T, first.Close())
		harness.Must(s.T, c.Nack(false, true))
		harness.Must(s.T, second.Close())
		s.waitDepth(name, 1)
		s.wantQueue(name, "c")
	}
}

// Publishers on two nodes keep appends for both halves in flight. Each half gets each once and in order.
func (s *splitClients) pipelinedPublishes(name string) func() {
	const window = 20
	s.declarePair(name, nil)
	ctx, stop := context.WithCancel(s.T.Context())
	var publishers sync.WaitGroup
	s.T.Cleanup(publishers.Wait)
	var sent [2]int
	for i, n := range []*harness.Node{s.near, s.far} {
		ch := s.channel(n)
		harness.Must(s.T, ch.Confirm(false))
		publishers.Go(func() {
			var confirms []*amqp.DeferredConfirmation
			for ; ctx.Err() == nil; wakeup.Sleep(ctx, 2*time.Millisecond) {
				confirm, err := ch.PublishWithDeferredConfirm("amq.topic", "to."+name, false, false,
					amqp.Publishing{Body: fmt.Append(nil, i, sent[i])})
				confirms = append(confirms, confirm)
				if err != nil || len(confirms) > window && !confirms[len(confirms)-1-window].Wait() {
					s.T.Errorf("publisher %d near message %d: got a nack or error %v, want a confirm", i, sent[i], err)
					return
				}
				sent[i]++
			}
			if slices.ContainsFunc(confirms, func(c *amqp.DeferredConfirmation) bool { return !c.Wait() }) {
				s.T.Errorf("publisher %d: got a nack, want confirms", i)
			}
		})
	}
	return func() {
		stop()
		publishers.Wait()
		s.publish(name, "end")
		for _, queue := range []string{name, name + ".stays"} {
			deliveries := s.consume(s.channel(s.far), queue, 0, nil)
			var got [2]int
			for d := harness.Receive(s.T, deliveries); string(d.Body) != "end"; d = harness.Receive(s.T, deliveries) {
				var i, number int
				if _, err := fmt.Sscan(string(d.Body), &i, &number); err != nil || number != got[i] {
					s.T.Fatalf("%s: got message %q, want number %d of that publisher", queue, d.Body, got[i])
				}
				got[i]++
			}

			if got != sent {
				s.T.Errorf("messages in %s by publisher: got %v, want %v", queue, got, sent)
			}
		}
	}
}

func (s *splitClients) amqpTransaction(name string) func() {
	s.declarePair(name, nil)
	s.publish(name, "acked")
	ch := s.channel(s.far)
	harness.Must(s.T, ch.Tx())
	d, _, err := ch.Get(name, false)
	harness.Must(s.T, err)
	harness.Must(s.T, d.Ack(false))
	harness.Must(s.T, ch.Publish("amq.topic", "to."+name, false, false, amqp.Publishing{Body: []byte("committed")}))
	return func() {
		harness.Must(s.T, ch.TxCommit())
		harness.Must(s.T, ch.Close())
		s.wantQueue(name, "committed")
		s.wantQueue(name+".stays", "acked", "committed")
	}
}

func (s *splitClients) streamConsumer(name string) func() {
	s.declarePair(name, amqp.Table{"x-queue-type": "stream"})
	s.publish(name, "a", "b")
	deliveries := s.consume(s.channel(s.far), name, 1, amqp.Table{"x-stream-offset": "first"})
	held := s.next(deliveries, "a")
	return func() {
		s.publish(name, "c")
		for i, body := range []string{"b", "c"} {
			harness.Must(s.T, held.Ack(false))
			held = s.next(deliveries, body)
			if got := held.Headers["x-stream-offset"]; got != int64(i+1) {
				s.T.Errorf("offset of %q: got %v, want %d", body, got, i+1)
			}
		}
	}
}

// The single active consumer keeps its role, and its auto-delete queue stays until the last consumer leaves.
func (s *splitClients) activeConsumer(name string) func() {
	first, second := s.channel(s.far), s.channel(s.near)
	_, err := first.QueueDeclare(name, true, true, false, false, amqp.Table{"x-single-active-consumer": true})
	harness.Must(s.T, err)
	harness.Must(s.T, first.QueueBind(name, "to."+name, "amq.topic", false, nil))
	active := s.consume(first, name, 0, nil)
	waiting := s.consume(second, name, 0, nil)
	return func() {
		s.publish(name, "a")
		s.next(active, "a")
		harness.Must(s.T, first.Close())
		s.next(waiting, "a")
		harness.Must(s.T, second.Close())
		wait.Equal(wait.Within(s.T, clustertest.RecoveryTimeout), "the queue is deleted", 404, func() int {
			return s.near.API().Status(s.T, "GET", "/api/queues/%2F/"+name)
		})
	}
}

// A shovel continues at the new leader of its source.
func (s *splitClients) shovel(name string) func() {
	s.declarePair(name, nil)
	harness.Must(s.T, s.channel(s.near).QueueUnbind(name+".stays", "to."+name, "amq.topic", nil))
	s.near.API().Must(s.T, "PUT", "/api/parameters/shovel/%2F/"+name,
		map[string]any{"value": map[string]string{"src-queue": name, "dest-queue": name + ".stays"}})
	s.publish(name, "a")
	s.waitDepth(name+".stays", 1)
	return func() {
		s.publish(name, "b")
		s.waitDepth(name+".stays", 2)
		s.wantQueue(name+".stays", "a", "b")
	}
}

// waitDepth waits until a queue has a number of ready messages.
func (s *splitClients) waitDepth(queue string, want int) {
	s.T.Helper()
	ch := s.channel(s.near)
	wait.Equal(wait.Within(s.T, clustertest.RecoveryTimeout), fmt.Sprintf("%s has %d ready messages", queue, want), want, func() int {
		q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		harness.Must(s.T, err)
		return q.Messages
	})
}

// A message that waits for its retry goes on waiting, and later ones pass it.
func (s *splitClients) delayedRetry(name string) func() {
	s.declarePair(name, amqp.Table{"x-delayed-retry-type": "all", "x-delayed-retry-min": time.Hour.Milliseconds()})
	s.publish(name, "waits", "a")
	ch := s.channel(s.far)
	harness.Must(s.T, ch.Tx())
	d, _, err := ch.Get(name, false)
	harness.Must(s.T, err)
	harness.Must(s.T, d.Reject(true))
	harness.Must(s.T, ch.TxCommit())
	return func() {
		s.wantQueue(name, "a")
		wait.Equal(wait.Within(s.T, clustertest.RecoveryTimeout), "one message waits for its retry", 1, func() int {
			return clustertest.Listed[struct {
				Delayed int `json:"messages_delayed"`
			}](s.T, s.near, "/api/queues/%2F/"+name).Delayed
		})
	}
}

// Two transactions are open in both halves. One is aborted and the other committed.
func (s *splitClients) kafkaTransactions(name string) func() {
	topics := []string{name, name + ".stays"}
	nodes := []*harness.Node{s.near, s.far}
	produce := func(c *kgo.Client, value string) {
		for _, topic := range topics {
			harness.Must(s.T, c.ProduceSync(s.Context, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
		}
	}

	begin := func(id string) *kgo.Client {
		c := s.Client(nodes, kgo.TransactionalID(id), kgo.TransactionTimeout(5*time.Minute))
		harness.Must(s.T, c.BeginTransaction())
		produce(c, id)
		return c
	}

	for _, topic := range topics {
		s.Topic(s.near, topic, 1)
	}
	aborted, committed := begin("aborted"), begin("before")
	return func() {
		produce(committed, "after")
		harness.Must(s.T, aborted.EndTransaction(s.Context, kgo.TryAbort))
		harness.Must(s.T, committed.EndTransaction(s.Context, kgo.TryCommit))
		for _, topic := range topics {
			records, err := harness.Records(s.Context,
				s.Client(nodes, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())), 2)
			harness.Must(s.T, err)
			var got []string
			for _, r := range records {
				got = append(got, fmt.Sprintf("%d:%s", r.Offset, r.Value))
			}

			if want := []string{"1:before", "2:after"}; !slices.Equal(got, want) {
				s.T.Errorf("committed records of %s: got %q, want %q", topic, got, want)
			}
		}
	}
}

// A message fails before and after the split. At its limit it becomes a dead letter in the other half.
func (s *splitClients) failureCounts(name string) func() {
	s.declarePair(name, amqp.Table{
		"x-queue-type":              "quorum",
		"x-delivery-limit":          2,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": name + ".stays",
	})

	s.publish(name, "poison")
	s.wantQueue(name+".stays", "poison")
	fail := func(wantCount int64) {
		ch := s.channel(s.far)
		harness.Must(s.T, ch.Tx())
		var d amqp.Delivery
		wait.For(wait.Within(s.T, clustertest.RecoveryTimeout), "the message is ready", func() (ok bool) {
			var err error
			d, ok, err = ch.Get(name, false)
			harness.Must(s.T, err)
			return ok
		})
		if got, _ := d.Headers["x-delivery-count"].(int64); got != wantCount {
			s.T.Errorf("x-delivery-count: got %d, want %d", got, wantCount)
		}

		harness.Must(s.T, d.Reject(true))
		harness.Must(s.T, ch.TxCommit())
	}

	fail(0)
	fail(1)
	return func() {
		fail(2)
		s.next(s.consume(s.channel(s.near), name+".stays", 1, nil), "poison")
	}
}

func (s *splitClients) deduplication(name string) func() {
	s.declarePair(name, nil)
	s.publish(name, "a", "b")
	return func() {
		s.publish(name, "a", "c", "b", "c")
		s.wantPair(name, "a", "b", "c")
	}
}

// An idempotent producer repeats a batch. It gets the first offset, and the log has the batch once.
func (s *splitClients) producerState(name string) func() {
	id := s.Topic(s.near, name, 1)
	producer := clustertest.AskKafka[*kmsg.InitProducerIDResponse](s.KafkaNodes, s.near, kmsg.NewPtrInitProducerIDRequest())
	produce := func(sequence int32) {
		var b record.Builder
		b.Reset()
		b.SetProducer(producer.ProducerID, producer.ProducerEpoch, sequence)
		b.Append(&record.Record{Value: []byte(strconv.Itoa(int(sequence)))})
		q := clustertest.ProduceRequest(name, id, 0, record.Record{})
		q.Topics[0].Partitions[0].Records = b.Finish(nil)
		var got kmsg.ProduceResponseTopicPartition

		wait.For(wait.Within(s.T, clustertest.RecoveryTimeout), "a node stores the batch", func() bool {
			return slices.ContainsFunc(s.Cluster.Nodes, func(n *harness.Node) bool {
				res, err := q.RequestWith(s.Context, s.At(n))
				if err == nil {
					got = res.Topics[0].Partitions[0]
				}
				return err == nil && got.ErrorCode == 0
			})
		})
		if got.BaseOffset != int64(sequence) {
			s.T.Errorf("offset of the batch with sequence %d: got %d", sequence, got.BaseOffset)
		}
	}

	produce(0)
	produce(1)
	return func() {
		for _, sequence := range []int32{0, 1, 2} {
			produce(sequence)
		}
	}
}

// A QoS 2 publish is resent on a new connection, and its packet ID is then used again.
func (s *splitClients) qos2Publish(name string) func() {
	const id = "\x00\x01"
	s.declarePair(name, nil)
	publish := func(conn *wiretest.Client, first byte, payload string) {
		conn.SendRaw(wiretest.Packet(first, wiretest.Text("to/"+name)+id+payload))
		conn.WantRaw(wiretest.Packet(0x50, id))
	}

	old := clustertest.ConnectRaw(s.T, s.near, name)
	old.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
	publish(old, 0x34, "a")
	return func() {
		conn := clustertest.ConnectRaw(s.T, s.far, name)
		conn.WantRaw(wiretest.Packet(0x20, "\x01\x00"))
		publish(conn, 0x3c, "a")
		conn.SendRaw(wiretest.Packet(0x62, id))
		conn.WantRaw(wiretest.Packet(0x70, id))
		publish(conn, 0x34, "b")
		s.wantPair(name, "a", "b")
	}
}

// New sessions keep making their first QoS 2 publish, for which they have no state that a split could copy.
func (s *splitClients) newSessions(name string) func() {
	s.declarePair(name, nil)
	ctx, stop := context.WithCancel(s.T.Context())
	var connecting sync.WaitGroup
	s.T.Cleanup(connecting.Wait)
	var sent []string
	publish := func(id string) error {
		c, socket, err := s.far.OpenMQTT(id, asClusterUser, persistent)
		if err != nil {
			return err
		}
		defer socket.Close()
		if token := c.Publish("to/"+name, 2, false, id); !token.WaitTimeout(clustertest.RecoveryTimeout) || token.Error() != nil {
			return fmt.Errorf("got no PUBCOMP: %v", token.Error())
		}
		return nil
	}

	connecting.Go(func() {
		for ; ctx.Err() == nil; wakeup.Sleep(ctx, 20*time.Millisecond) {
			sent = append(sent, fmt.Sprint(name, len(sent)))
			if err := publish(sent[len(sent)-1]); err != nil {
				s.T.Errorf("first publish of session %d: %v", len(sent)-1, err)
				return
			}
		}
	})
	return func() {
		stop()
		connecting.Wait()
		s.wantPair(name, sent...)
	}
}

func asClusterUser(o *mqtt.ClientOptions) {
	o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword).SetKeepAlive(time.Minute).SetPingTimeout(time.Minute)
}

func persistent(o *mqtt.ClientOptions) { o.SetCleanSession(false) }

// A QoS 2 delivery from a queue lacks its PUBREC. A new connection gets it with the same packet ID.
func (s *splitClients) qos2Delivery(name string) func() {
	s.declarePair(name, nil)
	old := clustertest.ConnectRaw(s.T, s.near, name)

	old.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
	old.SendRaw(wiretest.Packet(0x82, "\x00\x01"+wiretest.Text("$queue/"+name)+"\x02"))
	old.WantRaw(wiretest.Packet(0x90, "\x00\x01\x02"))

	publisher := clustertest.ConnectRaw(s.T, s.far, "")
	publisher.SendRaw(wiretest.Packet(0x34, wiretest.Text("to/"+name)+"\x00\x01a"))
	delivery := old.NextRaw()
	if delivery[0] != 0x34 {
		s.T.Fatalf("got packet % x, want a PUBLISH with QoS 2", delivery)
	}

	id := delivery[len(delivery)-3:][:2]
	return func() {
		conn := clustertest.ConnectRaw(s.T, s.far, name)
		conn.WantRaw(wiretest.Packet(0x20, "\x01\x00") + "\x3c" + delivery[1:])
		conn.SendRaw(wiretest.Packet(0x50, id))
		conn.WantRaw(wiretest.Packet(0x62, id))
		conn.SendRaw(wiretest.Packet(0x70, id) + wiretest.Packet(0xa2, "\x00\x02"+wiretest.Text("$queue/"+name)))
		conn.WantRaw(wiretest.Packet(0xb0, "\x00\x02"))
		s.wantQueue(name)
	}
}
