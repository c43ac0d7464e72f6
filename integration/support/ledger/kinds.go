package ledger

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Some values of Result.Kind.
const (
	Delayed       = "Delayed messages"
	QueueFreed    = "The failed node's exclusive queue is freed"
	DeliveryFreed = "The failed node's delivery is freed"
)

const directReplyTo = "amq.rabbitmq.reply-to"

// sender sends one message, and waits for its confirmation if the kind has one.
type sender func(body []byte) error

var kinds = []struct {
	name                     string
	connect                  func(*flow) sender
	triviumOnly, needsVictim bool
}{
	{name: "Confirms", connect: (*flow).confirms},
	{name: "AMQP transactions", connect: (*flow).amqpTransactions},
	{name: "Exclusive queue", connect: (*flow).exclusiveQueue},
	{name: "Direct replies", connect: (*flow).directReplies},
	{name: "Long jobs", connect: (*flow).longJobs},
	{name: "Declare, bind and delete", connect: (*flow).declarations},
	{name: "AMQP 1.0", connect: (*flow).amqp10Links},
	{name: "MQTT QoS 1", connect: func(f *flow) sender { return f.mqtt(1, false) }},
	{name: "MQTT clean session", connect: func(f *flow) sender { return f.mqtt(1, true) }},
	{name: "MQTT subscribe and unsubscribe", connect: (*flow).subscriptions},
	{name: "MQTT QoS 2", connect: func(f *flow) sender { return f.mqtt(2, false) }, triviumOnly: true},
	{name: Delayed, connect: (*flow).delayedMessages, triviumOnly: true},
	{name: "Kafka transactions", connect: (*flow).kafkaTransactions, triviumOnly: true},
	{name: "Confirms, with a copy for the failed node's exclusive queue", connect: (*flow).fanOutToVictim, needsVictim: true},
}

// dial opens an AMQP connection that outlasts any pause. The end of the test closes its socket, since
// a node that hangs does not answer connection.close.
func (f *flow) dial(at harness.Addresses) *amqp.Connection {
	socket, err := net.Dial("tcp", at.AMQP)
	harness.Must(f.t, err)
	f.t.Cleanup(func() { _ = socket.Close() })
	login := &amqp.PlainAuth{Username: harness.ClusterUser, Password: harness.ClusterPassword}
	conn, err := amqp.Open(socket, amqp.Config{
		SASL:      []amqp.Authentication{login},
		Vhost:     "/",
		Locale:    "en_US",
		Heartbeat: time.Minute,
	})
	harness.Must(f.t, err)
	return conn
}

// channel opens an AMQP connection whose end fails the flow.
func (f *flow) channel(at harness.Addresses) *amqp.Channel {
	ch, err := f.dial(at).Channel()
	harness.Must(f.t, err)
	harness.Must(f.t, ch.Qos(16, 0, false))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	go func() {
		if e := <-closed; e != nil {
			f.fail(e, "the channel was closed")
		}
	}()
	return ch
}

func declareQuorum(ch *amqp.Channel, name string) error {
	_, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	return err
}

func (f *flow) declareExclusive(ch *amqp.Channel) error {
	_, err := ch.QueueDeclare(f.name, false, false, true, false, nil)
	return err
}

// queueAt declares the flow's queue, and returns a channel on a node.
func (f *flow) queueAt(at harness.Addresses) *amqp.Channel {
	if f.victim != nil {
		harness.Must(f.t, declareQuorum(f.atVictim(), f.name))
	}
	ch := f.channel(at)
	harness.Must(f.t, declareQuorum(ch, f.name))
	return ch
}

// consume passes each delivery of the flow's queue to settle.
func (f *flow) consume(ch *amqp.Channel, exclusive bool, settle func(amqp.Delivery) error) {
	deliveries, err := ch.Consume(f.name, "", false, exclusive, false, false, nil)
	harness.Must(f.t, err)
	go func() {
		for d := range deliveries {
			f.fail(settle(d), "settle")
		}
		f.fail(amqp.ErrClosed, "the consumer was cancelled")
	}()
}

func (f *flow) accept(d amqp.Delivery) error {
	f.receive(d.Body)
	return d.Ack(false)
}

func (f *flow) publisher(exchange string, headers amqp.Table) sender {
	ch := f.channel(f.from)
	harness.Must(f.t, ch.Confirm(false))
	return func(body []byte) error {
		confirm, err := ch.PublishWithDeferredConfirm(exchange, f.name, false, false, amqp.Publishing{
			Body:         body,
			Headers:      headers,
			DeliveryMode: amqp.Persistent,
		})
		if err != nil {
			return err
		}
		if !confirm.Wait() {
			return errNack
		}
		return nil
	}
}

func (f *flow) confirms() sender {
	f.consume(f.queueAt(f.to), true, f.accept)
	return f.publisher("", nil)
}

func (f *flow) amqpTransactions() sender {
	in, out := f.queueAt(f.to), f.channel(f.from)
	harness.Must(f.t, errors.Join(in.Tx(), out.Tx()))
	f.consume(in, false, func(d amqp.Delivery) error { return errors.Join(f.accept(d), in.TxCommit()) })
	return func(body []byte) error {
		return errors.Join(out.Publish("", f.name, false, false, amqp.Publishing{Body: body}), out.TxCommit())
	}
}

func (f *flow) exclusiveQueue() sender {
	ch := f.channel(f.to)
	harness.Must(f.t, f.declareExclusive(ch))
	f.consume(ch, false, f.accept)
	return f.publisher("", nil)
}

