package amqp

import (
	"strings"
	"testing"
	"testing/synctest"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
)

// named returns the reply_to that a consumer sees for a request published on ch.
func named(t testing.TB, ch *amqp.Channel, requests <-chan amqp.Delivery, key string) string {
	t.Helper()
	publish(t, ch, key, amqp.Publishing{ReplyTo: replyToQueue})
	return receive(t, requests).ReplyTo
}

// A channel's reply name is stable until its reply consumer is cancelled.
func TestReplyTo(t *testing.T) {
	_, addr := startServer(t, Config{})
	ch, server := openChannel(t, dial(t, addr)), openChannel(t, dial(t, addr))

	q, err := server.QueueDeclare("q", true, false, false, false, nil)
	must(t, err)
	requests, err := server.Consume(q.Name, "", true, false, false, false, nil)
	must(t, err)
	answers, err := ch.Consume(replyToQueue, "tag", true, true, false, false, amqp.Table{"x-priority": int32(1)})
	must(t, err)
	name := named(t, ch, requests, "q")

	if !kernel.IsReply(name) || name != named(t, ch, requests, "q") {
		t.Errorf("the name is %q", name)
	}

	publish(t, server, name, amqp.Publishing{CorrelationId: "c", Body: []byte("answer")})
	if d := receive(t, answers); d.CorrelationId != "c" || d.ConsumerTag != "tag" ||
		d.Exchange != "" || d.RoutingKey != name || d.Redelivered {
		t.Errorf("reply = %+v, want the published one", d)
	}

	must(t, ch.Cancel("tag", false))
	if _, err := openChannel(t, dial(t, addr)).QueueDeclarePassive(name, false,
		false, false, false, nil); err.(*amqp.Error).Code != amqp.NotFound {
		t.Error(err)
	}

	_, err = ch.Consume(replyToQueue, "", true, false, false, false, nil)
	must(t, err)
	if named(t, ch, requests, "q") == name {
		t.Error("the name of a consumer that was cancelled is used again")
	}
}

// A requester that does not read gets replies up to a limit.
func TestUnreadRepliesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode()
		r := piped(t, newServer(Config{}, n))
		defer r.Conn.Close()
		r.Open(0)
		r.Send(1, &wire.BasicConsume{Queue: replyToQueue, ConsumerTag: "tag", NoAck: true})
		amqptest.Want[wire.BasicConsumeOk](r)
		reply, taken := &kernel.Record{Value: make([]byte, 1<<20)}, 0
		for taken < 100 && n.reply(n.replyName(), reply) {
			taken++
		}

		if taken < 16 || taken > flow.MaxReplyBacklog>>20 {
			t.Errorf("%d replies of 1 MiB were buffered, want 16 to %d", taken, flow.MaxReplyBacklog>>20)
		}
	})
}

// A client that exhausts the output budget costs other requesters no replies.
func TestUnreadRepliesDoNotAffectOtherRequesters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode()
		s := newServer(Config{OutTotal: 16 << 20}, n)

		listen := func() string {
			n.replies.Clear() // replyName needs a single address
			r := piped(t, s)
			t.Cleanup(func() { _ = r.Conn.Close() })
			r.Open(0)
			r.Send(1, &wire.BasicConsume{Queue: replyToQueue, ConsumerTag: "tag", NoAck: true})
			amqptest.Want[wire.BasicConsumeOk](r)
			return n.replyName()
		}

		reply := &kernel.Record{Value: make([]byte, 100<<10)}
		for stalled := listen(); n.reply(stalled, reply); {
		}
		other := listen()
		for i := range 5 {
			if !n.reply(other, reply) {
				t.Fatalf("reply %d of 100 KiB to another client was discarded, want it buffered", i)
			}
		}
	})
}

func TestRequestAfterCancelIsRejected(t *testing.T) {
	_, addr := startServer(t, Config{})
	ch := openChannel(t, dial(t, addr))

	_, err := ch.Consume(replyToQueue, "tag", true, false, false, false, nil)
	must(t, err)
	must(t, ch.Cancel("tag", false))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	publish(t, ch, "q", amqp.Publishing{ReplyTo: replyToQueue})
	if e := receive(t, closed); e.Code != amqp.PreconditionFailed ||
		!strings.HasSuffix(e.Reason, " - fast reply consumer does not exist") {
		t.Errorf("close = %v, want 406 for a missing reply consumer", e)
	}
}

// A request held during an alarm keeps the reply name that it had on arrival, even if
// the consumer is cancelled meanwhile.
func TestReplyNameOfHeldPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode()
		q := &fakeQueue{name: "q", node: n, failed: map[int64]int32{}}
		n.queues["q"] = q
		r := piped(t, newServer(Config{}, n))
		defer r.Conn.Close()
		r.Open(0)
		r.Send(1, &wire.BasicConsume{Queue: replyToQueue, ConsumerTag: "tag", NoAck: true})
		amqptest.Want[wire.BasicConsumeOk](r)
		name := n.replyName()
		n.alarm(true)
		p := wire.Properties{Flags: wire.HasReplyTo, ReplyTo: []byte(replyToQueue)}
		r.Write(amqptest.AppendPublish(nil, 1, &wire.BasicPublish{RoutingKey: "q"}, &p, []byte("m"), DefaultFrameMax))
		r.Send(1, &wire.BasicCancel{ConsumerTag: "tag"})
		amqptest.Want[wire.BasicCancelOk](r)
		n.alarm(false)
		synctest.Wait()
		n.mu.Lock()
		defer n.mu.Unlock()

		if len(q.batches) != 1 || !strings.Contains(string(q.batches[0]), name) {
			t.Errorf("%q, want a message with %s", q.batches, name)
		}
	})
}

// Replacing reply_to does not allocate.
func TestReplyToAllocatesNothing(t *testing.T) {
	c := newConn(newServer(Config{}, newFakeNode()), nil)
	ch := &channel{c: c, reply: &replyConsumer{consumer: consumer{topic: kernel.ReplyName(1)}}}
	asks := wire.Properties{Flags: wire.HasReplyTo, ReplyTo: []byte(replyToQueue)}
	other := wire.Properties{Flags: wire.HasReplyTo, ReplyTo: []byte(replyToQueue + "-not")}
	if got := string(ch.replyTo(&asks)); got != ch.reply.topic || ch.replyTo(&other) != nil {
		t.Fatalf("replyTo = %q, want the reply queue for the pseudo-queue only", got)
	}
	if n := testing.AllocsPerRun(100, func() { ch.replyTo(&asks); ch.replyTo(&other); ch.replyTo(&benchProps) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
