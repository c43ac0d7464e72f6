package users_test

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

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

// TestRefusedLoginIsLogged checks that a refused login is logged with its user and address.
func TestRefusedLoginIsLogged(t *testing.T) {
	out := &logBuffer{}
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Logger = zerolog.New(out) })

	from := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 1234}
	_, err := b.Login(t.Context(), auth.Credentials{User: "guest", Password: "wrong", Remote: from})
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)
	if said := out.String(); !strings.Contains(said, "login refused") ||
		!strings.Contains(said, from.String()) || !strings.Contains(said, "guest") {
		t.Errorf("the log says %q, want the refusal with the user and the address", said)
	}
}

func TestOnlyTheLogExplainsTheRefusalOfARemoteGuest(t *testing.T) {
	out := &logBuffer{}
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Logger = zerolog.New(out).Level(zerolog.WarnLevel) })

	remote := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 1234}
	_, refused := b.Login(t.Context(), auth.Credentials{User: "guest", Password: "guest", Remote: remote})
	_, wrong := b.Login(t.Context(), auth.Credentials{User: "guest", Password: "wrong", Remote: brokertest.Loopback})
	brokertest.WantCode(t, refused, kernel.CodeAccessRefused)
	if wrong == nil || refused.Error() != wrong.Error() {
		t.Errorf("error for a remote guest: got %q, want that of a wrong password, %q", refused, wrong)
	}

	for _, want := range []string{"only from the node's own machine", "trivium user create", "admin.user"} {
		if got := out.String(); strings.Count(got, want) != 1 {
			t.Errorf("warnings: got %q, want %q once", got, want)
		}
	}
}

// TestLoginBeforeCatchUp checks that a node that restarts without a quorum does not report
// invalid credentials until it has caught up.
func TestLoginBeforeCatchUp(t *testing.T) {
	slow.Skip(t)
	out, from := &logBuffer{}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	var configs []broker.Config
	var brokers []*broker.Broker
	start := func(i int) *broker.Broker {
		b, err := broker.Open(brokertest.Soon(t), configs[i])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { brokertest.Close(t, b) })
		return b
	}

	for i := range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		cluster := node.Cluster{Listen: l.Addr().String(), Heartbeat: time.Second}
		_ = l.Close()
		if i > 0 {
			cluster.Join = []string{configs[0].Cluster.Listen}
		}
		configs = append(configs, broker.Config{
			DataDir: t.TempDir(),
			NodeID:  fmt.Sprint(i + 1),
			Logger:  zerolog.New(out),
			Cluster: cluster,
		})
		brokers = append(brokers, start(i))
	}

	for _, b := range brokers {
		select {
		case <-b.Node.Joined():
		case <-brokertest.Soon(t).Done():
			t.Fatal("a node did not join")
		}
		if err := b.WaitReady(brokertest.Soon(t)); err != nil {
			t.Fatal(err)
		}
	}

	for _, b := range brokers {
		brokertest.Close(t, b)
	}

	b := start(1)
	login := func(user, password string) kernel.Code {
		_, err := b.Login(t.Context(), auth.Credentials{User: user, Password: password, Remote: from})
		return kernel.CodeOf(err)
	}

	if b.Node.CaughtUp() == nil {
		t.Error("the node reports that it has caught up")
	}

	if _, err := b.Login(t.Context(), auth.Credentials{User: "guest", Password: "guest", Remote: from}); err != nil {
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

	start(0)
	if err := b.WaitReady(brokertest.Soon(t)); err != nil {
		t.Fatal(err)
	}
	if got := login("made-elsewhere", "wrong"); got != kernel.CodeAccessRefused {
		t.Errorf("with a quorum: %v", got)
	}
}

func TestAuthentication(t *testing.T) {
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) {
		c.Settings = broker.DefaultSettings()
		c.Settings.Anonymous = false
	})

	id, err := b.Authenticate(t.Context(), "", "/:guest", "guest", brokertest.Loopback)
	if err != nil || id != (kernel.Identity{User: "guest", Tenant: "/"}) {
		t.Errorf("%+v, %v", id, err)
	}

	_, err = b.Authenticate(t.Context(), "", "guest", "wrong", brokertest.Loopback)
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)
	_, err = b.Anonymous(brokertest.Soon(t), "", brokertest.Loopback)
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)
	if !b.HasTenant("/") || b.HasTenant("other") {
		t.Error("tenants")
	}

	_, err = b.Connect(kernel.Identity{Tenant: "other"}, kernel.ConnectionInfo{}, nil)
	brokertest.WantCode(t, err, kernel.CodeNotFound)
}
