package remote

import (
	"bytes"
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

var errNack = errors.New("the broker has rejected the message; a queue may be full")

// amqpTarget publishes mandatory messages to another broker, with confirms.
type amqpTarget struct {
	stallWatch
	conn  *amqpConn
	limit queueLimit // of the queue that last rejected a message
	// denied holds the addresses that the broker has denied. A message for such an address is sent alone, because a
	// denial closes the channel, and the confirms of earlier messages are lost with it.
	denied map[amqpAddress]bool

	channel  *amqp091.Channel
	closed   chan *amqp091.Error
	returned chan amqp091.Return // has room for maxUnconfirmed
}

type amqpAddress struct{ exchange, key string }

func addressOf(m *shovel.Message) amqpAddress { return amqpAddress{m.Exchange, m.Key} }

const (
	// maxUnconfirmed bounds the publishes in flight, and with them the buffer for returns.
	maxUnconfirmed = 512
	// maxDenied bounds amqpTarget.denied.
	maxDenied = 4096
)

func openAMQPTarget(ctx context.Context, spec *shovel.Spec, u *url.URL) (shovel.Target, error) {
	t := &amqpTarget{denied: map[amqpAddress]bool{}}
	return t, dialAMQP(ctx, spec, u, nil, func(c *amqpConn) error {
		t.conn, t.traffic = c, &c.traffic
		if spec.Target.Queue != "" {
			if err := c.ensureQueue(&spec.Target); err != nil {
				return err
			}
		}
		return t.openChannel()
	})
}

func (t *amqpTarget) openChannel() (err error) {
	if t.channel, err = t.conn.Channel(); err != nil {
		return err
	}
	t.closed = t.channel.NotifyClose(make(chan *amqp091.Error, 1))
	t.returned = t.channel.NotifyReturn(make(chan amqp091.Return, maxUnconfirmed))
	return t.channel.Confirm(false)
}

// Send implements shovel.Target.
func (t *amqpTarget) Send(ctx context.Context, batch []*shovel.Message) error {
	defer t.conn.interruptAfter(ctx)()
	defer t.idle()

	for len(batch) > 0 {
		part := t.nextPart(batch)
		batch = batch[len(part):]

		wasOpen := !t.conn.IsClosed()
		err := t.send(part)
		if wasOpen && len(part) == 1 && part[0].Err != nil && isAMQPHangUp(err) {
			part[0].Err = shovel.HangUp(err)
		}
		if e, ok := errors.AsType[*amqp091.Error](err); ok && e.Code == amqp091.AccessRefused && !t.conn.IsClosed() {
			t.noteDenial(part, e)
			return t.openChannel()
		}
		if err != nil || slices.ContainsFunc(part, func(m *shovel.Message) bool {
			return m.Err != nil && m.Err != shovel.ErrUnroutable
		}) {
			return err
		}
		delete(t.denied, addressOf(part[0]))
	}
	return nil
}

// isAMQPHangUp reports whether the broker has closed the connection, other than to shut down.
func isAMQPHangUp(err error) bool {
	e, ok := errors.AsType[*amqp091.Error](err)
	if !ok {
		return isHangUp(err)
	}
	if e.Server {
		return e.Code >= amqp091.FrameError
	}
	// The library keeps only the text of a socket's error.
	return slices.ContainsFunc(hangUps, func(cause error) bool { return strings.HasSuffix(e.Reason, cause.Error()) })
}

// nextPart returns the messages at the front of a batch that are in flight together.
func (t *amqpTarget) nextPart(batch []*shovel.Message) []*shovel.Message {
	batch = batch[:min(len(batch), maxUnconfirmed)]
	if i := slices.IndexFunc(batch, func(m *shovel.Message) bool { return t.denied[addressOf(m)] }); i >= 0 {
		return batch[:max(i, 1)]
	}
	return batch
}

// noteDenial sets the outcome of the first unconfirmed message of a part after the broker has denied access. The denial
// is known to concern that message only if the part has no other message. Otherwise the message gets an ordinary
// failure, after which the shovel's runner sends it alone.
func (t *amqpTarget) noteDenial(part []*shovel.Message, denial *amqp091.Error) {
	i := slices.IndexFunc(part, func(m *shovel.Message) bool { return m.Err != nil && m.Err != shovel.ErrUnroutable })
	switch {
	case i < 0:
	case len(part) > 1:
		part[i].Err = denial
	default:
		part[0].Err = shovel.Denial(denial)
		if len(t.denied) == maxDenied {
			clear(t.denied)
		}
		t.denied[addressOf(part[0])] = true
	}
}

// send publishes messages and waits for their confirms.
func (t *amqpTarget) send(batch []*shovel.Message) error {
	var confirms []*amqp091.DeferredConfirmation
	var broken error
	for _, m := range batch {
		t.progress()
		p, err := t.publishing(m)
		if err != nil {
			m.Err = shovel.Refusal(err)
			break
		}
		var confirm *amqp091.DeferredConfirmation
		confirm, broken = t.channel.PublishWithDeferredConfirm(m.Exchange, t.routingKey(m), true, false, p)
		if broken != nil {
			break
		}
		confirms = append(confirms, confirm)
	}

	for i, confirm := range confirms {
		t.progress()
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

	// The broker refuses a message by closing the channel, which identifies the message only if no other was in flight.
	if e, ok := errors.AsType[*amqp091.Error](broken); ok && len(confirms) == 1 && batch[0].Err != nil &&
		(e.Code == amqp091.PreconditionFailed || e.Code == amqp091.ContentTooLarge) {
		batch[0].Err = shovel.Refusal(e)
	}
	return broken
}

// routingKey returns the key with which a message is published. A Trivium takes a key with a slash as an MQTT topic.
func (t *amqpTarget) routingKey(m *shovel.Message) string {
	if kernel.KeyIsName(m.ExactTopic) && t.conn.isTrivium() {
		return m.ExactTopic
	}
	return m.Key
}

func (t *amqpTarget) publishing(m *shovel.Message) (amqp091.Publishing, error) {
	exchange, key, p, err := amqpOf(m)
	// The name of the queue replaces the routing key, by which a queue of Trivium may order messages.
	if t.conn.isTrivium() && m.Exchange == kernel.ExchangeDefault &&
		exchange != kernel.ExchangeDefault && p.Headers[kernel.HeaderKey] == nil {
		p.Headers[kernel.HeaderKey] = key
	}
	if m.MQTTTopic != "" && (m.Key != key || m.ExactTopic != "") {
		p.Headers[kernel.HeaderStatedTopic] = m.MQTTTopic
	}
	if p.UserId != "" && p.UserId != t.conn.user {
		p.Headers[amqpmessage.HeaderOriginalUser] = p.UserId
		p.UserId = ""
	}
	return p, err
}

// markReturned fails the messages that the broker has returned. A return precedes the confirm and carries no delivery
// tag, so it is applied to every message with the same address and body.
func (t *amqpTarget) markReturned(batch []*shovel.Message) {
	for len(t.returned) > 0 {
		r := <-t.returned
		for _, m := range batch {
			if m.Err == nil && m.Exchange == r.Exchange && t.routingKey(m) == r.RoutingKey && bytes.Equal(m.View.Value, r.Body) {
				m.Err = shovel.ErrUnroutable
			}
		}
	}
}

// Close implements shovel.Target.
func (t *amqpTarget) Close() { t.conn.Close() }
