package amqp

import (
	"testing"
	"testing/synctest"

	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// A commit waits for an alarm without stalling other channels. It completes when the alarm
// clears, or is abandoned when its channel closes. Either way its memory is released.
func TestCommitDuringAlarm(t *testing.T) {
	for _, closes := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newFakeNode()
			q := &fakeQueue{name: "q", node: n, failed: map[int64]int32{}}
			n.queues["q"] = q
			s := newServer(Config{}, n)
			r := piped(t, s).Open(0)
			r.Send(1, &wire.TxSelect{})
			amqptest.Want[wire.TxSelectOk](r)
			n.alarm(true)
			r.Write(amqptest.AppendPublish(nil, 1, &wire.BasicPublish{RoutingKey: "q"},
				&wire.Properties{}, []byte("m"), DefaultFrameMax))
			r.Send(1, &wire.TxCommit{})
			r.Send(2, &wire.ChannelOpen{})
			amqptest.Want[wire.ChannelOpenOk](r)
			stored := 1
			if closes {
				r.Send(1, &wire.ChannelClose{})
				amqptest.Want[wire.ChannelCloseOk](r)
				n.alarm(false)
				stored = 0
			} else {
				n.alarm(false)
				amqptest.Want[wire.TxCommitOk](r)
			}

			synctest.Wait()
			if len(q.batches) != stored || s.in.Used() != 0 {
				t.Errorf("close=%v: %d messages stored and %d bytes held, want %d and 0",
					closes, len(q.batches), s.in.Used(), stored)
			}
		})
	}
}
