package broker

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// TestSessionHasAnOwner checks that only an administrator can take over or clear another
// user's session, attached or not, also after a restart.
func TestSessionHasAnOwner(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	alice, mallory := userOf(t, b, "alice", ".*", ".*", ".*"), userOf(t, b, "mallory", ".*", ".*", ".*")
	refused := func(clean bool) {
		t.Helper()
		_, _, err := mallory.AttachSession(soon(t), session.Request{ClientID: "dev", Clean: clean, Expiry: time.Hour}, nil)
		wantCode(t, err, kernel.CodeLocked)
	}
	s, _ := attach(t, alice, "dev", false, time.Hour)
	subscribe(t, s, "a/#", 1)
	refused(false)
	detach(s, time.Hour)
	refused(false)
	refused(true)
	shut(t, b)
	b = open(t, dir)
	reconnect := func(user string) *Conn {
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
	s, present = attach(t, connect(t, b), "dev", false, time.Hour)
	if !present {
		t.Error("an administrator could not take over the session")
	}
	detach(s, time.Hour)
	_, _, err := reconnect("alice").AttachSession(soon(t), session.Request{ClientID: "dev", Expiry: time.Hour}, nil)
	wantCode(t, err, kernel.CodeLocked)
}

// TestSessionWithoutOwner checks that the first user to attach claims a session that has
// no owner.
func TestSessionWithoutOwner(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	value, err := proto.Marshal(&sessionpb.Session{Epoch: 1, Since: 1, Durable: true, Expiry: int64(time.Hour)})
	must(t, err)
	must(t, sessionStore(t, b).Put(soon(t), []kernel.KV{{Key: []byte("s//\x00old"), Value: value}}))
	shut(t, b)
	b = open(t, dir)
	s, present := attach(t, userOf(t, b, "alice", ".*", ".*", ".*"), "old", false, time.Hour)
	if !present {
		t.Error("the session is not there")
	}
	detach(s, time.Hour)
	_, _, err = userOf(t, b, "mallory", ".*", ".*", ".*").AttachSession(soon(t), session.Request{ClientID: "old", Expiry: time.Hour}, nil)
	wantCode(t, err, kernel.CodeLocked)
}

// TestSessionsAreDeletedWithUser checks that a new user does not inherit the sessions of a
// deleted user of the same name.
func TestSessionsAreDeletedWithUser(t *testing.T) {
	b := open(t, t.TempDir())
	alice := userOf(t, b, "alice", ".*", ".*", ".*")
	s, _ := attach(t, alice, "away", false, time.Hour)
	detach(s, time.Hour)
	there, _ := attach(t, alice, "there", false, time.Hour)
	if err := b.DropUser(soon(t), "alice"); err != nil {
		t.Fatal(err)
	}
	detach(there, time.Hour) // as its connection would when closed
	again := userOf(t, b, "alice", ".*", ".*", ".*")
	for _, id := range []string{"away", "there"} {
		if s, present := attach(t, again, id, false, time.Hour); present {
			t.Errorf("%s exists: %v", id, s.Resume())
		}
	}
}

// TestUnauthorizedBacklogIsSkipped checks that messages stored while a subscriber lacked
// read permission on a queue stay hidden after that queue is deleted.
func TestUnauthorizedBacklogIsSkipped(t *testing.T) {
	b := open(t, t.TempDir())
	admin := connect(t, b)
	low, high := userOf(t, b, "low", "^$", "^$", `^amq\.topic$`), userOf(t, b, "high", ".*", ".*", ".*")
	shared := userOf(t, b, "shared", "^$", "^$", `^(amq\.topic|\$share/g/q)$`)
	for _, c := range []*Conn{low, high, shared} {
		s, _ := attach(t, c, c.Identity().User, false, time.Hour)
		filter := "q"
		if c == shared {
			filter = "$share/g/q"
		}
		subscribe(t, s, filter, 1)
		detach(s, time.Hour)
	}
	declare(t, admin, topology.QueueSpec{Name: "q", Durable: true})
	p := publisher(t, admin)
	for i := range 3 {
		p.exchange("", "q", fmt.Sprint("secret", i))
	}
	if _, err := admin.DeleteQueue(soon(t), "q", false, false); err != nil {
		t.Fatal(err)
	}
	p.topic("q", "open")
	for _, tc := range []struct {
		conn *Conn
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
		if got := in.wait(t, len(tc.want)); fmt.Sprint(got) != fmt.Sprint(tc.want) {
			t.Errorf("%s: %v, want %v", tc.conn.Identity().User, got, tc.want)
		}
		detach(s, time.Hour)
	}
}
