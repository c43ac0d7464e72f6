package ledger

import (
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// atVictim opens a channel on the victim. Its end is no error.
func (f *flow) atVictim() *amqp.Channel {
	ch, err := f.dial(*f.victim).Channel()
	harness.Must(f.t, err)
	return ch
}

// fanOutToVictim publishes to a queue and to an exclusive queue on the victim.
func (f *flow) fanOutToVictim() sender {
	ch := f.queueAt(f.to)
	harness.Must(f.t, ch.ExchangeDeclare(f.name, "fanout", true, false, false, false, nil))
	harness.Must(f.t, ch.QueueBind(f.name, "", f.name, false, nil))
	f.consume(ch, false, f.accept)
	listener := f.atVictim()
	q, err := listener.QueueDeclare("", false, false, true, false, nil)
	harness.Must(f.t, err)
	harness.Must(f.t, listener.QueueBind(q.Name, "", f.name, false, nil))
	return f.publisher(f.name, nil)
}

// holdQueue declares an exclusive queue on the victim. It is freed when a client of another node can
// declare it.
func (f *flow) holdQueue() (awaitRelease func() error) {
	harness.Must(f.t, f.declareExclusive(f.atVictim()))
	conn := f.dial(f.from)
	return func() error {
		for {
			ch, err := conn.Channel()
			if err != nil {
				return err
			}
			err = f.declareExclusive(ch)
			// RabbitMQ answers 404 while it knows the queue and cannot reach it.
			refusal, ok := errors.AsType[*amqp.Error](err)
			if !ok || (refusal.Code != amqp.ResourceLocked && refusal.Code != amqp.NotFound) {
				return err
			}
			<-time.After(f.pace)
		}
	}
}

// holdDelivery leaves a delivery on the victim unacknowledged. It is freed when a consumer on another
// node gets it.
func (f *flow) holdDelivery() (awaitRelease func() error) {
	next := f.queueAt(f.from)
	held, err := f.atVictim().Consume(f.name, "", false, false, false, false, nil)
	harness.Must(f.t, err)
	harness.Must(f.t, f.publisher("", nil)(nil))
	harness.Receive(f.t, held)
	released, err := next.Consume(f.name, "", true, false, false, false, nil)
	harness.Must(f.t, err)
	return func() error {
		if _, ok := <-released; !ok {
			return amqp.ErrClosed
		}
		return nil
	}
}
