package session_test

import (
	"maps"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// withGroups configures a cluster of one node with n data groups.
func withGroups(t *testing.T, n int) func(*broker.Config) {
	address := ports.Address(t)
	return func(c *broker.Config) {
		c.Cluster.Listen = address
		c.Cluster.DataGroups = n
	}
}

func awaitGroups(t *testing.T, b *broker.Broker, n int) {
	t.Helper()
	wait.Equal(t, "the data groups are ready", n, func() int { return len(topology.ReadyGroups(b.Controller.State())) })
}

func defaultSlots(b *broker.Broker) metacache.Slots {
	return metacache.SlotsOf(b.View.State(), kernel.DefaultTenant)
}

// groupsOf returns the data groups of the first n devices.
func groupsOf(b *broker.Broker, n int) map[int]uint32 {
	groups := make(map[int]uint32)
	for i := range n {
		groups[i] = defaultSlots(b).Group(metacache.SlotOf(deviceID(i)))
	}
	return groups
}

func TestAddingDataGroupsLosesNoSession(t *testing.T) {
	slow.Skip(t)
	const before, burst = 40, 8
	b := brokertest.Open(t, t.TempDir(), withGroups(t, 1))
	visitFleet(t, b, 0, before, time.Hour, false)
	p := brokertest.NewPublisher(t, brokertest.Connect(t, b))
	p.ToTopic("dev/0/cmd", "queued")
	placed := groupsOf(b, before)

	settings, _ := b.View.State().Settings()
	settings.DataGroups = 3
	revision := b.View.Revision()
	_, err := b.Controller.Do(brokertest.Soon(t), catalog.PutSettings{Settings: settings})
	brokertest.Must(t, err)

	// New sessions arrive at each step of the growth.
	stored := before
	for len(topology.ReadyGroups(b.View.State())) < 3 {
		brokertest.Must(t, b.Controller.AwaitRevision(brokertest.Soon(t), revision+1))
		revision = b.View.Revision()
		visitFleet(t, b, stored, stored+burst, time.Hour, false)
		stored += burst
	}

	if got := groupsOf(b, before); !maps.Equal(got, placed) {
		t.Errorf("data groups of the sessions: got %v, want %v", got, placed)
	}

	visitFleet(t, b, 0, stored, time.Hour, true)
	visitFleet(t, b, stored, stored+100, time.Hour, false)
	wantCounted(t, b, int64(stored+100))

	s, _ := attach(t, brokertest.Connect(t, b), deviceID(0), false, time.Hour)
	if _, in := subscribe(t, s, "dev/0/cmd", 1); in.Wait(t, 1)[0] != "queued" {
		t.Error("the message that was queued before the change is missing")
	}
}
