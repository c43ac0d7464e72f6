package amqp

import (
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// A client that closes the channel when it is cancelled would otherwise lose the answer to its
// delete. The test reads frames itself, because amqp091-go does not expose their order.
func TestDeleteOkPrecedesConsumerCancel(t *testing.T) {
	t.Parallel()
	nc, err := net.Dial("tcp", shared.AMQP)
	must(t, err)
	defer nc.Close()

	l := &lean{b: t, nc: nc, frames: wire.NewFrameReader(nc, 131072), out: []byte(wire.ProtocolHeader)}
	l.call(0, nil)
	l.call(0, &wire.ConnectionStartOk{
		Mechanism:        "PLAIN",
		Response:         "\x00guest\x00guest",
		Locale:           "en_US",
		ClientProperties: wire.Table{{Name: "capabilities", Value: wire.Table{{Name: "consumer_cancel_notify", Value: true}}}},
	})

	l.out = wire.AppendMethod(l.out, 0, &wire.ConnectionTuneOk{ChannelMax: 2047, FrameMax: 131072})
	l.call(0, &wire.ConnectionOpen{VirtualHost: "/"})
	l.call(1, &wire.ChannelOpen{})
	for i := range 12 {
		must(t, nc.SetDeadline(time.Now().Add(harness.Timeout)))
		q := name("queue")
		l.call(1, &wire.QueueDeclare{Queue: q, Durable: i%2 == 0, Exclusive: i%2 == 1})
		l.call(1, consumeAll(q))
		first := l.call(1, &wire.QueueDelete{Queue: q}).ID()
		second := l.call(1, nil).ID()

		if first != wire.IDQueueDeleteOk || second != wire.IDBasicCancel {
			t.Fatalf("got %v and %v, want queue.delete-ok and basic.cancel", first, second)
		}
	}
}
