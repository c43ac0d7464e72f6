package laws

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

// stompNode is the node at which clients of AMQP 0-9-1 speak STOMP instead, if STOMP can do the same. The node is random, and
// a draw of its own would change the plans that find the planted faults.
const stompNode = 2

// fitsSTOMP reports whether STOMP can make an AMQP publication. It cannot address a queue without creating a missing one.
func (p publication) fitsSTOMP() bool {
	return p.protocol == amqp091 && p.node == stompNode && p.manner != overHTTP && p.to.exchange != ""
}

// fitsSTOMP reports whether STOMP can consume like an AMQP consumer. It cannot mix single and cumulative acks.
func (c consumption) fitsSTOMP() bool {
	return c.protocol == amqp091 && c.node == stompNode && !c.isCumulative
}

func dialSTOMP(ctx context.Context, s *sockets, l login) (*stomptest.Client, error) {
	socket, err := s.dial(l.at.STOMP)
	if err != nil {
		return nil, err
	}

	c := stomptest.NewClient(socket)
	_, err = c.Connect(ctx, "login", l.user, "passcode", password(l.user))
	return c, err
}

// stompHeader returns the header that carries a property.
func stompHeader(property string) string {
	if property == messageID {
		return "amqp-message-id"
	}
	return property
}

func stompName(name string) string { return strings.ReplaceAll(name, "/", "%2F") }

// A stompPublisher asks for a receipt of each message, or of the commit.
type stompPublisher struct{ *stomptest.Client }

func openSTOMPPublisher(ctx context.Context, s *sockets, l login) (stompPublisher, error) {
	c, err := dialSTOMP(ctx, s, l)
	return stompPublisher{c}, err
}

// publish takes only the message that an ERROR frame names for refused. Later ones may have been stored before the
// connection ended.
func (p stompPublisher) publish(ctx context.Context, messages []*message) error {
	if manner := messages[0].manner; manner == committed || manner == aborted {
		return p.publishInTransaction(ctx, messages)
	}

	for _, m := range messages {
		if err := p.send(m, "receipt", m.id); err != nil {
			return err
		}
	}
	for _, m := range messages {
		if err := p.AwaitReceipt(ctx, m.id); err != nil {
			if isSTOMPRefusal(err, m.id) {
				m.outcome = outcome{refused, err}
			}
			return err
		}
		m.answer = accepted
	}
	return nil
}

func (p stompPublisher) publishInTransaction(ctx context.Context, messages []*message) error {
	id := messages[0].id
	err := p.Send("BEGIN", "", "transaction", id)
	for _, m := range messages {
		err = errors.Join(err, p.send(m, "transaction", id))
	}

	if messages[0].manner == aborted {
		setOutcomes(messages, outcome{answer: withdrawn})
		return errors.Join(err, p.Call(ctx, "ABORT", "", "transaction", id))
	}
	if err == nil {
		err = p.Call(ctx, "COMMIT", "", "transaction", id)
	}
	if err == nil {
		setOutcomes(messages, outcome{answer: accepted})
	}
	return err // a commit that has failed may have stored any of the messages
}

func isSTOMPRefusal(err error, receipt string) bool {
	f, isFrame := errors.AsType[*stomptest.Frame](err)
	return isFrame && f.Headers["receipt-id"] == receipt && f.Headers["message"] != "internal_error"
}

func (p stompPublisher) send(m *message, headers ...string) error {
	headers = append(headers, "destination", "/exchange/"+m.to.exchange+"/"+stompName(m.to.routingKey()), "persistent", "true")
	for name, value := range m.properties() {
		headers = append(headers, stompHeader(name), value)
	}
	for name, value := range m.headers() {
		headers = append(headers, name, fmt.Sprint(value))
	}

	if m.ttl > 0 {
		headers = append(headers, "expiration", strconv.Itoa(m.ttl))
	}
	if m.priority > 0 {
		headers = append(headers, "priority", strconv.Itoa(int(m.priority)))
	}
	return p.Send("SEND", m.body(), headers...)
}

// subscribeSTOMP starts a subscriber of a queue.
func subscribeSTOMP(ctx context.Context, s *subscription, l login, c consumption) error {
	client, err := dialSTOMP(ctx, s.sockets, l)
	if err != nil {
		return err
	}
	err = client.Call(ctx, "SUBSCRIBE", "", "destination", "/amq/queue/"+stompName(c.from), "id", c.name,
		"ack", "client-individual", "prefetch-count", strconv.Itoa(c.prefetch))
	if err != nil {
		return err
	}

	call := func(command string, headers ...string) error {
		ctx, cancel := context.WithTimeout(s.sockets.ctx, harness.Timeout)
		defer cancel()
		return client.Call(ctx, command, "", headers...)
	}
	s.leave = func(how departure) error {
		if how == closeChannel {
			return call("UNSUBSCRIBE", "id", c.name)
		}
		return call("DISCONNECT")
	}

	go func() {
		defer close(s.parcels)
		for {
			// An ERROR frame with a receipt-id is for the call that waits for it.
			got, err := client.NextWhere(s.sockets.ctx, func(f *stomptest.Frame) bool { return f.Headers["receipt-id"] == "" })
			if err != nil || got.Command != "MESSAGE" {
				return
			}

			s.deliver(parcel{contentOfSTOMP(got), func(d disposition, _ bool) (certainty, error) {
				switch {
				case d == hold && c.isTransactional:
					return sentOnly, errors.Join(settleInSTOMPTransaction(client, got, accept), call("ABORT", "transaction", "t"))
				case d == hold:
					return sentOnly, nil
				case c.isTransactional:
					return confirmed, errors.Join(settleInSTOMPTransaction(client, got, d), call("COMMIT", "transaction", "t"))
				}
				return sentOnly, settleSTOMP(client, got, d)
			}})
		}
	}()
	return nil
}

func settleInSTOMPTransaction(c *stomptest.Client, got *stomptest.Frame, d disposition) error {
	return errors.Join(c.Send("BEGIN", "", "transaction", "t"), settleSTOMP(c, got, d, "transaction", "t"))
}

func settleSTOMP(c *stomptest.Client, got *stomptest.Frame, d disposition, headers ...string) error {
	headers = append(headers, "id", got.Headers["ack"])
	if d == accept {
		return c.Send("ACK", "", headers...)
	}
	return c.Send("NACK", "", append(headers, "requeue", strconv.FormatBool(d == requeue))...)
}

// contentOfSTOMP returns a message in the form of AMQP 0-9-1, whose properties STOMP has.
func contentOfSTOMP(got *stomptest.Frame) content {
	p := properties{}
	for _, name := range allProperties {
		p[name] = got.Headers[stompHeader(name)]
	}
	p[replyTo] = strings.TrimPrefix(p[replyTo], "/reply-queue/")
	return content{body: got.Body, properties: p, over: amqp091}
}
