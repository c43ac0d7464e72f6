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

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// AMQP 0-9-1 has no credit: each acknowledgement lets the broker deliver another message, and a consumer's prefetch
// count is fixed. A source that must take fewer messages therefore cancels its consumer, and subscribes again when it
// has settled the messages that it holds. The channel stays open, so the broker counts no redelivery. While the source
// takes nothing, an idleConsumer keeps the queue in use.

const (
	// keptWindow is the minimum prefetch count of a consumer that cannot be cancelled, because its queue might be
	// deleted without a consumer.
	keptWindow = 16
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

// Limit implements shovel.Limited.
func (s *amqpSource) Limit(ctx context.Context, n int) error {
	defer s.conn.interruptAfter(ctx)()
	err := s.resubscribe(n)
	s.idle.want(n == 0 && s.needsIdleConsumer())
	return err
}

// resubscribe cancels a consumer whose prefetch count does not suit n, or starts one. A new consumer gets a prefetch
// count of half of n, so that small changes of n do not require another consumer.
func (s *amqpSource) resubscribe(n int) error {
	sub := s.current
	if sub != nil && isClosed(sub.asked) && sub.cancelled.Load() && s.unsettled.Load() == 0 {
		s.current, sub = nil, nil
	}

	window := min(max(n/2, 1), s.prefetch)
	if sub != nil {
		isTooWide := n < sub.window
		isTooNarrow := window >= min(2*sub.window, s.prefetch) && window > sub.window
		if sub.asked == nil && (isTooWide || isTooNarrow) {
			s.cancel(sub)
		}
		return nil
	}

	if window < s.prefetch || n == 0 {
		s.probe()
	}
	if s.lifetime != lasting && s.lifetime != unknown {
		window = min(max(window, keptWindow), s.prefetch)
	}
	if n == 0 && s.lifetime != expiring {
		return nil
	}
	return s.subscribe(window)
}

// needsIdleConsumer reports whether the source has no consumer, and an idle one can do no harm.
func (s *amqpSource) needsIdleConsumer() bool {
	switch {
	case s.polls: // the shovel is meant to be no consumer
		return false
	case s.current != nil:
		return isClosed(s.current.ended)
	}
	return s.lifetime != autoDelete // such a queue is safe until it has had a consumer
}

// Unused implements shovel.Expiring.
func (s *amqpSource) Unused() error { return s.idle.failure() }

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
