package session_test

import (
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
)

// TestQoS2StoresOncePerPacketID checks that every kind of target gets a message once per
// use of its packet ID, across reconnects and restarts.
func TestQoS2StoresOncePerPacketID(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)

	queues := []string{"a/b", "bound"}
	for _, q := range queues {
		brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: q, Durable: true})
	}
	brokertest.Bind(t, c, "amq.topic", "bound", "a.*")
	reader, _ := attach(t, c, "reader", true, time.Hour)
	subscribe(t, reader, "a/+", 1)
	detach(reader, time.Hour)
	viewer, _ := attach(t, c, "viewer", true, 0)
	_, live := subscribe(t, viewer, "a/b", 1)

	c1 := brokertest.Connect(t, b)
	s, _, err := c1.AttachSession(brokertest.Soon(t), session.Request{ClientID: "writer", Expiry: time.Hour}, func() {
		go c1.Close()
	})
	brokertest.Must(t, err)
	p := brokertest.NewPublisher(t, c1)

	for range 2 {
		if n := p.QoS2(s, 1, "a/b", "1"); n != 4 {
			t.Errorf("matched %d", n)
		}
	}

	c2 := brokertest.Connect(t, b) // takes over
	s, present := attach(t, c2, "writer", false, time.Hour)
	if !present {
		t.Error("the session is not there")
	}

	p = brokertest.NewPublisher(t, c2)
	p.QoS2(s, 1, "a/b", "1")
	p.QoS2(s, 2, "a/b", "2")
	if unknown := p.Release(s, 1, 9); !slices.Equal(unknown, []uint16{9}) {
		t.Errorf("unknown: %d", unknown)
	}
	if unknown := p.Release(s, 1); !slices.Equal(unknown, []uint16{1}) {
		t.Errorf("unknown: %d", unknown)
	}

	p.QoS2(s, 1, "a/b", "3")
	if got := live.Wait(t, 3); !slices.Equal(got, []string{"a/b=1", "a/b=2", "a/b=3"}) {
		t.Errorf("live: %q", got)
	}
	brokertest.Close(t, b)

	b = brokertest.Open(t, dir)
	c = brokertest.Connect(t, b)
	s, _ = attach(t, c, "writer", false, time.Hour)
	p = brokertest.NewPublisher(t, c)
	p.QoS2(s, 2, "a/b", "2") // not released
	p.QoS2(s, 1, "a/b", "3")
	p.QoS2(s, 3, "a/b", "4")
	p.QoS2(s, 2, "a/b", "5") // the client has forgotten the ID
	p.Release(s, 1, 2, 3)
	p.QoS2(s, 1, "a/b", "5")
	want := []string{"1", "2", "3", "4", "5", "5"}
	for _, q := range queues {
		_, in := brokertest.Consume(t, c, q, kernel.ConsumerOptions{AutoSettle: true}, 100)
		if got := in.Wait(t, len(want)); !slices.Equal(got, want) {
			t.Errorf("%s: %q", q, got)
		}
	}

	reader, _ = attach(t, c, "reader", false, time.Hour)
	_, in := subscribe(t, reader, "a/+", 1)
	if got := in.Wait(t, len(want)); !slices.Equal(got, want) {
		t.Errorf("filter: %q", got)
	}

	// A clean start forgets the old packet IDs.
	detach(s, time.Hour)
	s, _ = attach(t, c, "writer", true, time.Hour)
	if unknown := p.Release(s, 1); len(unknown) != 1 {
		t.Error("the packet IDs of the old session remain")
	}

	p.QoS2(s, 1, "a/b", "6")
	detach(s, 0)
	if names := sessionStore(t, b).Sessions(); len(names) > 0 {
		t.Errorf("packet IDs of %q were kept", names)
	}
}

