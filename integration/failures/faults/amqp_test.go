package faults

import (
	"bytes"
	"encoding/binary"
	"net"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

const frameMax = amqptest.FrameMax

func (s *fixture) rawDial() *amqptest.Client {
	s.t.Helper()
	nc, err := net.DialTimeout("tcp", s.AMQP, harness.Timeout)
	must(s.t, err)
	return amqptest.New(s.t, nc, 6*harness.Timeout)
}

// rawStart connects and reads connection.start.
func (s *fixture) rawStart() *amqptest.Client {
	s.t.Helper()
	r := s.rawDial()
	r.Write([]byte(wire.ProtocolHeader))
	amqptest.Want[wire.ConnectionStart](r)
	return r
}

// rawOpen completes the handshake and opens channel 1.
func (s *fixture) rawOpen(heartbeat uint16) *amqptest.Client {
	s.t.Helper()
	return s.rawDial().Open(heartbeat)
}

// wantConnectionClose wants connection.close, answers it and waits for the end.
func wantConnectionClose(r *amqptest.Client, code uint16, text string) {
	r.T.Helper()
	m := amqptest.Want[wire.ConnectionClose](r)
	name := wire.Code(code).String()
	if m.ReplyCode != code || !strings.HasPrefix(m.ReplyText, name+" - ") || !strings.Contains(m.ReplyText, text) {
		r.T.Errorf("closed with %d %q, want %d %q", m.ReplyCode, m.ReplyText, code, text)
	}
	r.Send(0, &wire.ConnectionCloseOk{})
	r.WantClosed()
}

// wantChannelClose wants channel.close and opens the channel again.
func wantChannelClose(r *amqptest.Client, code uint16, text string) {
	r.T.Helper()
	m := amqptest.Want[wire.ChannelClose](r)
	if m.ReplyCode != code || !strings.Contains(m.ReplyText, text) {
		r.T.Errorf("closed with %d %q, want %d %q", m.ReplyCode, m.ReplyText, code, text)
	}
	r.Send(1, &wire.ChannelCloseOk{})
	r.Send(1, &wire.ChannelOpen{})
	amqptest.Want[wire.ChannelOpenOk](r)
}

// refusal is an invalid input and its expected error.
type refusal struct {
	name string
	send []byte
	text string
}

// refused sends each on a connection of its own, followed by a good publish that
// must not be read any more.
func (s *fixture) refused(code uint16, cases ...refusal) {
	s.t.Helper()
	after := publishTo(kept, 1, "after the fault")
	for _, c := range cases {
		s.t.Run(c.name, func(t *testing.T) {
			r := s.rawOpen(0)
			r.T = t
			r.Write(join(c.send, after))
			wantConnectionClose(r, code, c.text)
		})
	}
}

// frame encodes a frame without validation.
func frame(kind byte, channel uint16, payload []byte) []byte {
	b := []byte{kind, byte(channel >> 8), byte(channel), 0, 0, 0, 0}
	binary.BigEndian.PutUint32(b[3:], uint32(len(payload)))
	return append(append(b, payload...), 0xCE)
}

func method(m wire.Method) []byte { return wire.AppendMethod(nil, 1, m) }

// header makes a content header; flags go with the properties that follow.
func header(class, channel uint16, size uint64, flags uint16, properties ...byte) []byte {
	b := binary.BigEndian.AppendUint16(nil, class)
	b = binary.BigEndian.AppendUint16(b, 0)
	b = binary.BigEndian.AppendUint64(b, size)
	b = binary.BigEndian.AppendUint16(b, flags)
	return frame(wire.FrameHeader, channel, append(b, properties...))
}

const headersFlag = 1 << 13

// publishTo is a publish with its content.
func publishTo(queue string, channel uint16, body string) []byte {
	return join(wire.AppendMethod(nil, channel, &wire.BasicPublish{RoutingKey: queue}),
		header(60, channel, uint64(len(body)), 0), frame(wire.FrameBody, channel, []byte(body)))
}

func join(parts ...[]byte) []byte { return bytes.Join(parts, nil) }

var publish = method(&wire.BasicPublish{RoutingKey: kept})
