package laws

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func dialAMQP(s *sockets, l login) (*amqp.Connection, *amqp.Channel, error) {
	socket, err := s.dial(l.at.AMQP)
	if err != nil {
		return nil, nil, err
	}

	frameSize := min(max(s.profile.frameSize, minFrameMax), s.network.limits[frameMaxFlag])
	socket = &frameChecker{Conn: socket, network: s.network, protocol: amqp091, limit: frameSize}

	credentials := &amqp.PlainAuth{Username: l.user, Password: password(l.user)}
	conn, err := amqp.Open(socket, amqp.Config{SASL: []amqp.Authentication{credentials}, Vhost: "/", FrameSize: frameSize})
	if err != nil {
		return nil, nil, err
	}
	ch, err := conn.Channel()
	return conn, ch, err
}

// An amqpPublisher is a channel with confirms or with transactions.
type amqpPublisher struct {
	*amqp.Channel
	sockets *sockets
	returns chan amqp.Return
	closed  chan *amqp.Error
}

func openAMQPPublisher(s *sockets, l login) (*amqpPublisher, error) {
	_, ch, err := dialAMQP(s, l)
	if err != nil {
		return nil, err
	}

	if l.mode == committed {
		err = ch.Tx()
	} else {
		err = ch.Confirm(false)
	}
	return &amqpPublisher{
		ch,
		s,
		ch.NotifyReturn(make(chan amqp.Return, parcelBuffer)),
		ch.NotifyClose(make(chan *amqp.Error, 1)),
	}, err
}

func (p *amqpPublisher) publish(ctx context.Context, messages []*message) error {
	// The library's calls have no deadline.
	defer context.AfterFunc(ctx, p.sockets.drop)()

	var confirms []*amqp.DeferredConfirmation
	var err error
	for _, m := range messages {
		out := m.properties().toAMQP()
		out.Body = []byte(m.body())
		out.DeliveryMode = amqp.Persistent
		out.Headers = m.headers()
		out.Priority = m.priority
		if m.ttl > 0 {
			out.Expiration = strconv.Itoa(m.ttl)
		}

		confirm, publishErr := p.PublishWithDeferredConfirm(m.to.exchange, m.to.routingKey(), true, false, out)
		err = errors.Join(err, publishErr)
		confirms = append(confirms, confirm)
	}

	switch {
	case messages[0].manner == aborted:
		// The commit would publish what the rollback has left behind.
		setOutcomes(messages, outcome{answer: withdrawn})
		if err == nil {
			err = p.TxRollback()
		}
		if err == nil {
			err = p.TxCommit()
		}
	case err != nil:
	case messages[0].manner == committed:
		err = p.TxCommit()
		if err == nil {
			setOutcomes(messages, outcome{answer: accepted})
		}
	default:
		for i, confirm := range confirms {
			if confirm.Wait() {
				messages[i].answer = accepted
			}
		}
	}
	return p.explain(ctx, messages, err)
}

// explain completes the outcomes. The library reports a return or the channel's error before the confirm.
func (p *amqpPublisher) explain(ctx context.Context, messages []*message, err error) error {
	for len(p.returns) > 0 {
		returned := <-p.returns
		for _, m := range messages {
			if m.answer == accepted && m.id == idOf(string(returned.Body)) {
				m.answer = unroutable
			}
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}
	if !p.IsClosed() {
		if err == nil {
			setOutcomes(messages, outcome{refused, errors.New("basic.nack")})
		}
		return err
	}

	reason := <-p.closed
	err = fmt.Errorf("the channel is closed: %v", reason)
	if reason != nil && reason.Server && reason.Code != amqp.ConnectionForced {
		setOutcomes(messages, outcome{refused, err})
	}
	return err
}

// getAMQP takes one message from a queue with basic.get, and reports whether there was one.
func (r *run) getAMQP(at harness.Addresses, queue string, d disposition) (found bool, err error) {
	l := login{at: at, user: admin, protocol: amqp091, mode: committed}
	conn, err := r.clients.connect(r.ctx, l, r.now)
	if err != nil {
		return false, err
	}
	ch := conn.publisher.(*amqpPublisher)

	got, found, err := ch.Get(queue, false)
	if found {
		index := r.journal.take(queue, contentOfAMQP(got), d)
		err = errors.Join(settleAMQP(got, d, false), ch.TxCommit())
		if err != nil {
			r.journal.settle(index, d, unsure)
		}
	}

	if err != nil {
		r.clients.drop(l)
	}
	return found, err
}

func settleAMQP(got amqp.Delivery, d disposition, multiple bool) error {
	switch {
	case d == accept:
		return got.Ack(multiple)
	case multiple || got.DeliveryTag%2 == 0:
		return got.Nack(multiple, d == requeue)
	}
	return got.Reject(d == requeue)
}

// subscribeAMQP starts a consumer of a queue, of a temporary queue that it declares, or of a queue's log.
func subscribeAMQP(s *subscription, l login, c consumption) error {
	conn, ch, err := dialAMQP(s.sockets, l)
	if err != nil {
		return err
	}

	err = ch.Qos(c.prefetch, 0, false)
	if c.isTransactional {
		err = errors.Join(err, ch.Tx())
	}
	if c.binding.exchange != "" {
		_, declareErr := ch.QueueDeclare(c.from, false, !c.isExclusive, c.isExclusive, false, nil)
		err = errors.Join(err, declareErr, ch.QueueBind(c.from, c.binding.key, c.binding.exchange, false, nil))
	}

	if err != nil {
		return err
	}

	queue, arguments := c.from, amqp.Table(nil)
	if c.log != "" {
		queue, arguments = c.log, amqp.Table{"x-stream-offset": "first"}
	}
	deliveries, err := ch.Consume(queue, c.name, false, false, false, false, arguments)
	if err != nil {
		return err
	}

	s.leave = func(how departure) error {
		if how == closeConnection {
			return conn.Close()
		}
		if c.prefetch%2 == 1 { // some applications cancel first
			if err := ch.Cancel(c.name, false); err != nil {
				return err
			}
		}
		return ch.Close()
	}

	go func() {
		defer close(s.parcels)
		for got := range deliveries {
			s.deliver(parcel{contentOfAMQP(got), func(d disposition, cumulative bool) (certainty, error) {
				switch {
				case d == hold && c.isTransactional:
					return sentOnly, errors.Join(got.Ack(false), ch.TxRollback())
				case d == hold:
					return sentOnly, nil
				case c.isTransactional:
					return confirmed, errors.Join(settleAMQP(got, d, cumulative), ch.TxCommit())
				}
				return sentOnly, settleAMQP(got, d, cumulative)
			}})
		}
	}()
	return nil
}