// TestQoS2InNonPersistentSession checks that a session that ends with its connection keeps
// its packet IDs in memory only.
func TestQoS2InNonPersistentSession(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	s, _ := attach(t, c, "c", true, 0)
	p := brokertest.NewPublisher(t, c)
	p.QoS2(s, 1, "q", "1")
	p.QoS2(s, 1, "q", "1")
	p.Release(s, 1)
	p.QoS2(s, 1, "q", "2")

	if n := p.QoS2(s, 2, "nobody", "x"); n != 0 {
		t.Errorf("matched %d", n)
	}
	if n := p.QoS2(s, 2, "q", "3"); n != 1 { // no duplicate, because it has another topic and payload
		t.Errorf("matched %d", n)
	}

	_, in := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{AutoSettle: true}, 100)
	if got := in.Wait(t, 3); !slices.Equal(got, []string{"1", "2", "3"}) {
		t.Errorf("%q", got)
	}
	if names := sessionStore(t, b).Sessions(); len(names) > 0 {
		t.Errorf("packet IDs of %q are in the log", names)
	}

	detach(s, 0)
	if _, err := s.PublishQoS2(p.Raw, 3, "q", &kernel.Record{},
		publish.Options{}, p.Outcomes, 99); kernel.CodeOf(err) != kernel.CodeFenced {
		t.Errorf("published after the end of the session: %v", err)
	}
}

// TestQoS2WithoutStoredTargets checks that a message that reached only non-durable subscribers
// is still recognized as a duplicate on the next connection.
func TestQoS2WithoutStoredTargets(t *testing.T) {
	c := brokertest.Connect(t, brokertest.Open(t, t.TempDir()))
	viewer, _ := attach(t, c, "viewer", true, 0)
	_, live := subscribe(t, viewer, "t", 2)
	p := brokertest.NewPublisher(t, c)
	for range 2 {
		s, _ := attach(t, c, "c", false, time.Hour)
		p.QoS2(s, 7, "t", "1")
		detach(s, time.Hour)
	}

	s, _ := attach(t, c, "c", false, time.Hour)
	p.QoS2(s, 7, "t", "2") // the client has forgotten the ID
	if got, want := live.Wait(t, 2), []string{"t=1", "t=2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestPacketIDsAreBounded checks that unreleased packet IDs are limited per session and in
// total, and that releasing or discarding them frees capacity.
func TestPacketIDsAreBounded(t *testing.T) {
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) {
		c.Limits.Sessions.PacketIDs, c.Limits.Sessions.AllPacketIDs = 3, 5
	})
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	s, _ := attach(t, c, "a", false, time.Hour)
	p := brokertest.NewPublisher(t, c)
	full := func(s *session.Session, packetID uint16) {
		t.Helper()
		_, err := s.PublishQoS2(p.Raw, packetID, "q", &kernel.Record{Key: []byte("q")}, publish.Options{}, p.Outcomes, 99)
		brokertest.WantCode(t, err, kernel.CodeLimit)
	}

	for n := range uint16(3) {
		p.QoS2(s, n+1, "q", "x")
	}
	full(s, 4)
	p.QoS2(s, 3, "q", "x") // a duplicate does not count
	p.Release(s, 2)
	p.QoS2(s, 4, "q", "x")
	s2, _ := attach(t, c, "b", false, 0)
	p.QoS2(s2, 1, "q", "x")
	p.QoS2(s2, 2, "q", "x")
	full(s2, 3)
	detach(s, 0)
	p.QoS2(s2, 3, "q", "x")
	full(s2, 4)
	detach(s2, 0)
	for _, use := range []struct {
		id string
		n  uint16
	}{{"c", 3}, {"d", 2}} { // all capacity is free again
		s, _ = attach(t, c, use.id, false, 0)
		for n := range use.n {
			p.QoS2(s, n+1, "q", "x")
		}
	}
}

// TestPacketIDsAreDeletedWithTenant checks that deleting a tenant deletes its packet IDs.
func TestPacketIDsAreDeletedWithTenant(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	if err := b.Topology.PutTenant(brokertest.Soon(t), kernel.Tenant{Name: "a"}); err != nil {
		t.Fatal(err)
	}
	if err := b.PutPermission(brokertest.Soon(t), kernel.Permission{
		Tenant:    "a",
		User:      "guest",
		Configure: ".*",
		Write:     ".*",
		Read:      ".*",
	}); err != nil {
		t.Fatal(err)
	}

	c, err := b.Connect(kernel.Identity{User: "guest", Tenant: "a"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	s, _ := attach(t, c, "s", false, time.Hour)
	brokertest.NewPublisher(t, c).QoS2(s, 1, "q", "x")
	detach(s, time.Hour)
	c.Close()

	if got := sessionStore(t, b).Sessions(); len(got) != 1 {
		t.Fatalf("%q", got)
	}

	if err := b.Topology.DropTenant(brokertest.Soon(t), "a"); err != nil {
		t.Fatal(err)
	}
	wait.Equal(t, "the packet IDs are deleted", 0, func() int { return len(sessionStore(t, b).Sessions()) })
}
