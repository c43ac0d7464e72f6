package amqp

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
)

// A publish that closes its channel is not also nacked.
func TestNoNackBeforeClose(t *testing.T) {
	_, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	r.Send(1, &wire.ConfirmSelect{})
	amqptest.Want[wire.ConfirmSelectOk](r)
	r.Write(wire.AppendContent(wire.AppendMethod(nil, 1, &wire.BasicPublish{Exchange: "missing", RoutingKey: "k"}),
		1, &wire.Properties{}, []byte("x"), 4096))

	if m := amqptest.Want[wire.ChannelClose](r); m.ReplyCode != 404 {
		t.Errorf("closed with %d", m.ReplyCode)
	}
}

// A confirm with multiple set never covers a publish that already had a different
// outcome.
func TestConfirmsDoNotSpan(t *testing.T) {
	ch := &channel{id: 1, c: &conn{out: flow.NewOutbox((&account.Pool{Limit: 1 << 20}).Of(nil), &framing)}}
	cf := newConfirms(ch)

	for range 8 {
		cf.begin()
	}
	cf.finish(3, nacked)
	cf.finish(6, acked)
	cf.Flush()
	for _, seq := range []uint64{1, 2, 4, 5, 7} {
		cf.finish(seq, acked)
	}
	cf.Flush()
	cf.finish(8, nacked)
	cf.Flush()
	var got []string
	frames := wire.NewFrameReader(bytes.NewReader(ch.c.out.Buf), 4096)
	for {
		fr, err := frames.Next()
		if err != nil {
			break
		}
		m, err := wire.ReadMethod(fr.Payload)
		must(t, err)
		name := "ack"
		tag := uint64(0)
		multiple := false
		switch m := m.(type) {
		case *wire.BasicAck:
			tag, multiple = m.DeliveryTag, m.Multiple
		case *wire.BasicNack:
			name = "nack"
			tag = m.DeliveryTag
			multiple = m.Multiple
		}

		s := fmt.Sprint(name, " ", tag)
		if multiple {
			s += "+"
		}
		got = append(got, s)
	}

	if want := []string{"nack 3", "ack 6", "ack 2+", "ack 5+", "ack 7", "nack 8"}; !slices.Equal(got, want) {
		t.Errorf("answers %q, want %q", got, want)
	}
}

func publishRaw(r *amqptest.Client, exchange, key string) {
	r.Write(amqptest.AppendPublish(nil, 1, &wire.BasicPublish{Exchange: exchange, RoutingKey: key}, &wire.Properties{}, nil, 4096))
}

// A publish to a missing exchange closes the channel, with and without confirms, whether or
// not the client sends more.
func TestPublishError(t *testing.T) {
	n, addr := startServer(t, Config{})
	missing := func(m *wire.ChannelClose) {
		t.Helper()
		if m.ReplyCode != 404 || m.ReplyText != "NOT_FOUND - no exchange 'none' in vhost '/'" ||
			m.ClassID != 60 || m.MethodID != 40 {
			t.Errorf("channel.close = %+v, want 404 for basic.publish", m)
		}
	}
	for _, confirms := range []bool{false, true} {
		r := rawOpen(t, addr, 0)
		if confirms {
			r.Send(1, &wire.ConfirmSelect{})
			amqptest.Want[wire.ConfirmSelectOk](r)
		}
		publishRaw(r, "none", "k")
		missing(amqptest.Want[wire.ChannelClose](r))
		r.Send(1, &wire.ChannelCloseOk{})

		r.Send(1, &wire.ChannelOpen{})
		amqptest.Want[wire.ChannelOpenOk](r)
		publishRaw(r, "none", "k")
		r.Send(1, &wire.QueueDeclare{Queue: "not"})
		missing(amqptest.Want[wire.ChannelClose](r))
		r.Send(1, &wire.ChannelCloseOk{})

		if n.queues["not"] != nil {
			t.Error("what came after the mistake was done")
		}

		r.Send(1, &wire.ChannelOpen{})
		amqptest.Want[wire.ChannelOpenOk](r)
		publishRaw(r, "none", "k")
		r.Send(1, &wire.ChannelClose{})
		missing(amqptest.Want[wire.ChannelClose](r))
		amqptest.Want[wire.ChannelCloseOk](r)
	}
}

// A transient asynchronous error becomes a nack, or closes a connection without
// confirms.
func TestAsyncTransientPublishError(t *testing.T) {
	n, addr := startServer(t, Config{})
	n.later = true
	n.refuse = kernel.NewError(kernel.CodeLimit, "the disk is low")
	r := rawOpen(t, addr, 0)
	r.Send(1, &wire.ConfirmSelect{})
	amqptest.Want[wire.ConfirmSelectOk](r)
	publishRaw(r, "", "q")

	if m := amqptest.Want[wire.BasicNack](r); m.DeliveryTag != 1 {
		t.Errorf("nack = %+v, want tag 1", m)
	}

	r = rawOpen(t, addr, 0)
	publishRaw(r, "", "q")
	if m := amqptest.Want[wire.ConnectionClose](r); m.ReplyCode != 506 ||
		m.ReplyText != "RESOURCE_ERROR - the message was not stored: the disk is low" {
		t.Errorf("connection.close = %+v, want 506 with the reason", m)
	}
}
