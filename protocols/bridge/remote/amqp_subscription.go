package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/protocols/amqpmessage"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// AMQP 0-9-1 has no credit: each acknowledgement lets the broker deliver another message, and a consumer's prefetch
// count is fixed. A source that must take fewer messages therefore replaces its consumer. The channel stays open, so the
// broker counts no redelivery. Even a source that should take nothing keeps a consumer, with a prefetch count of 1,
// because a policy that it cannot see may delete an unused queue with its messages.

const (
	// keptWindow is the minimum prefetch count of a consumer that cannot be cancelled, because its queue might be
	// deleted without a consumer.
	keptWindow = 16
	// maxHeldFailures is the number of failed deliveries from which a source no longer holds a message just to keep its
	// queue in use. It is half of the default delivery limit of RabbitMQ.
	maxHeldFailures = 10
	// A source that polls pauses for minPollPause when it gets nothing, doubling up to maxPollPause.
	minPollPause = time.Millisecond
	maxPollPause = 250 * time.Millisecond
)

// subscription is a consumer of the source's queue.
type subscription struct {
	tag       string
	window    int
	ended     chan struct{} // closed when all its deliveries are in the buffer
	cancelled atomic.Bool
	// asked is nil until Limit calls cancel. It is closed when cancel has ended the consumer or decided to keep it.
	asked chan struct{}
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// subscribe starts a consumer with a prefetch count.
func (s *amqpSource) subscribe(window int) error {
	s.subscriptions++
	sub := &subscription{tag: fmt.Sprintf("%s.%d", s.name, s.subscriptions), window: window, ended: make(chan struct{})}
	if s.polls {
		s.current = sub
		go s.poll(sub)
		return nil
	}
	if err := s.channel.Qos(window, 0, false); err != nil {
		return err
	}

	deliveries, err := s.channel.Consume(s.queue, sub.tag, false, false, false, false, s.arguments)
	if err != nil {
		return err
	}

	s.current = sub
	s.lastSeen.Store(time.Now().UnixNano())
	go s.convert(sub, deliveries)
	return nil
}

// convert fills the buffer until the deliveries end.
func (s *amqpSource) convert(sub *subscription, deliveries <-chan amqp091.Delivery) {
	defer close(sub.ended)
	for d := range deliveries {
		s.accept(&d)
	}
	if !sub.cancelled.Load() || s.channel.IsClosed() {
		s.fail(cmp.Or(closeReason(s.closed), errors.New("the broker has cancelled the consumer")))
	}
}

// poll fills the buffer with basic.get instead of a consumer, until sub is cancelled or the channel closes.
func (s *amqpSource) poll(sub *subscription) {
	defer close(sub.ended)
	pause := wakeup.Backoff{Min: minPollPause, Max: maxPollPause}
	for !sub.cancelled.Load() && !s.channel.IsClosed() {
		if s.unsettled.Load() < int64(sub.window) {
			d, ok, err := s.channel.Get(s.queue, false)
			if err != nil {
				s.fail(err)
				return
			}
			if ok {
				s.accept(&d)
				pause.Reset()
				continue
			}
		}
		time.Sleep(pause.Next())
	}

	if s.channel.IsClosed() {
		s.fail(cmp.Or[error](closeReason(s.closed), amqp091.ErrClosed))
	}
}

// accept adds a delivery to the buffer.
func (s *amqpSource) accept(d *amqp091.Delivery) {
	// The library drops a delivery that follows cancel-ok. A cumulative ack of a later delivery would acknowledge the
	// dropped message too, so a gap in the tags fails the source.
	if d.DeliveryTag != s.lastTag+1 {
		s.fail(errors.New("the broker has delivered a message to a cancelled consumer"))
		return
	}
	s.lastTag = d.DeliveryTag
	s.unsettled.Add(1)
	s.lastSeen.Store(time.Now().UnixNano())
	if !s.stream {
		s.ready.Add(-1)
	}
	s.buffer.add(s.message(d), 0)
}

// Limit implements shovel.Limited. A new consumer gets a prefetch count of half of the room, so that small changes of n
// do not require another consumer.
func (s *amqpSource) Limit(ctx context.Context, n int) error {
	defer s.conn.interruptAfter(ctx)()
	held := int(s.unsettled.Load())
	if n == 0 && held > 0 && s.channel.IsClosed() {
		s.keepInUse.Do(func() { go s.holdOneMessage() })
	}

	if sub := s.current; sub != nil {
		wider := s.windowFor(n - held)
		isTooWide := max(n, s.windowFor(0)) < sub.window || (s.polls && n == 0)
		isTooNarrow := wider >= min(2*sub.window, s.prefetch) && wider > sub.window
		if sub.asked == nil && (isTooWide || isTooNarrow) {
			s.cancel(sub)
		}

		// While the buffer is full, the answer to a new consumer could not be read.
		hasEnded := isClosed(sub.asked) && sub.cancelled.Load()
		if !hasEnded || isClosed(s.buffer.full()) {
			return nil
		}
		s.current = nil
	}

	window := s.windowFor(n - int(s.unsettled.Load()))
	if window < s.prefetch || n == 0 {
		s.probe()
	}
	if s.lifetime != lasting && s.lifetime != unknown {
		window = min(max(window, keptWindow), s.prefetch)
	}
	if n == 0 && (s.polls || s.lifetime == autoDelete) { // such a queue is safe until it has had a consumer
		return nil
	}
	return s.subscribe(window)
}

// windowFor returns the prefetch count of a consumer that may take room more messages.
func (s *amqpSource) windowFor(room int) int { return min(max(room/2, 1), s.prefetch) }

// holdOneMessage keeps the queue in use after the broker has closed the source's channel while the target is full, as
// RabbitMQ does after its consumer timeout. It consumes one message on a new channel, never acknowledges it, and repeats
// that after each timeout. Each timeout counts as a failed delivery, so it stops before the message reaches the default
// delivery limit, and as soon as the broker has given a message up at a lower one. It ends at the latest when the connection closes.
func (s *amqpSource) holdOneMessage() {
	for failures := int64(0); failures < maxHeldFailures; {
		received := false
		earlierFailures := failures
		err := s.conn.withChannel(func(ch *amqp091.Channel) error {
			if err := ch.Qos(1, 0, false); err != nil {
				return err
			}
			deliveries, err := ch.Consume(s.queue, s.name+".idle", false, false, false, false, s.arguments)
			if err != nil {
				return err
			}

			for d := range deliveries {
				failures, _ = d.Headers[amqpmessage.HeaderDeliveryCount].(int64)
				if isNextMessage := failures < earlierFailures; isNextMessage {
					return nil
				}
				received = true
			}
			return nil
		})
		if err != nil || !received {
			return
		}
	}
}

// cancel ends a subscription unless the queue might be deleted without its consumer. It does not wait while the buffer
// is full, because the broker's answers are then behind its messages.
func (s *amqpSource) cancel(sub *subscription) {
	sub.asked = make(chan struct{})
	go func() {
		defer close(sub.asked)
		s.probe()
		if s.lifetime != lasting {
			return
		}

		sub.cancelled.Store(true)
		if !s.polls {
			if err := s.channel.Cancel(sub.tag, false); err != nil {
				s.fail(err)
			}
		}
		<-sub.ended
	}()

	select {
	case <-sub.asked:
	case <-s.buffer.full():
	}
}

// lifetime is what becomes of a queue without consumers.
type lifetime uint8

const (
	unknown    lifetime = iota
	lasting             // the queue stays
	expiring            // the queue has x-expires
	autoDelete          // the queue is deleted with its last consumer
	untold              // the broker does not tell
)

// probe sets s.lifetime if that is unknown. AMQP cannot read the settings of a queue, so probe redeclares the queue and
// reads the error, which names the first setting that differs. Brokers compare auto_delete before the arguments, and
// x-expires before all arguments other than x-queue-type.
func (s *amqpSource) probe() {
	durable, arguments := true, amqp091.Table{}
	for s.lifetime == unknown {
		err := s.conn.redeclare(s.queue, durable, false, arguments)
		_, rest, differs := strings.Cut(fmt.Sprint(err), "inequivalent arg '")
		switch name, _, _ := strings.Cut(rest, "'"); {
		case name == "durable" && durable:
			durable = false
		case name == "x-queue-type" && arguments[name] == nil:
			arguments[name] = "quorum"
		case name == "x-queue-type" && arguments[name] == "quorum":
			arguments[name] = "classic"
		case name == "x-expires":
			s.lifetime = expiring
		case err == nil, differs && strings.HasPrefix(name, "x-"):
			s.lifetime = lasting
		case name == "auto_delete":
			s.lifetime = autoDelete
		default:
			s.lifetime = untold
		}
	}
}
