package pubsub

import (
	"cmp"
	"context"
	"time"
	"unicode/utf8"

	amqp10 "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

// An export has the body of an AMQP 1.0 message as the broker shows it to other protocols. The payload is the content of a
// single data section or string. Any other body is given in its AMQP 1.0 encoding, with the type typeEncodedBody.

const typeEncodedBody = "amqp-1.0"

// setAMQP10Parts adds to m what WriteJSON needs of the body, and the properties that only AMQP 1.0 has.
func (m *Message) setAMQP10Parts(from *amqp10.Message) (err error) {
	_, m.amqp10.IsString = from.Value.(string)
	if p := from.Properties; p != nil {
		m.amqp10.To, m.amqp10.Subject, m.amqp10.ReplyToGroupID = p.To, p.Subject, p.ReplyToGroupID
		if valueOf(p.GroupSequence) > 0 {
			m.amqp10.GroupSequence = p.GroupSequence
		}
		if at := valueOf(p.AbsoluteExpiryTime).UnixMilli(); at > 0 {
			m.amqp10.ExpiresAt = &at
		}
	}

	if !m.amqp10.IsString && (from.Value != nil || from.Sequence != nil || len(from.Data) > 1) {
		m.properties[messageType] = typeEncodedBody
		m.encodedBody, err = (&amqp10.Message{Value: from.Value, Sequence: from.Sequence, Data: from.Data}).MarshalBinary()
	}
	return err
}

// setTypedBody gives out the body that the message had before its export, unless that was one data section. It reports
// whether the payload was an encoded body.
func (m *Outgoing) setTypedBody(out *amqp10.Message) (isDecoded bool) {
	if valueOf(m.amqp10).IsString && utf8.Valid(m.Payload) {
		out.Data, out.Value = nil, string(m.Payload)
		return false
	}

	var body amqp10.Message
	if m.properties.text(messageType) != typeEncodedBody || body.UnmarshalBinary(m.Payload) != nil {
		return false
	}
	out.Data, out.Value, out.Sequence = body.Data, body.Value, body.Sequence
	return true
}

// setAMQP10Properties sets the properties of out that only AMQP 1.0 has.
func (m *Outgoing) setAMQP10Properties(out *amqp10.Message) {
	parts := valueOf(m.amqp10)
	parts.IsString = false
	if parts == (amqpmessage.AMQP10Parts{}) {
		return
	}

	p := cmp.Or(out.Properties, new(amqp10.MessageProperties))
	p.To, p.Subject, p.GroupSequence, p.ReplyToGroupID = parts.To, parts.Subject, parts.GroupSequence, parts.ReplyToGroupID
	if parts.ExpiresAt != nil {
		p.AbsoluteExpiryTime = new(time.UnixMilli(*parts.ExpiresAt))
	}
	out.Properties = p
}

// publishInBothVersions sends each message over AMQP 0-9-1, unless it has parts that only AMQP 1.0 can express. To keep the
// order, it changes the version only when all earlier messages are confirmed.
func publishInBothVersions(ctx context.Context, s *Server, to *Target, messages <-chan Outgoing) (confirmed int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	m, ok := next(ctx, messages)
	for isFirst := true; ok || isFirst; isFirst = false { // even without a message, a wrong login is an error
		needs10 := m.amqp10 != nil
		run := make(chan Outgoing, cap(messages))
		go func() {
			defer close(run)
			for ; ok && (m.amqp10 != nil) == needs10; m, ok = next(ctx, messages) {
				if Enqueue(ctx, run, m) != nil {
					return
				}
			}
		}()

		publish := publishAMQP
		if needs10 {
			publish = publishAMQP10
		}
		n, err := publish(ctx, s, to, run)
		confirmed += n
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return confirmed, briefError(err)
		}
	}
	return confirmed, nil
}
