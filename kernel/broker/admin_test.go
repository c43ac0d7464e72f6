//go:build unported

package broker

import (
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node"
)

// TestAdminLoginWhileBrokerStarts checks that an administrator can log in while a new
// leader is still loading its users.
func TestAdminLoginWhileBrokerStarts(t *testing.T) {
	slow.Skip(t)
	b := open(t, t.TempDir())
	n := b.node
	s := n.NodeAdmin()
	from := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	defer n.active.Store(b)
	terms, _, _ := n.Terms()
	for _, broker := range []*Broker{b, newBroker(n, terms), nil} {
		n.active.Store(broker)
		if u, err := s.Login(t.Context(), "guest", "guest", from); err != nil || u.Name != "guest" {
			t.Errorf("%v, %v", u, err)
		}
		if _, err := s.Login(t.Context(), "guest", "wrong", from); kernel.CodeOf(err) != kernel.CodeAccessRefused {
			t.Errorf("with a wrong password: %v", err)
		}
	}
}

// logBuffer records log output. It is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (j *logBuffer) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(b)
}

func (j *logBuffer) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

// TestRefusedLoginIsLogged checks that a refused login is logged on leaders and followers.
func TestRefusedLoginIsLogged(t *testing.T) {
	out := &logBuffer{}
	b := open(t, t.TempDir(), func(c *Config) { c.Logger = zerolog.New(out) })
	n := b.node
	defer n.active.Store(b)
	from := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 1234}
	for _, broker := range []*Broker{b, nil} {
		n.active.Store(broker)
		before := len(out.String())
		if _, err := n.NodeAdmin().Login(t.Context(), "guest", "wrong", from); kernel.CodeOf(err) != kernel.CodeAccessRefused {
			t.Errorf("with a wrong password: %v", err)
		}
		if said := out.String()[before:]; !strings.Contains(said, "login refused") || !strings.Contains(said, from.String()) || !strings.Contains(said, "guest") {
			t.Errorf("serving %v: the log says %q", broker != nil, said)
		}
	}
}

// TestLoginBeforeCatchUp checks that a node that restarts without a quorum does not report
// invalid credentials until it has caught up.
func TestLoginBeforeCatchUp(t *testing.T) {
	slow.Skip(t)
	dirs, at, peers := threePeers(t)
	awaitLeader(t, peers, 3)
	for _, p := range peers {
		p.end(t)
	}
	out, from := &logBuffer{}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	n, err := NewSupervisor(soon(t), Config{DataDir: dirs[1], NodeID: "2", Logger: zerolog.New(out), Cluster: node.Cluster{Listen: at[1], Heartbeat: time.Second}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	login := func(user, password string) kernel.Code {
		_, err := n.NodeAdmin().Login(t.Context(), user, password, from)
		return kernel.CodeOf(err)
	}
	if n.CaughtUp() == nil {
		t.Error("the node reports that it has caught up")
	}
	if _, err := n.NodeAdmin().Login(t.Context(), "guest", "guest", from); err != nil {
		t.Errorf("login of a known user: %v", err)
	}
	for _, user := range []string{"guest", "made-elsewhere"} {
		if got := login(user, "wrong"); got != kernel.CodeUnavailable {
			t.Errorf("%s: %v", user, got)
		}
	}
	if said := out.String(); strings.Contains(said, "login refused") {
		t.Errorf("the log says %s", said)
	}
	again := openPeer(t, dirs[0], "1", at[0], "")
	defer again.end(t)
	limit := time.Now().Add(patience)
	for n.CaughtUp() != nil {
		if time.Now().After(limit) {
			t.Fatal("the node did not catch up")
		}
		select {
		case <-n.Changed():
		case <-time.After(10 * time.Millisecond):
		}
	}
	if got := login("made-elsewhere", "wrong"); got != kernel.CodeAccessRefused {
		t.Errorf("with a leader: %v", got)
	}
}
