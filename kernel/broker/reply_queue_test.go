package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consume"
	"github.com/trivium-mq/trivium/kernel/policy"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// replyQueue declares a reply queue and consumes from it, as a front-end does.
func replyQueue(t testing.TB, c *Conn) (string, *consume.Consumer, *inbox) {
	t.Helper()
	name := declare(t, c, topology.QueueSpec{Name: kernel.ReplyName(), Exclusive: true, AutoDelete: true, Generated: true}).Name
	m, in := consumeFrom(t, c, name, kernel.ConsumerOptions{AutoSettle: true}, 10)
	return name, m, in
}

// TestReplyQueueNeedsNoPermission checks that a user without permissions receives replies,
// that replying needs write permission on the default exchange, and that the queue is
// private.
func TestReplyQueueNeedsNoPermission(t *testing.T) {
	b := open(t, t.TempDir())
	asks := userOf(t, b, "asks", "", "", "")
	name, m, in := replyQueue(t, asks)
	must(t, asks.Revoke())

	p := publisher(t, userOf(t, b, "answers", "", `^amq\.default$`, ""))
	if p.exchange("", name, "one") != 1 {
		t.Error("it is not there")
	}
	in.wait(t, 1)
	mute := userOf(t, b, "mute", "", "", "").Publisher(nil)
	defer mute.Close()
	_, err := mute.ToExchange("", name, &kernel.Record{Value: []byte("no")}, kernel.PublishOptions{}, 0)
	wantCode(t, err, kernel.CodeAccessRefused)

	other := connect(t, b)
	_, err = other.Queue(name)
	wantCode(t, err, kernel.CodeLocked)
	_, err = other.Join(soon(t), kernel.QueueAddress("/", name), kernel.ConsumerOptions{}, newInbox())
	wantCode(t, err, kernel.CodeLocked)
	_, err = other.DeleteQueue(soon(t), name, false, false)
	wantCode(t, err, kernel.CodeLocked)
	wantCode(t, other.Bind(soon(t), kernel.Binding{Exchange: kernel.ExchangeTopic, Queue: name, Key: "k"}), kernel.CodeLocked)
	_, err = other.DeclareQueue(soon(t), topology.QueueSpec{Name: kernel.ReplyName()})
	wantCode(t, err, kernel.CodeAccessRefused)

	m.Leave()
	if p.exchange("", name, "two") != 0 {
		t.Error("a publish to a reply queue that has gone reached something")
	}
	_, err = other.Queue(name)
	wantCode(t, err, kernel.CodeNotFound)
}

// TestReplyQueuesAreUnlisted checks that reply queues are hidden from listings and
// policies.
func TestReplyQueuesAreUnlisted(t *testing.T) {
	b := open(t, t.TempDir())
	putPolicy(t, b, policyOf("all", ".*", kernel.PolicyQueues, policy.MaxLength, int64(1)))
	before := b.Status.Totals(soon(t))
	c := connect(t, b)
	name, _, _ := replyQueue(t, c)
	after := b.Status.Totals(soon(t))
	if after.Queues != before.Queues || after.Consumers != before.Consumers {
		t.Errorf("%d queues and %d consumers before, %d and %d after", before.Queues, before.Consumers, after.Queues, after.Consumers)
	}
	if _, ok := b.Status.Queue("/", name); ok {
		t.Error("got a status, want none")
	}
	consumers, _ := b.Status.Consumers(soon(t), "/", "")
	if n := len(b.Status.Queues("/")) + len(b.Status.Groups(func(kernel.ShareGroupAddress) bool { return true })) + len(b.Status.Topics(func(*kernel.Topic) bool { return true })) + len(consumers); n != 0 {
		t.Errorf("%d objects are listed", n)
	}
	if l := placed(t, b, name); l != kernel.NoLimits() {
		t.Errorf("limits = %+v, want none", l)
	}
}
