package consume_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// TestQueueType checks that the declared type is reported by the queue and its consumers.
func TestQueueType(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)
	for _, tc := range []struct {
		name string
		kind kernel.QueueType
	}{{"c", kernel.Classic}, {"q", kernel.Quorum}, {"s", kernel.Stream}, {"$share/g/c", kernel.Quorum}} {
		if info := brokertest.DeclareQueue(t, c,
			topology.QueueSpec{Name: tc.name, Durable: true, Type: tc.kind}); info.Type != tc.kind {
			t.Errorf("%s is declared as %d, want %d", tc.name, info.Type, tc.kind)
		}

		addr, err := c.Address(tc.name)
		if err != nil {
			t.Fatal(err)
		}
		consumer, err := c.Join(brokertest.Soon(t), addr, kernel.ConsumerOptions{Pull: true}, nil)
		if err != nil || consumer.Type() != tc.kind {
			t.Errorf("a consumer of %s: %v, type %d", tc.name, err, consumer.Type())
		}
	}
}

func TestExclusiveConsumer(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	consumer, _ := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{Exclusive: true}, 1)
	addr, _ := c.Address("q")
	_, err := c.Join(brokertest.Soon(t), addr, kernel.ConsumerOptions{}, brokertest.NewInbox())
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)
	if err.(*kernel.Error).Detail != "queue 'q' in vhost '/' in exclusive use" {
		t.Error(err)
	}

	consumer.Leave()
	brokertest.Consume(t, c, "q", kernel.ConsumerOptions{}, 1)
}

func TestJoinCreates(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	addr, _ := c.Address("$share/w/in/+")
	_, err := c.Join(brokertest.Soon(t), addr, kernel.ConsumerOptions{}, brokertest.NewInbox())
	brokertest.WantCode(t, err, kernel.CodeNotFound)

	consumer, in := brokertest.Consume(t, c, "$share/w/in/+", kernel.ConsumerOptions{Create: true, AutoSettle: true}, 10)
	p := brokertest.NewPublisher(t, c)
	p.ToTopic("in/1", "1")
	in.Wait(t, 1)
	consumer.Leave()
	_, err = c.Queue("$share/w/in/+")

	brokertest.WantCode(t, err, kernel.CodeNotFound)
	if n := p.ToTopic("in/1", "2"); n != 0 {
		t.Errorf("the filter topic outlived its last subscription: %d", n)
	}
}
