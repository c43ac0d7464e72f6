package remote

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"sync/atomic"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

const headerStreamOffset = "x-stream-offset"

const (
	// lostConsumerWait is how long a broker may take to notice a lost connection: RabbitMQ needs up
	// to three heartbeats.
	lostConsumerWait = 3*heartbeat + 5*time.Second
	// consumerInterval is how often a source counts the consumers meanwhile.
	consumerInterval = 250 * time.Millisecond
)

// amqpSource consumes from a queue of another broker. It implements shovel.Queue.
type amqpSource struct {
	conn    *amqpConn
	channel *amqp091.Channel
	queue   string
	stream  bool
	alone   bool

	buffer *prefetch
	lost   chan struct{} // closed when the deliveries have ended
	reason error         // set before lost is closed
	asking chan struct{} // holds a value while the queue's length is requested

	initial   atomic.Int64 // the length of the queue before the subscription; 0 after the first Receive
	ready     atomic.Int64 // the last known length of the queue, less the deliveries since
	unsettled atomic.Int64
	lastSeen  atomic.Int64 // time of the subscription or the latest delivery, in Unix nanoseconds
}

func openAMQPSource(ctx context.Context, spec *shovel.Spec, u *url.URL, from shovel.Resume) (shovel.Source, error) {
	e := &spec.Source
	arguments, err := tableOf(e.ConsumerArguments)
	if err != nil {
		return nil, err
	}
	next, resumes := from.Position[0]
	if e.Stream && resumes {
		arguments[headerStreamOffset] = next
	}
	s := &amqpSource{
		queue: e.Queue, stream: e.Stream, buffer: newPrefetch(spec.PrefetchCount()),
		lost: make(chan struct{}), asking: make(chan struct{}, 1),
	}
	err = dialAMQP(ctx, spec, u, s.buffer, func(c *amqpConn) (err error) {
		s.conn = c
		if s.channel, err = c.Channel(); err != nil {
			return err
		}
		closed := s.channel.NotifyClose(make(chan *amqp091.Error, 1))
		if err := s.declare(spec); err != nil {
			return err
		}
		if !e.Stream { // its consumers hold no messages
			if s.alone, err = s.awaitNoConsumers(ctx, from.Alone); err != nil {
				return err
			}
		}
		if err := s.channel.Qos(spec.PrefetchCount(), 0, false); err != nil {
			return err
		}
		deliveries, err := s.channel.Consume(s.queue, clientName(spec, ""), false, false, false, false, arguments)
		if err == nil {
			s.lastSeen.Store(time.Now().UnixNano())
			go s.convert(deliveries, closed)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if e.Stream {
		stream := &streamSource{amqpSource: s}
		stream.next.Store(next)
		return stream, nil
	}
	return s, nil
}

// declare makes sure that the queue exists. An exchange is read through a durable queue, so that no
// message is lost while the shovel is away.
func (s *amqpSource) declare(spec *shovel.Spec) error {
	e := &spec.Source
	if e.Exchange == nil {
		return s.conn.ensureQueue(e)
	}
	s.queue = clientName(spec, "")
	if _, err := s.channel.QueueDeclare(s.queue, true, false, false, false, amqp091.Table{"x-expires": subscriptionExpiry.Milliseconds()}); err != nil {
		return err
	}
	return s.channel.QueueBind(s.queue, *cmp.Or(e.Key, new("")), *e.Exchange, false, nil)
}

// awaitNoConsumers reports whether the queue has no consumers. With wait, it gives the broker time
// to cancel the one of a lost connection, and to requeue its messages.
func (s *amqpSource) awaitNoConsumers(ctx context.Context, wait bool) (bool, error) {
	deadline := time.Now().Add(lostConsumerWait)
	for {
		queue, err := s.channel.QueueDeclarePassive(s.queue, true, false, false, false, nil)
		if err != nil {
			return false, err
		}
		if queue.Consumers == 0 || !wait || time.Now().After(deadline) {
			s.initial.Store(int64(queue.Messages))
			s.ready.Store(int64(queue.Messages))
			return queue.Consumers == 0, nil
		}
		select {
		case <-time.After(consumerInterval):
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

// Alone implements shovel.Queue.
func (s *amqpSource) Alone() bool { return s.alone }

// convert fills the buffer until the deliveries end.
func (s *amqpSource) convert(deliveries <-chan amqp091.Delivery, closed <-chan *amqp091.Error) {
	for d := range deliveries {
		s.unsettled.Add(1)
		s.lastSeen.Store(time.Now().UnixNano())
		if !s.stream {
			s.ready.Add(-1)
		}
		s.buffer.add(s.message(&d), 0)
	}
	s.reason = cmp.Or(closeReason(closed), errors.New("the broker has cancelled the consumer"))
	close(s.lost)
}

func (s *amqpSource) message(d *amqp091.Delivery) *shovel.Message {
	m := &shovel.Message{Topic: s.queue, Receipt: d.DeliveryTag}
	delete(d.Headers, "x-delivery-count") // it describes this delivery
	if s.stream {
		offset, ok := d.Headers[headerStreamOffset].(int64)
		if !ok {
			m.Invalid = errors.New("the delivery has no x-stream-offset, so the queue is not a stream")
			return m
		}
		m.Offset = offset
		delete(d.Headers, headerStreamOffset)
	}
	m.View, m.Invalid = viewOfAMQP(d.Exchange, d.RoutingKey, &amqp091.Publishing{
		Headers: d.Headers, ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, DeliveryMode: d.DeliveryMode, Priority: d.Priority,
		CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, Expiration: d.Expiration, MessageId: d.MessageId, Timestamp: d.Timestamp,
		Type: d.Type, UserId: d.UserId, AppId: d.AppId, Body: d.Body,
	})
	return m
}

// Receive implements shovel.Source.
func (s *amqpSource) Receive(ctx context.Context) ([]*shovel.Message, error) {
	s.initial.Store(0)
	return s.buffer.receive(ctx, s.lost, func() error { return s.reason })
}

// Settle implements shovel.Source.
func (s *amqpSource) Settle(ctx context.Context, batch []*shovel.Message) error {
	defer s.conn.interruptAfter(ctx)()
	defer s.unsettled.Add(int64(-len(batch)))
	return s.channel.Ack(batch[len(batch)-1].Receipt.(uint64), true)
}

// Lag implements shovel.Source. A message in transit is in neither count, so the result may be
// too low for a moment, but not before the first Receive, when it bounds a shovel.
func (s *amqpSource) Lag(ctx context.Context) (int64, error) {
	ready, err := s.length(ctx)
	return max(ready+s.unsettled.Load(), s.initial.Load()), err
}

// length asks the broker for the number of ready messages. While the buffer is full no answer can
// arrive, so it returns an estimate, which lacks the messages published since the last one.
func (s *amqpSource) length(ctx context.Context) (int64, error) {
	full := s.buffer.full()
	select {
	case s.asking <- struct{}{}:
	case <-full:
		return max(s.ready.Load(), 0), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	var queue amqp091.Queue
	answered := make(chan error, 1)
	go func() {
		defer func() { <-s.asking }()
		answered <- s.conn.withChannel(func(ch *amqp091.Channel) (err error) {
			queue, err = ch.QueueDeclarePassive(s.queue, true, false, false, false, nil)
			if err == nil {
				s.ready.Store(int64(queue.Messages))
			}
			return err
		})
	}()
	select {
	case err := <-answered:
		return int64(queue.Messages), err
	case <-full:
		return max(s.ready.Load(), 0), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// Close implements shovel.Source.
func (s *amqpSource) Close() {
	s.buffer.stop()
	s.conn.Close()
	<-s.lost
}

// streamIdle is how long a stream must deliver nothing to count as read to its end. AMQP 0-9-1 has
// no way to ask for the last offset, and RabbitMQ reports a stream's length seconds late.
const streamIdle = 2 * time.Second

// streamSource reads a stream of another broker. It implements shovel.Log.
type streamSource struct {
	*amqpSource
	next atomic.Int64 // offset after the last settled message; 0 before the first
}

// Settle implements shovel.Source. The acknowledgement only grants credit.
func (s *streamSource) Settle(ctx context.Context, batch []*shovel.Message) error {
	s.next.Store(batch[len(batch)-1].Offset + 1)
	_ = s.amqpSource.Settle(ctx, batch) // the position must be stored; Receive reports the failure
	return nil
}

// Position implements shovel.Log.
func (s *streamSource) Position() map[int32]int64 { return map[int32]int64{0: s.next.Load()} }

// Lag implements shovel.Source. It is an estimate, which is 0 only once the stream is idle.
func (s *streamSource) Lag(ctx context.Context) (int64, error) {
	length, err := s.length(ctx)
	unsettled := s.unsettled.Load()
	if unsettled == 0 && time.Since(time.Unix(0, s.lastSeen.Load())) > streamIdle {
		return 0, err
	}
	return max(length-s.next.Load(), unsettled, 1), err
}
