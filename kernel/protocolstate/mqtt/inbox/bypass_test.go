package inbox_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

func (f *fixture) publishUnconfirmed(name, value string) {
	f.t.Helper()
	a := message(name, value, qos0)
	a.Unconfirmed = true
	f.append(a)
}

// awaitBypass publishes until a message reaches the clients without being stored.
func (f *fixture) awaitBypass(name string, clients ...*client) {
	f.t.Helper()
	f.until("a message bypasses the log", func() bool {
		f.publishUnconfirmed(name, "probe")
		for _, c := range clients {
			c.want("probe")
			c.Credit(1)
		}
		records := clients[0].recordsOf("probe")
		return records[len(records)-1].Offset == datagroup.NoOffset
	})
}

func TestQoS0IsStoredForAllIfOneSessionHasNoCredit(t *testing.T) {
	f := newFixture(t)
	fast := f.attach("fast").subscribe(subscription("t", 1)).join(100)
	slow := f.attach("slow").subscribe(subscription("t", 1)).join(1)
	f.awaitBypass("t", fast, slow)

	f.publishUnconfirmed("t", "takes the credit")
	f.publishUnconfirmed("t", "waits")
	f.publish("t", "QoS 1")
	f.publishUnconfirmed("t", "follows")
	fast.want("takes the credit", "waits", "QoS 1", "follows")
	slow.want("takes the credit")

	slow.Credit(4)
	f.publishUnconfirmed("t", "last")
	slow.want("waits", "QoS 1", "follows", "last")
	fast.want("last")
}

func TestQoS0FromMemoryLeavesEarlierDeliveriesPending(t *testing.T) {
	f := newFixture(t)
	c := f.attach("c").subscribe(subscription("t", 1)).join(100)
	f.publish("t", "unacknowledged")
	c.want("unacknowledged")
	f.awaitBypass("t", c)
	c.settle(kernel.Accept, "probe")
	c.detach()

	c = f.attach("c").join(100)
	f.publish("t", "next")
	c.want("unacknowledged*", "next")
}
