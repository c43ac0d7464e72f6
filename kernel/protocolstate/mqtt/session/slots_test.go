package session_test

import (
	"maps"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// withGroups configures a cluster of one node with n data groups.
func withGroups(t *testing.T, n int) func(*broker.Config) {
	address := brokertest.FreePort(t)
	return func(c *broker.Config) {
		c.Cluster.Listen = address
		c.Cluster.DataGroups = n
	}
}

func awaitGroups(t *testing.T, b *broker.Broker, n int) {
	t.Helper()
	brokertest.Until(t, "the data groups are ready", func() bool { return len(topology.ReadyGroups(b.Controller.State())) == n })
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
	// New sessions arrive at each step of the growth, and so compete with the handover.
	stored := before
	for len(topology.ReadyGroups(b.View.State())) < 3 {
		brokertest.Must(t, b.Controller.AwaitRevision(brokertest.Soon(t), revision+1))
		revision = b.View.Revision()
		visitFleet(t, b, stored, stored+burst, time.Hour, false)
		stored += burst
	}
	brokertest.Until(t, "the new groups have their part of the slots", func() bool {
		owned := make(map[uint32]int)
		for slot := range metacache.SlotCount {
			owned[defaultSlots(b).Group(slot)]++
		}
		return owned[2] >= 75 && owned[3] >= 75
	})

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

// A leader fails after it has released a slot and before it has changed the catalog.
func TestNextLeaderMovesReleasedSlotBeforeServingIt(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	groups := withGroups(t, 2)
	b := brokertest.Open(t, dir, groups)
	awaitGroups(t, b, 2)
	visitFleet(t, b, 0, 1, 0, false)
	slot := metacache.SlotOf(deviceID(1))
	l, _ := b.Host.Leader(kernel.Location{Group: defaultSlots(b).Group(slot)})
	value, err := proto.Marshal(&sessionpb.Released{Created: b.View.State().TenantCreated(kernel.DefaultTenant), Versions: map[uint32]uint32{uint32(slot): 1}})
	brokertest.Must(t, err)
	brokertest.Must(t, l.Put(brokertest.Soon(t), []kernel.KV{{Key: []byte("sr/" + kernel.DefaultTenant), Value: value}}))
	brokertest.Close(t, b)

	b = brokertest.Open(t, dir, groups)
	visitFleet(t, b, 1, 2, time.Hour, false)
	if got := defaultSlots(b).Version(slot); got != 1 {
		t.Errorf("version of the slot after an attach: got %d, want 1", got)
	}
	visitFleet(t, b, 1, 2, time.Hour, true)
}

// A restored catalog may be later than the data groups.
func TestSessionInSlotThatMovedAfterItsBackupIsDeleted(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	visitFleet(t, b, 0, 2, time.Hour, false)
	tenant, _ := b.View.Tenant(kernel.DefaultTenant)
	released := map[uint32]uint32{uint32(metacache.SlotOf(deviceID(0))): 1}
	brokertest.Must(t, b.Topology.MoveSlots(brokertest.Soon(t), tenant, catalog.FirstDataGroup, released))
	brokertest.Close(t, b)
	b = brokertest.Open(t, dir)
	brokertest.Until(t, "the session is deleted", func() bool { return storedSession(t, b, deviceID(0)) == nil })
	visitFleet(t, b, 1, 2, time.Hour, true)
}
