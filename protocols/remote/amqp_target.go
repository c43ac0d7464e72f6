package remote

import (
	"bytes"
	"context"
	"errors"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

// headerOriginalUser holds a user_id that the other broker would refuse.
const headerOriginalUser = "x-original-user-id"

var (
	errNack        = errors.New("the broker has rejected the message; a queue may be full")
	errUnconfirmed = errors.New("the broker does not confirm the messages; it may have a disk or memory alarm")
)

// amqpTarget publishes mandatory messages to another broker, with confirms.
type amqpTarget struct {
	conn      *amqpConn
	channel   *amqp091.Channel
	closed    chan *amqp091.Error
	isTrivium bool
	returned  chan amqp091.Return // has room for maxUnconfirmed
	limit     queueLimit          // of the queue that last rejected a message

	// progressed is when send last wrote a message or got a confirm, in Unix nanoseconds. It is 0 between calls.
	progressed atomic.Int64
}

// maxUnconfirmed bounds the publishes in flight, and with them the buffer for returns.
const maxUnconfirmed = 512

func openAMQPTarget(ctx context.Context, spec *shovel.Spec, u *url.URL) (shovel.Target, error) {
	t := &amqpTarget{closed: make(chan *amqp091.Error, 1), returned: make(chan amqp091.Return, maxUnconfirmed)}
	return t, dialAMQP(ctx, spec, u, nil, func(c *amqpConn) (err error) {
		t.conn, t.isTrivium = c, c.Properties["product"] == "Trivium"
		if spec.Target.Queue != "" {
			if err := c.ensureQueue(&spec.Target); err != nil {
				return err
			}
		}
		if t.channel, err = c.Channel(); err != nil {
			return err
		}

		t.channel.NotifyClose(t.closed)
		t.channel.NotifyReturn(t.returned)
		return t.channel.Confirm(false)
	})
}

// Send implements shovel.Target.
func (t *amqpTarget) Send(ctx context.Context, batch []*shovel.Message) error {
	defer t.conn.interruptAfter(ctx)()
	for part := range slices.Chunk(batch, maxUnconfirmed) {
		err := t.send(part)
		if err != nil || slices.ContainsFunc(part, func(m *shovel.Message) bool { return m.Err != nil && m.Err != shovel.ErrUnroutable }) {
			return err
		}
	}
	return nil
}

// send publishes messages and waits for their confirms.
func (t *amqpTarget) send(batch []*shovel.Message) error {
	defer t.progressed.Store(0)

	var confirms []*amqp091.DeferredConfirmation
	var broken error
	for _, m := range batch {
		t.progressed.Store(time.Now().UnixNano())
		p, err := t.publishing(m)
		if err != nil {
			m.Err = shovel.Refusal(err)
			break
		}
		var confirm *amqp091.DeferredConfirmation
		confirm, broken = t.channel.PublishWithDeferredConfirm(m.Exchange, m.Key, true, false, p)
		if broken != nil {
			break
		}
		confirms = append(confirms, confirm)
	}

	for i, confirm := range confirms {
		t.progressed.Store(time.Now().UnixNano())
		if confirm.Wait() { // a close of the channel ends the wait too
			batch[i].Err = nil
		} else if !t.channel.IsClosed() {
			batch[i].Err = t.rejection(batch[i])
		}
	}

	t.markReturned(batch[:len(confirms)])
	if t.channel.IsClosed() {
		broken = amqp091.ErrClosed
		if reason := <-t.closed; reason != nil {
			broken = reason
		}
	}

	// The broker refuses a message by closing the channel, which names it only if it was alone.
	if e, ok := errors.AsType[*amqp091.Error](broken); ok && len(confirms) == 1 && batch[0].Err != nil &&
		(e.Code == amqp091.PreconditionFailed || e.Code == amqp091.ContentTooLarge) {
		batch[0].Err = shovel.Refusal(e)
	}
	return broken
}

// Stall returns an error if Send has made no progress for shovel.StuckTime. A broker with an alarm keeps the
// connection open and confirms nothing, so no attempt fails. It is safe for concurrent use.
func (t *amqpTarget) Stall() error {
	if at := t.progressed.Load(); at != 0 && time.Since(time.Unix(0, at)) >= shovel.StuckTime {
		return errUnconfirmed
	}
	return nil
}

func (t *amqpTarget) publishing(m *shovel.Message) (amqp091.Publishing, error) {
	exchange, key, p, err := amqpOf(m)
	// The name of the queue replaces the routing key, by which a queue of Trivium may order messages.
	if t.isTrivium && m.Exchange == kernel.ExchangeDefault && exchange != kernel.ExchangeDefault && p.Headers[kernel.HeaderKey] == nil {
		p.Headers[kernel.HeaderKey] = key
	}
	if p.UserId != "" && p.UserId != t.conn.user {
		p.Headers[headerOriginalUser] = p.UserId
		p.UserId = ""
	}
	return p, err
}

// markReturned fails the messages that the broker has returned. A return precedes the confirm and
// carries no delivery tag, so it stands for every message with its address and body.
func (t *amqpTarget) markReturned(batch []*shovel.Message) {
	for len(t.returned) > 0 {
		r := <-t.returned
		for _, m := range batch {
			if m.Err == nil && m.Exchange == r.Exchange && m.Key == r.RoutingKey && bytes.Equal(m.View.Value, r.Body) {
				m.Err = shovel.ErrUnroutable
			}
		}
	}
}

// Close implements shovel.Target.
func (t *amqpTarget) Close() { t.conn.Close() }
