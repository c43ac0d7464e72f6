package session_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// TestSessionHasAnOwner checks that only an administrator can take over or clear another
// user's session, attached or not, also after a restart.
func TestSessionHasAnOwner(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	alice, mallory := brokertest.ConnectAs(t, b, "alice", ".*", ".*",
		".*"), brokertest.ConnectAs(t, b, "mallory", ".*", ".*", ".*")

	refused := func(clean bool) {
		t.Helper()
		_, _, err := mallory.AttachSession(brokertest.Soon(t), session.Request{
			ClientID: "dev",
			Clean:    clean,
			Expiry:   time.Hour,
		}, nil)
		brokertest.WantCode(t, err, kernel.CodeLocked)
	}

	s, _ := attach(t, alice, "dev", false, time.Hour)
	subscribe(t, s, "a/#", 1)
	refused(false)
	detach(s, time.Hour)
	refused(false)
	refused(true)
	brokertest.Close(t, b)
	b = brokertest.Open(t, dir)
	reconnect := func(user string) *broker.Conn {
		c, err := b.Connect(kernel.Identity{User: user, Tenant: "/"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}

	mallory = reconnect("mallory")
	refused(true)
	s, present := attach(t, reconnect("alice"), "dev", false, time.Hour)
	if !present || len(s.Resume().Subscriptions) != 1 {
		t.Errorf("alice's session: %v, %v", present, s.Resume())
	}

	detach(s, time.Hour)
	s, present = attach(t, brokertest.Connect(t, b), "dev", false, time.Hour)
	if !present {
		t.Error("an administrator could not take over the session")
	}

	detach(s, time.Hour)
	_, _, err := reconnect("alice").AttachSession(brokertest.Soon(t), session.Request{ClientID: "dev", Expiry: time.Hour}, nil)
	brokertest.WantCode(t, err, kernel.CodeLocked)
}

// TestSessionWithoutOwner checks that the first user to attach claims a session that has
// no owner.
func TestSessionWithoutOwner(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)

	value, err := proto.Marshal(&sessionpb.Session{Epoch: 1, Since: 1, Durable: true, Expiry: int64(time.Hour)})
	brokertest.Must(t, err)
	brokertest.Must(t, sessionStore(t, b).Put(brokertest.Soon(t), []kernel.KV{{Key: []byte("s//\x00old"), Value: value}}))
	brokertest.Close(t, b)
	b = brokertest.Open(t, dir)
	s, present := attach(t, brokertest.ConnectAs(t, b, "alice", ".*", ".*", ".*"), "old", false, time.Hour)

	if !present {
		t.Error("the session is not there")
	}

	detach(s, time.Hour)
	_, _, err = brokertest.ConnectAs(t, b, "mallory", ".*", ".*", ".*").AttachSession(brokertest.Soon(t),
		session.Request{ClientID: "old", Expiry: time.Hour}, nil)
	brokertest.WantCode(t, err, kernel.CodeLocked)
}

// TestSessionsAreDeletedWithUser checks that a new user does not inherit the sessions of a
// deleted user of the same name.
func TestSessionsAreDeletedWithUser(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	alice := brokertest.ConnectAs(t, b, "alice", ".*", ".*", ".*")

	s, _ := attach(t, alice, "away", false, time.Hour)
	detach(s, time.Hour)
	there, _ := attach(t, alice, "there", false, time.Hour)
	if err := b.DropUser(brokertest.Soon(t), "alice"); err != nil {
		t.Fatal(err)
	}
	detach(there, time.Hour) // as its connection would when closed
	again := brokertest.ConnectAs(t, b, "alice", ".*", ".*", ".*")

	for _, id := range []string{"away", "there"} {
		if s, present := attach(t, again, id, false, time.Hour); present {
			t.Errorf("%s exists: %v", id, s.Resume())
		}
	}
}

// TestUnauthorizedBacklogIsSkipped checks that messages stored while a subscriber lacked
// read permission on a queue stay hidden after that queue is deleted.
func TestUnauthorizedBacklogIsSkipped(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	admin := brokertest.Connect(t, b)
	low, high := brokertest.ConnectAs(t, b, "low", "^$", "^$",
		`^amq\.topic$`), brokertest.ConnectAs(t, b, "high", ".*", ".*", ".*")
	shared := brokertest.ConnectAs(t, b, "shared", "^$", "^$", `^(amq\.topic|\$share/g/q)$`)

	for _, c := range []*broker.Conn{low, high, shared} {
		s, _ := attach(t, c, c.Identity().User, false, time.Hour)
		filter := "q"
		if c == shared {
			filter = "$share/g/q"
		}
		subscribe(t, s, filter, 1)
		detach(s, time.Hour)
	}

	brokertest.DeclareQueue(t, admin, topology.QueueSpec{Name: "q", Durable: true})
	p := brokertest.NewPublisher(t, admin)
	for i := range 3 {
		p.ToExchange("", "q", fmt.Sprint("secret", i))
	}
	if _, err := admin.DeleteQueue(brokertest.Soon(t), "q", false, false); err != nil {
		t.Fatal(err)
	}
	p.ToTopic("q", "open")
	for _, tc := range []struct {
		conn *broker.Conn
		want []string
	}{
		{low, []string{"open"}},
		{high, []string{"secret0", "secret1", "secret2", "open"}},
		{shared, []string{"open"}},
	} {
		s, present := attach(t, tc.conn, tc.conn.Identity().User, false, time.Hour)
		subs := s.Resume().Subscriptions
		if !present || len(subs) != 1 {
			t.Fatalf("%s: %v, %v", tc.conn.Identity().User, present, subs)
		}

		_, in := subscribe(t, s, subs[0].Filter, subs[0].QoS)
		if got := in.Wait(t, len(tc.want)); fmt.Sprint(got) != fmt.Sprint(tc.want) {
			t.Errorf("%s: %v, want %v", tc.conn.Identity().User, got, tc.want)
		}
		detach(s, time.Hour)
	}
}
