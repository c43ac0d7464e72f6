package topology_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/consume"
	"github.com/trivium-mq/trivium/kernel/policy"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// replyQueue declares a reply queue and consumes from it, as a front-end does.
func replyQueue(t testing.TB, c *broker.Conn) (string, *consume.Consumer, *brokertest.Inbox) {
	t.Helper()
	name := brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: kernel.ReplyName(), Exclusive: true, AutoDelete: true, Generated: true}).Name
	m, in := brokertest.Consume(t, c, name, kernel.ConsumerOptions{AutoSettle: true}, 10)
	return name, m, in
}

// TestReplyQueueNeedsNoPermission checks that a user without permissions receives replies,
// that replying needs write permission on the default exchange, and that the queue is
// private.
func TestReplyQueueNeedsNoPermission(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	asks := brokertest.ConnectAs(t, b, "asks", "", "", "")
	name, m, in := replyQueue(t, asks)
	brokertest.Must(t, asks.Revoke())

	p := brokertest.NewPublisher(t, brokertest.ConnectAs(t, b, "answers", "", `^amq\.default$`, ""))
	if p.ToExchange("", name, "one") != 1 {
		t.Error("it is not there")
	}
	in.Wait(t, 1)
	mute := brokertest.ConnectAs(t, b, "mute", "", "", "").Publisher(nil)
	defer mute.Close()
	_, err := mute.ToExchange("", name, &kernel.Record{Value: []byte("no")}, kernel.PublishOptions{}, 0)
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)

	other := brokertest.Connect(t, b)
	_, err = other.Queue(name)
	brokertest.WantCode(t, err, kernel.CodeLocked)
	_, err = other.Join(brokertest.Soon(t), kernel.QueueAddress("/", name), kernel.ConsumerOptions{}, brokertest.NewInbox())
	brokertest.WantCode(t, err, kernel.CodeLocked)
	_, err = other.DeleteQueue(brokertest.Soon(t), name, false, false)
	brokertest.WantCode(t, err, kernel.CodeLocked)
	brokertest.WantCode(t, other.Bind(brokertest.Soon(t), kernel.Binding{Exchange: kernel.ExchangeTopic, Queue: name, Key: "k"}), kernel.CodeLocked)
	_, err = other.DeclareQueue(brokertest.Soon(t), topology.QueueSpec{Name: kernel.ReplyName()})
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)

	m.Leave()
	if p.ToExchange("", name, "two") != 0 {
		t.Error("a publish to a reply queue that has gone reached something")
	}
	_, err = other.Queue(name)
	brokertest.WantCode(t, err, kernel.CodeNotFound)
}

// TestReplyQueuesAreUnlisted checks that reply queues are hidden from listings and
// policies.
func TestReplyQueuesAreUnlisted(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	brokertest.PutPolicy(t, b, brokertest.PolicyOf("all", ".*", kernel.PolicyQueues, policy.MaxLength, int64(1)))
	before := b.Status.Totals(brokertest.Soon(t))
	c := brokertest.Connect(t, b)
	name, _, _ := replyQueue(t, c)
	after := b.Status.Totals(brokertest.Soon(t))
	if after.Queues != before.Queues || after.Consumers != before.Consumers {
		t.Errorf("%d queues and %d consumers before, %d and %d after", before.Queues, before.Consumers, after.Queues, after.Consumers)
	}
	if _, ok := b.Status.Queue("/", name); ok {
		t.Error("got a status, want none")
	}
	consumers, _ := b.Status.Consumers(brokertest.Soon(t), "/", "")
	if n := len(b.Status.Queues("/")) + len(b.Status.Groups(func(kernel.ShareGroupAddress) bool { return true })) + len(b.Status.Topics(func(*kernel.Topic) bool { return true })) + len(consumers); n != 0 {
		t.Errorf("%d objects are listed", n)
	}
	if l := placed(t, b, name); l != kernel.NoLimits() {
		t.Errorf("limits = %+v, want none", l)
	}
}
