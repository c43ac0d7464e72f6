// Package brokertest runs brokers in the test's process, for the tests of the kernel's services.
package brokertest

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"go.uber.org/goleak"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
)

// Main runs a package's tests and fails if they leave goroutines behind. Call it from TestMain.
func Main(m *testing.M) {
	// Badger starts these for the process and never ends them.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/golang/glog.(*fileSink).flushDaemon"),
		goleak.IgnoreTopFunction("go.opencensus.io/stats/view.(*worker).start"))
}

// Patience is the timeout for expected events. Only a failing test waits that long.
const Patience = time.Minute

// Loopback is the address of a client on the same machine.
var Loopback = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 40000}

// Open opens a broker on dir and closes it at the end of the test.
func Open(t testing.TB, dir string, change ...func(*broker.Config)) *broker.Broker {
	t.Helper()
	cfg := broker.Config{DataDir: dir, Logger: zerolog.New(zerolog.NewTestWriter(t)).Level(zerolog.WarnLevel)}
	for _, fn := range change {
		fn(&cfg)
	}

	b, err := broker.Open(Soon(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { Close(t, b) })
	if err := b.WaitReady(Soon(t)); err != nil {
		t.Fatal(err)
	}
	return b
}

// Close closes the connections of b and then b.
func Close(t testing.TB, b *broker.Broker) {
	t.Helper()
	for _, c := range b.Connections() {
		c.Close()
	}
	if err := b.Close(Soon(t)); err != nil {
		t.Error(err)
	}
}

// Soon returns a context that ends after Patience or with the test.
func Soon(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Connect connects as guest until the end of the test.
func Connect(t testing.TB, b *broker.Broker) *broker.Conn {
	t.Helper()
	id, err := b.Authenticate(context.Background(), "", "guest", "guest", Loopback)
	if err != nil {
		t.Fatal(err)
	}
	c, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// WantCode reports an error unless err has the code.
func WantCode(t testing.TB, err error, code kernel.Code) {
	t.Helper()
	if err == nil || kernel.CodeOf(err) != code {
		t.Errorf("got error %v, want code %d", err, code)
	}
}

// Must fails the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// ConnectAs creates a user with permissions in "/" and connects as that user.
func ConnectAs(t testing.TB, b *broker.Broker, name, configure, write, read string) *broker.Conn {
	t.Helper()
	if err := b.PutUser(Soon(t), users.UserSpec{Name: name, NoPassword: true}); err != nil {
		t.Fatal(err)
	}
	Grant(t, b, name, configure, write, read)
	c, err := b.Connect(kernel.Identity{User: name, Tenant: "/"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// Grant sets the permissions of a user in "/".
func Grant(t testing.TB, b *broker.Broker, user, configure, write, read string) {
	t.Helper()
	p := kernel.Permission{Tenant: "/", User: user, Configure: configure, Write: write, Read: read}
	if err := b.PutPermission(Soon(t), p); err != nil {
		t.Fatal(err)
	}
}

// StoreOf returns the store of a topic's leader, once it has applied the current catalog.
func StoreOf(t testing.TB, b *broker.Broker, topic *kernel.Topic) *store.Replica {
	t.Helper()
	var l *leader.Leader
	wait.For(t, "this node leads "+topic.Location.String(), func() (ok bool) { l, ok = b.Host.Leader(topic.Location); return ok })
	Must(t, l.Sync(Soon(t), topic.ID, b.View.Revision()))
	return l.Store()
}

// EpochOf returns the epoch in which this node coordinates the consumer groups of a client's tenant.
func EpochOf(t testing.TB, c *broker.Conn) uint64 {
	t.Helper()
	var epoch consumergroup.Epoch
	wait.NoError(t, "this node coordinates the tenant", func() error {
		var err error
		epoch, _, err = c.Broker().ConsumerGroups.Coordinate(c.Tenant().Name())
		return err
	})
	return epoch.Number
}

// CoordinatorEpoch waits until b coordinates a tenant's consumer groups.
func CoordinatorEpoch(t testing.TB, b *broker.Broker, tenant string) (epoch consumergroup.Epoch) {
	t.Helper()
	wait.NoError(t, "the node coordinates "+tenant, func() error {
		var err error
		epoch, _, err = b.ConsumerGroups.Coordinate(tenant)
		return err
	})
	return epoch
}
