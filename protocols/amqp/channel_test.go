package amqp

import (
	"bytes"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// Methods with no-wait get no response.
func TestNoWait(t *testing.T) {
	_, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	for _, m := range []wire.Method{
		&wire.ExchangeDeclare{Exchange: "x", Type: "direct", NoWait: true},
		&wire.QueueDeclare{Queue: "q", NoWait: true},
		&wire.QueueDeclare{Queue: "q", Passive: true, NoWait: true},
		&wire.QueueBind{Queue: "q", Exchange: "x", RoutingKey: "k", NoWait: true},
		&wire.QueuePurge{Queue: "q", NoWait: true},
		&wire.BasicConsume{Queue: "q", ConsumerTag: "c", NoWait: true},
		&wire.BasicCancel{ConsumerTag: "c", NoWait: true},
		&wire.ConfirmSelect{NoWait: true},
		&wire.QueueDelete{Queue: "q", NoWait: true},
		&wire.ExchangeDelete{Exchange: "x", NoWait: true},
		&wire.BasicRecoverAsync{Requeue: true},
	} {
		r.Send(1, m)
	}

	r.Send(1, &wire.ChannelFlow{Active: true})
	amqptest.Want[wire.ChannelFlowOk](r)
	r.Send(1, &wire.AccessRequest{Realm: "/data"})
	if m := amqptest.Want[wire.AccessRequestOk](r); m.Ticket != 1 {
		t.Errorf("ticket %d", m.Ticket)
	}

	r.Send(1, &wire.BasicRecover{Requeue: true})
	amqptest.Want[wire.BasicRecoverOk](r)
	r.Send(1, &wire.ChannelClose{})
	amqptest.Want[wire.ChannelCloseOk](r)
	r.Send(1, &wire.ChannelOpen{}) // the number is free at once
	amqptest.Want[wire.ChannelOpenOk](r)
	r.Send(0, &wire.ConnectionClose{ReplyCode: 200})
	amqptest.Want[wire.ConnectionCloseOk](r)
	r.WantClosed()
}

// A burst of publishes is confirmed by one frame, and basic.return precedes the
// confirm.
func TestConfirmsCoalesce(t *testing.T) {
	n, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	r.Send(1, &wire.QueueDeclare{Queue: "q"})
	amqptest.Want[wire.QueueDeclareOk](r)
	r.Send(1, &wire.ConfirmSelect{})
	amqptest.Want[wire.ConfirmSelectOk](r)
	n.mu.Lock()
	n.hold = true
	n.mu.Unlock()
	var burst []byte
	for range 50 {
		burst = amqptest.AppendPublish(burst, 1, &wire.BasicPublish{RoutingKey: "q"}, &wire.Properties{}, []byte("x"), 4096)
	}
	r.Write(burst)

	awaitNode(t, n, func() bool { return len(n.held) == 50 })
	for _, done := range n.held {
		done(nil)
	}
	r.Write(amqptest.AppendPublish(nil, 1, &wire.BasicPublish{RoutingKey: "none", Mandatory: true},
		&wire.Properties{}, []byte("back"), 4096))
	m, body, err := r.Next()

	if ret, ok := m.(*wire.BasicReturn); err != nil || !ok || ret.ReplyCode != 312 || string(body) != "back" {
		t.Fatalf("got %+v with body %q, error %v; want basic.return 312", m, body, err)
	}
	if ack := amqptest.Want[wire.BasicAck](r); ack.DeliveryTag != 51 || !ack.Multiple {
		t.Errorf("confirm = %+v, want tag 51 with multiple", ack)
	}
}

// After a channel exception, frames are discarded until channel.close-ok.
func TestDiscardAfterChannelClose(t *testing.T) {
	n, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	r.Send(1, &wire.QueueDeclare{Queue: "q"})
	amqptest.Want[wire.QueueDeclareOk](r)
	late := amqptest.AppendPublish(nil, 1, &wire.BasicPublish{RoutingKey: "q"}, &wire.Properties{}, []byte("late"), 4096)
	r.Write(join(methodFrame(&wire.BasicAck{DeliveryTag: 9}), late, late, methodFrame(&wire.QueueDelete{Queue: "q"})))

	if m := amqptest.Want[wire.ChannelClose](r); m.ReplyCode != 406 || m.ClassID != 60 || m.MethodID != 80 {
		t.Errorf("channel.close = %+v, want 406 for basic.ack", m)
	}

	r.Send(1, &wire.ChannelCloseOk{})
	r.Send(1, &wire.ChannelOpen{})
	amqptest.Want[wire.ChannelOpenOk](r)
	r.Send(1, &wire.QueueDeclare{Queue: "q", Passive: true})
	if m := amqptest.Want[wire.QueueDeclareOk](r); m.MessageCount != 0 {
		t.Errorf("%d messages were published on a closed channel", m.MessageCount)
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.queues) != 1 {
		t.Error("the queue is gone")
	}
}

// Both sides close a channel at once.
func TestCloseCrossing(t *testing.T) {
	_, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	r.Write(join(methodFrame(&wire.BasicAck{DeliveryTag: 9}), methodFrame(&wire.ChannelClose{ReplyCode: 200})))
	amqptest.Want[wire.ChannelClose](r)
	amqptest.Want[wire.ChannelCloseOk](r)
	r.Send(1, &wire.ChannelCloseOk{})
	r.Send(1, &wire.ChannelOpen{})
	amqptest.Want[wire.ChannelOpenOk](r)
}

// Content frames may arrive in pieces, interleaved between two channels.
func TestContentInPieces(t *testing.T) {
	n, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	r.Send(2, &wire.ChannelOpen{})
	amqptest.Want[wire.ChannelOpenOk](r)
	r.Send(1, &wire.QueueDeclare{Queue: "q"})
	amqptest.Want[wire.QueueDeclareOk](r)
	props := &wire.Properties{Flags: wire.HasMessageID, MessageID: []byte("id")}
	bodies := [2][]byte{bytes.Repeat([]byte("a"), 10_000), bytes.Repeat([]byte("b"), 10_000)}
	var streams [2][]byte
	for i := range streams {
		streams[i] = amqptest.AppendPublish(nil, uint16(i+1), &wire.BasicPublish{RoutingKey: "q"}, props, bodies[i], 4096)
	}
	frames := [2]*wire.FrameReader{
		wire.NewFrameReader(bytes.NewReader(streams[0]), 4096),
		wire.NewFrameReader(bytes.NewReader(streams[1]), 4096),
	}

	for range 5 { // method, header, three bodies
		for i, f := range frames {
			fr, err := f.Next()
			must(t, err)
			b := frame(fr.Type, uint16(i+1), fr.Payload)
			r.Write(b[:len(b)/2])
			awaitNode(t, n, func() bool { return true })
			r.Write(b[len(b)/2:])
		}
	}

	r.Send(1, &wire.QueueDeclare{Queue: "q", Passive: true})
	if m := amqptest.Want[wire.QueueDeclareOk](r); m.MessageCount < 1 {
		t.Errorf("%d messages", m.MessageCount)
	}

	r.Send(2, &wire.QueueDeclare{Queue: "q", Passive: true})
	if m := amqptest.Want[wire.QueueDeclareOk](r); m.MessageCount != 2 {
		t.Errorf("%d messages", m.MessageCount)
	}

	for i := range bodies {
		r.Send(1, &wire.BasicGet{Queue: "q", NoAck: true})
		if _, body, err := r.Next(); err != nil || !bytes.Equal(body, bodies[i]) {
			t.Errorf("body %d: %d bytes, %v", i, len(body), err)
		}
	}
}

// If earlier publishes are not stored in time, a method that depends on them fails,
// but channel.close succeeds.
func TestPublishNotStoredInTime(t *testing.T) {
	n, addr := startServer(t, Config{})
	c := dial(t, addr)

	closed := c.NotifyClose(make(chan *amqp.Error, 1))
	ch := openChannel(t, c)
	_, err := ch.QueueDeclare("q", true, false, false, false, nil)
	must(t, err)
	leaving := dial(t, addr)
	openChannel(t, leaving)
	n.mu.Lock()
	n.unsure = kernel.NewError(kernel.CodeUnavailable, "earlier publishes are not yet persisted")
	n.mu.Unlock()

	if _, err := ch.QueuePurge("q", false); err == nil {
		t.Error("queue.purge succeeded, want an error")
	}
	if e := receive(t, closed); e.Code != 541 || e.Reason != "INTERNAL_ERROR - earlier publishes are not yet persisted" {
		t.Errorf("close = %v, want 541", e)
	}
	must(t, leaving.Close())
}

func TestPublishNotStored(t *testing.T) {
	n, addr := startServer(t, Config{})
	n.refuse = kernel.NewError(kernel.CodeUnavailable, "no leader")
	r := rawOpen(t, addr, 0)
	r.Write(amqptest.AppendPublish(nil, 1, &wire.BasicPublish{RoutingKey: "q"}, &wire.Properties{}, nil, 4096))
	if m := amqptest.Want[wire.ConnectionClose](r); m.ReplyCode != 506 ||
		m.ReplyText != "RESOURCE_ERROR - the message was not stored: no leader" {
		t.Errorf("connection.close = %+v, want 506 with the reason", m)
	}
}

// On low disk, a publisher with confirms gets a nack and may continue. One without
// confirms is closed with the reason.
func TestLowDisk(t *testing.T) {
	n, addr := startServer(t, Config{})
	n.refuse = kernel.NewError(kernel.CodeLimit, "the disk is low")

	r := rawOpen(t, addr, 0)
	publish := func() {
		r.Write(amqptest.AppendPublish(nil, 1, &wire.BasicPublish{RoutingKey: "q"}, &wire.Properties{}, nil, 4096))
	}
	r.Send(1, &wire.ConfirmSelect{})
	amqptest.Want[wire.ConfirmSelectOk](r)
	for seq := uint64(1); seq <= 2; seq++ {
		publish()
		if m := amqptest.Want[wire.BasicNack](r); m.DeliveryTag != seq {
			t.Errorf("nack = %+v, want the tag of the last publish", m)
		}
	}

	n.mu.Lock()
	n.refuse = nil
	n.mu.Unlock()
	publish()
	if m := amqptest.Want[wire.BasicAck](r); m.DeliveryTag != 3 {
		t.Errorf("confirm = %+v, want tag 3", m)
	}

	n.mu.Lock()
	n.refuse = kernel.NewError(kernel.CodeLimit, "the disk is low")
	n.mu.Unlock()
	r = rawOpen(t, addr, 0)
	publish()
	if m := amqptest.Want[wire.ConnectionClose](r); m.ReplyCode != 506 ||
		m.ReplyText != "RESOURCE_ERROR - the message was not stored: the disk is low" {
		t.Errorf("connection.close = %+v, want 506 with the reason", m)
	}
}

// Acks that arrive together become one settle, and credit comes back for all.
func TestAcksCoalesce(t *testing.T) {
	n, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	r.Send(1, &wire.QueueDeclare{Queue: "q"})
	amqptest.Want[wire.QueueDeclareOk](r)
	r.Send(1, &wire.BasicQos{PrefetchCount: 100})
	amqptest.Want[wire.BasicQosOk](r)
	r.Send(1, &wire.BasicConsume{Queue: "q"})
	amqptest.Want[wire.BasicConsumeOk](r)
	var burst, acks []byte
	for i := range 200 {
		burst = amqptest.AppendPublish(burst, 1, &wire.BasicPublish{RoutingKey: "q"}, &wire.Properties{}, nil, 4096)
		if i < 100 {
			acks = wire.AppendMethod(acks, 1, &wire.BasicAck{DeliveryTag: uint64(i + 1)})
		}
	}

	r.Write(burst)
	for range 100 {
		amqptest.Want[wire.BasicDeliver](r)
	}
	r.Write(acks)
	for range 100 {
		amqptest.Want[wire.BasicDeliver](r)
	}
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.records != 100 || n.settles > 5 {
		t.Errorf("%d records in %d settles", n.records, n.settles)
	}
}
