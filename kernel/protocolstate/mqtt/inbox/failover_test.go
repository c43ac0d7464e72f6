package inbox_test

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
)

func TestRestartMarksOnlyMessagesOfConnectedSessions(t *testing.T) {
	dir := t.TempDir()
	f := &fixture{t: t, tenant: kernel.DefaultTenant, outcomes: brokertest.NewOutcomes()}
	f.use(brokertest.Open(t, dir))
	f.attach("offline").subscribe(subscription("a", 1)).detach()
	c := f.attach("online").subscribe(subscription("+", 1)).join(10)
	f.publish("a", "0", "1")

	c.want("0", "1")
	c.settle(kernel.Accept, "0")
	brokertest.Must(t, c.Commit(brokertest.Soon(t), nil))
	f.until("blocks are stored", func() bool { return f.blocks() == 2 })

	f.publish("a", "2")
	brokertest.Close(t, f.broker)

	f.use(brokertest.Open(t, dir))
	f.publish("a", "3")
	f.attach("offline").join(10).want("0", "1", "2", "3")
	f.attach("online").join(10).want("1*", "2*", "3")
}

func TestConsumerContinuesAfterTheLeaderLosesItsMemory(t *testing.T) {
	f := newFixture(t)
	c := f.attach("c").subscribe(subscription("a", 1), subscription("b", 0)).join(4)
	f.publish("a", numbers(0, 6)...)
	c.want("0", "1", "2", "3")

	f.x.Reload(f.topic)
	c.settle(kernel.Accept, "0", "2")
	f.append(message("b", "live", qos0))
	c.Credit(10)
	c.want("4", "5", "live")

	c.settle(kernel.Accept, "3", "5")
	c.detach()
	f.attach("c").join(10).want("1*", "4*")
}

func TestConsumerContinuesAtTheNextLeader(t *testing.T) {
	slow.Skip(t)
	_, _, peers := brokertest.ThreePeers(t)
	brokers := []*broker.Broker{peers[0].Broker, peers[1].Broker, peers[2].Broker}
	f := &fixture{t: t, tenant: kernel.DefaultTenant, outcomes: brokertest.NewOutcomes()}
	f.use(brokers[0], brokers...)
	wait.Equal(t, "the group has three voters", 3, func() int {
		voters := 0
		for _, s := range f.leader.Store().Raft().Servers() {
			if !s.Learner {
				voters++
			}
		}
		return voters
	})

	f.use(brokers[0], brokers...)
	first := slices.IndexFunc(brokers, func(b *broker.Broker) bool {
		_, leads := b.Host.Leader(f.location)
		return leads
	})

	f.use(brokers[(first+1)%3], brokers...)
	c := f.attach("c").subscribe(subscription("a", 1)).join(4)
	f.publish("a", numbers(0, 6)...)
	c.want("0", "1", "2", "3")
	c.settle(kernel.Accept, "0")

	peers[first].Stop(t)
	c.settle(kernel.Accept, "2")
	f.use(f.broker, brokers[(first+2)%3])
	f.append(message("a", "live", qos0))
	c.Credit(10)
	c.want("4", "5", "live")

	c.settle(kernel.Accept, "3", "5")
	c.detach()
	f.attach("c").join(10).want("1*", "4*")
}