func (f *flow) directReplies() sender {
	server, client := f.queueAt(f.to), f.channel(f.from)
	f.consume(server, false, func(d amqp.Delivery) error {
		return errors.Join(server.Publish("", d.ReplyTo, false, false, amqp.Publishing{Body: d.Body}), d.Ack(false))
	})
	replies, err := client.Consume(directReplyTo, "", true, false, false, false, nil)
	harness.Must(f.t, err)
	go func() {
		for d := range replies {
			f.receive(d.Body)
		}
	}()
	return func(body []byte) error {
		return client.Publish("", f.name, false, false, amqp.Publishing{Body: body, ReplyTo: directReplyTo})
	}
}

// longJobs has a worker on each of its nodes, which always holds some messages.
func (f *flow) longJobs() sender {
	f.unordered = true
	f.pace = 300 * time.Millisecond
	for _, n := range []harness.Addresses{f.from, f.to} {
		var held []amqp.Delivery
		f.consume(f.queueAt(n), false, func(d amqp.Delivery) error {
			f.receive(d.Body)
			held = append(held, d)
			if len(held) <= 8 {
				return nil
			}
			oldest := held[0]
			held = held[1:]
			return oldest.Ack(false)
		})
	}
	return f.publisher("", nil)
}

// declarations counts each queue that was declared, bound and deleted as a message.
func (f *flow) declarations() sender {
	f.pace = 300 * time.Millisecond
	ch := f.channel(f.from)
	return func(body []byte) error {
		name := f.name + "-" + string(body)
		if err := errors.Join(declareQuorum(ch, name), ch.QueueBind(name, name, "amq.direct", false, nil)); err != nil {
			return err
		}
		if _, err := ch.QueueDelete(name, false, false, false); err != nil {
			return err
		}
		f.receive(body)
		return nil
	}
}

func (f *flow) delayedMessages() sender {
	f.unordered = true
	ch := f.queueAt(f.to)
	harness.Must(f.t, ch.ExchangeDeclare(f.name, "x-delayed-message", true, false, false, false,
		amqp.Table{"x-delayed-type": "direct"}))
	harness.Must(f.t, ch.QueueBind(f.name, f.name, f.name, false, nil))
	f.consume(ch, false, f.accept)
	return f.publisher(f.name, amqp.Table{"x-delay": int32(200)})
}

// device opens an MQTT connection whose end fails the flow.
func (f *flow) device(at harness.Addresses, clean bool) mqtt311.Client {
	return at.DialMQTT(f.t, harness.Name("device"), func(o *mqtt311.ClientOptions) {
		o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword)
		o.SetCleanSession(clean).SetKeepAlive(time.Minute).SetPingTimeout(time.Minute)
		o.SetConnectionLostHandler(func(_ mqtt311.Client, err error) { f.fail(err, "the connection was lost") })
	})
}

func (f *flow) awaitToken(token mqtt311.Token) error {
	select {
	case <-token.Done():
		return token.Error()
	case <-f.ctx.Done():
		return context.Canceled
	}
}

func (f *flow) subscribe(c mqtt311.Client, qos byte) error {
	token := c.Subscribe(f.name, qos, func(_ mqtt311.Client, m mqtt311.Message) { f.receive(m.Payload()) })
	if err := f.awaitToken(token); err != nil {
		return err
	}
	if granted := token.(*mqtt311.SubscribeToken).Result()[f.name]; granted != qos {
		return fmt.Errorf("got SUBACK %d, want %d", granted, qos)
	}
	return nil
}

func (f *flow) mqtt(qos byte, clean bool) sender {
	harness.Must(f.t, f.subscribe(f.device(f.to, clean), qos))
	publisher := f.device(f.from, clean)
	return func(body []byte) error { return f.awaitToken(publisher.Publish(f.name, qos, false, body)) }
}

// subscriptions counts each subscription that was made and removed as a message.
func (f *flow) subscriptions() sender {
	f.pace = 300 * time.Millisecond
	devices := []mqtt311.Client{f.device(f.from, true), f.device(f.from, false)}
	return func(body []byte) error {
		for _, c := range devices {
			if err := errors.Join(f.subscribe(c, 1), f.awaitToken(c.Unsubscribe(f.name))); err != nil {
				return err
			}
		}
		f.receive(body)
		return nil
	}
}

// kafkaClient returns a client that retries what the protocol calls retriable, as all do.
func (f *flow) kafkaClient(at harness.Addresses, opts ...kgo.Opt) *kgo.Client {
	login := plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}
	return at.DialKafka(f.t, append(opts,
		kgo.SASL(login.AsMechanism()), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.MetadataMaxAge(5*time.Second), kgo.FetchMaxWait(time.Second),
		kgo.RequestTimeoutOverhead(3*time.Second+syncsPerRequest*f.syncTime),
		kgo.DialTimeout(3*time.Second), kgo.RetryTimeout(time.Minute))...)
}

func (f *flow) kafkaTransactions() sender {
	f.from.API().As(harness.ClusterUser, harness.ClusterPassword).Must(f.t, "PUT", "/api/topics/%2F/"+f.name, `{"partitions": 1}`)
	producer := f.kafkaClient(f.from, kgo.TransactionalID(f.name), kgo.DefaultProduceTopic(f.name))
	consumer := f.kafkaClient(f.to, kgo.ConsumeTopics(f.name), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	go func() {
		for f.ctx.Err() == nil {
			consumer.PollFetches(f.ctx).EachRecord(func(r *kgo.Record) { f.receive(r.Value) })
		}
	}()
	return func(body []byte) error {
		if err := producer.BeginTransaction(); err != nil {
			return err
		}
		if err := producer.ProduceSync(f.ctx, &kgo.Record{Value: body}).FirstErr(); err != nil {
			return err
		}
		return producer.EndTransaction(f.ctx, kgo.TryCommit)
	}
}
