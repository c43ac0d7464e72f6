package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/harness"
)

// flowKinds connect the clients of a flow, and return the function that sends one message.
var flowKinds = map[string]func(*flow) (send func(body []byte) error){
	"confirms":           (*flow).confirms,
	"AMQP transactions":  (*flow).amqpTransactions,
	"exclusive queue":    (*flow).exclusiveQueue,
	"direct replies":     (*flow).directReplies,
	"long jobs":          (*flow).longJobs,
	"delayed messages":   (*flow).delayedMessages,
	"QoS 1":              func(f *flow) func([]byte) error { return f.mqtt(1, false) },
	"QoS 2":              func(f *flow) func([]byte) error { return f.mqtt(2, false) },
	"clean session":      func(f *flow) func([]byte) error { return f.mqtt(1, true) },
	"subscriptions":      (*flow).subscriptions,
	"Kafka transactions": (*flow).kafkaTransactions,
}

// channel opens an AMQP connection whose end fails the flow.
func (f *flow) channel(n *harness.Node) *amqp.Channel {
	ch := dialLongHeartbeat(f.t, n).ch
	harness.Must(f.t, ch.Qos(16, 0, false))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	go func() {
		if e := <-closed; e != nil {
			f.fail(e, "the channel was closed")
		}
	}()
	return ch
}

func (f *flow) declare(ch *amqp.Channel, args amqp.Table) *amqp.Channel {
	_, err := ch.QueueDeclare(f.name, true, false, false, false, args)
	harness.Must(f.t, err)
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
		f.errorf("the consumer was cancelled")
	}()
}

func (f *flow) accept(d amqp.Delivery) error {
	f.receive(d.Body)
	return d.Ack(false)
}

func (f *flow) publisher(exchange string, headers amqp.Table) func([]byte) error {
	ch := f.channel(f.from)
	harness.Must(f.t, ch.Confirm(false))
	return func(body []byte) error {
		confirm, err := ch.PublishWithDeferredConfirm(exchange, f.name, false, false, amqp.Publishing{Body: body, Headers: headers, DeliveryMode: amqp.Persistent})
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(f.t.Context(), ledgerTimeout)
		defer cancel()
		acked, err := confirm.WaitContext(ctx)
		if err == nil && !acked {
			return errors.New("got a nack")
		}
		return err
	}
}

func (f *flow) confirms() func([]byte) error {
	f.consume(f.declare(f.channel(f.to), quorumQueue), true, f.accept)
	return f.publisher("", nil)
}

func (f *flow) amqpTransactions() func([]byte) error {
	in, out := f.declare(f.channel(f.to), nil), f.channel(f.from)
	harness.Must(f.t, errors.Join(in.Tx(), out.Tx()))
	f.consume(in, false, func(d amqp.Delivery) error { return errors.Join(f.accept(d), in.TxCommit()) })
	return func(body []byte) error {
		return errors.Join(out.Publish("", f.name, false, false, amqp.Publishing{Body: body}), out.TxCommit())
	}
}

func (f *flow) exclusiveQueue() func([]byte) error {
	ch := f.channel(f.to)
	_, err := ch.QueueDeclare(f.name, false, false, true, false, nil)
	harness.Must(f.t, err)
	f.consume(ch, false, f.accept)
	return f.publisher("", nil)
}

func (f *flow) directReplies() func([]byte) error {
	server, client := f.declare(f.channel(f.to), nil), f.channel(f.from)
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
func (f *flow) longJobs() func([]byte) error {
	f.unordered = true
	f.pace = 300 * time.Millisecond
	for _, n := range []*harness.Node{f.from, f.to} {
		var held []amqp.Delivery
		f.consume(f.declare(f.channel(n), quorumQueue), false, func(d amqp.Delivery) error {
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

// delayedMessages may repeat, because the broker publishes them again after a change of leader.
func (f *flow) delayedMessages() func([]byte) error {
	f.unordered = true
	f.mayRepeat = true
	ch := f.declare(f.channel(f.to), nil)
	harness.Must(f.t, ch.ExchangeDeclare(f.name, "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "direct"}))
	harness.Must(f.t, ch.QueueBind(f.name, f.name, f.name, false, nil))
	f.consume(ch, false, f.accept)
	return f.publisher(f.name, amqp.Table{"x-delay": int32(200)})
}

// device opens an MQTT connection whose end fails the flow.
func (f *flow) device(n *harness.Node, clean bool) mqtt311.Client {
	return n.DialMQTT(f.t, harness.Name("device"), clusterLogin, func(o *mqtt311.ClientOptions) {
		o.SetCleanSession(clean).SetAutoReconnect(false).SetKeepAlive(ledgerTimeout).SetPingTimeout(ledgerTimeout)
		o.SetConnectionLostHandler(func(_ mqtt311.Client, err error) { f.fail(err, "the connection was lost") })
	})
}

func awaitToken(token mqtt311.Token) error {
	if !token.WaitTimeout(ledgerTimeout) {
		return errors.New("timed out")
	}
	return token.Error()
}

func (f *flow) subscribe(c mqtt311.Client, qos byte) error {
	token := c.Subscribe(f.name, qos, func(_ mqtt311.Client, m mqtt311.Message) { f.receive(m.Payload()) })
	if err := awaitToken(token); err != nil {
		return err
	}
	if granted := token.(*mqtt311.SubscribeToken).Result()[f.name]; granted != qos {
		return fmt.Errorf("got SUBACK %d, want %d", granted, qos)
	}
	return nil
}

func (f *flow) mqtt(qos byte, clean bool) func([]byte) error {
	harness.Must(f.t, f.subscribe(f.device(f.to, clean), qos))
	publisher := f.device(f.from, clean)
	return func(body []byte) error { return awaitToken(publisher.Publish(f.name, qos, false, body)) }
}

// subscriptions counts each subscription that was made and removed as a message.
func (f *flow) subscriptions() func([]byte) error {
	f.pace = 300 * time.Millisecond
	devices := []mqtt311.Client{f.device(f.from, true), f.device(f.from, false)}
	return func(body []byte) error {
		for _, c := range devices {
			if err := errors.Join(f.subscribe(c, 1), awaitToken(c.Unsubscribe(f.name))); err != nil {
				return err
			}
		}
		f.receive(body)
		return nil
	}
}

// kafkaTransactions uses a client that retries what the protocol calls retriable, as all do.
func (f *flow) kafkaTransactions() func([]byte) error {
	ctx := f.t.Context()
	harness.Must(f.t, f.from.Put("/api/topics/%2F/"+f.name, `{"partitions": 1}`))
	producer, err := kafkaClient([]*harness.Node{f.from}, kgo.TransactionalID(f.name), kgo.DefaultProduceTopic(f.name), kgo.RetryTimeout(ledgerTimeout))
	harness.Must(f.t, err)
	f.t.Cleanup(producer.Close)
	consumer, err := kafkaClient([]*harness.Node{f.to}, kgo.ConsumeTopics(f.name), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	harness.Must(f.t, err)
	f.t.Cleanup(consumer.Close)
	go func() {
		for ctx.Err() == nil {
			consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) { f.receive(r.Value) })
		}
	}()
	return func(body []byte) error {
		ctx, cancel := context.WithTimeout(ctx, ledgerTimeout)
		defer cancel()
		if err := producer.BeginTransaction(); err != nil {
			return err
		}
		if err := producer.ProduceSync(ctx, &kgo.Record{Value: body}).FirstErr(); err != nil {
			return err
		}
		return producer.EndTransaction(ctx, kgo.TryCommit)
	}
}
