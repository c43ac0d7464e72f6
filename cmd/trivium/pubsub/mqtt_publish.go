package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
)

// Limits of the unconfirmed publishes over MQTT. The library keeps a copy of each.
const (
	mqttPublishWindow = 1024
	mqttPublishBytes  = 8 << 20
)

// mqttPublisher sends messages in order, without waiting for the answer to each.
type mqttPublisher struct {
	*mqttClient
	to *Target

	pending      []unanswered // oldest first
	pendingBytes int
	confirmed    int   // messages before the first failure
	failure      error // the first one
	// Of the messages that were sent after the confirmed ones, these count those that the broker has also confirmed, and
	// those that it has not answered.
	confirmedLater, unknown int
}

// unanswered is a publish whose answer has not been taken.
type unanswered struct {
	answer <-chan packets.ControlPacket
	bytes  int
}

// publishMQTT counts messages with QoS 0 as confirmed once they are sent. After a failure it sends no more, and its error
// says what became of the messages that were already in flight.
func publishMQTT(ctx context.Context, s *Server, to *Target, messages <-chan Outgoing) (confirmed int, err error) {
	c, err := dialMQTT(ctx, s, window, nil)
	if err != nil {
		return 0, err
	}
	defer c.close()
	// A broker with an alarm stops reading, and an interruption must end the write that waits for it.
	stop := context.AfterFunc(ctx, func() { _ = c.conn.SetWriteDeadline(time.Now().Add(time.Second)) })
	defer stop()

	p := &mqttPublisher{mqttClient: c, to: to}
	p.run(messages)

	err = p.failure
	if p.confirmedLater > 0 {
		err = fmt.Errorf("%w; later messages that were confirmed too: %d", err, p.confirmedLater)
	}
	if p.unknown > 0 {
		err = fmt.Errorf("%w; messages without an answer, which may be stored: %d", err, p.unknown)
	}
	return p.confirmed, err
}

// run waits for the input and for the oldest answer at once, so that a refusal shows without a further message.
func (p *mqttPublisher) run(messages <-chan Outgoing) {
	for (messages != nil && p.failure == nil) || len(p.pending) > 0 {
		// All answers that have arrived are taken first, so that the next batch is large.
		if len(p.pending) > 0 && len(p.pending[0].answer) > 0 {
			p.take(<-p.pending[0].answer)
			continue
		}
		if p.ctx.Err() != nil {
			p.abandon()
			return
		}

		input := messages
		if !p.hasRoom() {
			input = nil
		}
		var oldest <-chan packets.ControlPacket
		answered := func() {}
		if len(p.pending) > 0 {
			oldest = p.pending[0].answer
			answered = reportIfLate(p.to)
		}

		select {
		case <-p.ctx.Done():
		case answer := <-oldest:
			p.take(answer)
		case m, ok := <-input:
			if ok {
				p.send(m, input)
			} else {
				messages = nil
			}
		}
		answered()
	}
}

func (p *mqttPublisher) hasRoom() bool {
	return p.failure == nil && len(p.pending) < min(mqttPublishWindow, p.receiveMaximum) && p.pendingBytes < mqttPublishBytes
}

// send sends a message together with those that are ready in more, as far as there is room.
func (p *mqttPublisher) send(m Outgoing, more <-chan Outgoing) {
	var err error
	sent := 0
	flushErr := p.conn.batch(func() {
		for err = p.write(m); err == nil; err = p.write(<-more) {
			sent++
			if len(more) == 0 || !p.hasRoom() || sent == mqttPublishWindow {
				return
			}
		}
	})

	if p.to.QoS == 0 && flushErr == nil {
		p.confirmed += sent
	}
	if err = cmp.Or(err, flushErr); err == nil {
		return
	}

	// The earlier messages precede this failure.
	for len(p.pending) > 0 && p.ctx.Err() == nil {
		select {
		case <-p.ctx.Done():
		case answer := <-p.pending[0].answer:
			p.take(answer)
		}
	}
	p.abandon()
	p.failure = cmp.Or(p.failure, err)
}

func (p *mqttPublisher) write(m Outgoing) error {
	if len(m.Payload) > p.maxPacketSize { // the broker would close the connection
		return atLine(
			m.line,
			fmt.Errorf("the message has %d bytes, and the broker's limit for a packet is %d", len(m.Payload), p.maxPacketSize),
		)
	}

	_, err := p.PublishWithOptions(p.ctx, m.forMQTT(p.to), paho.PublishOptions{Method: paho.PublishMethod_AsyncSend})
	if err == nil && p.to.QoS > 0 {
		p.pending = append(p.pending, unanswered{p.session.lastAnswer, len(m.Payload)})
		p.pendingBytes += len(m.Payload)
	}
	return err
}

// take handles the answer to the oldest publish. The zero packet stands for none.
func (p *mqttPublisher) take(answer packets.ControlPacket) {
	p.pendingBytes -= p.pending[0].bytes
	p.pending = p.pending[1:]

	switch err := refusalOf(answer); {
	case answer.Content == nil:
		p.unknown++
		<-p.ctx.Done() // the library reports the reason after it has ended the session
		p.failure = cmp.Or(p.failure, context.Cause(p.ctx))
	case err != nil:
		p.failure = cmp.Or(p.failure, err)
	case p.failure != nil:
		p.confirmedLater++
	default:
		p.confirmed++
	}
}

// abandon takes the answers that arrived before the connection was lost or the command was interrupted.
func (p *mqttPublisher) abandon() {
	for len(p.pending) > 0 {
		select {
		case answer := <-p.pending[0].answer:
			p.take(answer)
		default:
			p.take(packets.ControlPacket{})
		}
	}
	p.failure = cmp.Or(p.failure, context.Cause(p.ctx))
}

// refusalOf returns the error in the last answer to a publish, or nil. A PUBREC is the last only if it is a refusal.
func refusalOf(answer packets.ControlPacket) error {
	const firstError = 0x80 // MQTT 5.0, 2.4
	var code byte
	var reason func() string
	var properties *packets.Properties
	switch ack := answer.Content.(type) {
	case *packets.Puback:
		code, reason, properties = ack.ReasonCode, ack.Reason, ack.Properties
	case *packets.Pubrec:
		code, reason, properties = ack.ReasonCode, ack.Reason, ack.Properties
	}

	if code < firstError {
		return nil
	}

	err := fmt.Errorf("error publishing: %s", reason())
	if code == packets.PubackQuotaExceeded {
		err = errors.New("the broker has refused the message because of a limit, a quota or a full queue (0x97); its log says which")
	}
	if properties != nil && properties.ReasonString != "" {
		return fmt.Errorf("%w; the broker says: %s", err, properties.ReasonString)
	}
	return err
}
