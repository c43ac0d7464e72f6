package laws

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func dialAMQP10(ctx context.Context, s *sockets, l login) (*goamqp.Conn, *goamqp.Session, error) {
	socket, err := s.dial(l.at.AMQP)
	if err != nil {
		return nil, nil, err
	}

	socket = &frameChecker{Conn: socket, network: s.network, protocol: amqp10, limit: s.profile.frameSize}
	conn, err := goamqp.NewConn(ctx, socket, &goamqp.ConnOptions{
		SASLType:     goamqp.SASLTypePlain(l.user, password(l.user)),
		MaxFrameSize: uint32(s.profile.frameSize),
	})
	if err != nil {
		return nil, nil, err
	}
	session, err := conn.NewSession(ctx, nil)
	return conn, session, err
}

// An amqp10Publisher is a session with a link for each address that it has used.
type amqp10Publisher struct {
	session *goamqp.Session
	senders map[address]*goamqp.Sender
}

func openAMQP10Publisher(ctx context.Context, s *sockets, l login) (*amqp10Publisher, error) {
	_, session, err := dialAMQP10(ctx, s, l)
	return &amqp10Publisher{session, map[address]*goamqp.Sender{}}, err
}

func (p *amqp10Publisher) publish(ctx context.Context, messages []*message) error {
	err := p.send(ctx, messages)
	if _, isFromBroker := errors.AsType[*goamqp.Error](err); isFromBroker {
		setOutcomes(messages, outcome{refused, err})
	}
	return err
}

func (p *amqp10Publisher) send(ctx context.Context, messages []*message) error {
	sender, err := p.sender(ctx, messages[0].to)
	if err != nil {
		return err
	}

	var receipts []goamqp.SendReceipt
	for _, m := range messages {
		out := goamqp.NewMessage([]byte(m.body()))
		out.Header = &goamqp.MessageHeader{
			Durable:  true,
			Priority: 4, // the protocol's default, which the library omits; it would send 0 as a priority
			TTL:      time.Duration(m.ttl) * time.Millisecond,
		}
		out.Properties = m.properties().toAMQP10()
		out.ApplicationProperties = m.headers()

		receipt, err := sender.SendWithReceipt(ctx, out, nil)
		if err != nil {
			return err
		}
		receipts = append(receipts, receipt)
	}

	for i, receipt := range receipts {
		state, err := receipt.Wait(ctx)
		switch state := state.(type) {
		case *goamqp.StateAccepted:
			messages[i].answer = accepted
		case *goamqp.StateReleased:
			messages[i].answer = unroutable
		case *goamqp.StateRejected:
			messages[i].outcome = outcome{refused, fmt.Errorf("rejected: %v", state.Error)}
		default:
			return fmt.Errorf("got the outcome %v: %w", state, err)
		}
	}
	return nil
}

func (p *amqp10Publisher) sender(ctx context.Context, to address) (*goamqp.Sender, error) {
	if sender, ok := p.senders[to]; ok {
		return sender, nil
	}

	target := "/queues/" + url.PathEscape(to.key)
	if to.exchange != "" {
		target = "/exchanges/" + to.exchange + "/" + to.routingKey()
	}
	sender, err := p.session.NewSender(ctx, target, nil)
	if err == nil {
		p.senders[to] = sender
	}
	return sender, err
}

// subscribeAMQP10 starts a receiver. The library gives back one credit for each message that is settled.
func subscribeAMQP10(ctx context.Context, s *subscription, l login, c consumption) error {
	conn, session, err := dialAMQP10(ctx, s.sockets, l)
	if err != nil {
		return err
	}
	receiver, err := session.NewReceiver(ctx, "/queues/"+url.QueryEscape(c.from),
		&goamqp.ReceiverOptions{Credit: int32(c.prefetch)})
	if err != nil {
		return err
	}

	s.leave = func(how departure) error {
		ctx, cancel := context.WithTimeout(s.sockets.ctx, harness.Timeout)
		defer cancel()
		if how == closeChannel {
			return receiver.Close(ctx)
		}
		return errors.Join(session.Close(ctx), conn.Close())
	}

	go func() {
		defer close(s.parcels)
		ctx := s.sockets.ctx
		for got, err := receiver.Receive(ctx, nil); err == nil; got, err = receiver.Receive(ctx, nil) {
			s.deliver(parcel{contentOfAMQP10(got), func(d disposition, _ bool) (certainty, error) {
				switch d {
				case accept:
					return sentOnly, receiver.AcceptMessage(ctx, got)
				case reject:
					return sentOnly, receiver.RejectMessage(ctx, got, nil)
				case release:
					return sentOnly, receiver.ReleaseMessage(ctx, got)
				case requeue:
					return sentOnly, receiver.ModifyMessage(ctx, got, &goamqp.ModifyMessageOptions{DeliveryFailed: true})
				}
				return sentOnly, nil
			}})
		}
	}()
	return nil
}
