package broker_test

import (
	"context"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// channels is a fake for a front-end's channel listing.
type channels []kernel.ChannelStatus

func (c channels) Channels() []kernel.ChannelStatus { return c }

func TestOperatorClosesConnection(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	told := make(chan error, 1)
	info := kernel.ConnectionInfo{Protocol: "test", Name: "x", Channels: channels{{Number: 1}}}
	c, err := b.Connect(kernel.Identity{User: "guest", Tenant: "/"}, info, func(reason error) { told <- reason })
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	list, _ := b.Status.Connections(t.Context(), &statuspb.ConnectionsRequest{Traffic: true})

	if len(list) != 1 || list[0].Id != uint64(c.ID()) || string(list[0].GivenName) != "x" ||
		len(list[0].Channels) != 1 || list[0].Connected == 0 {
		t.Fatalf("connections: %+v", list)
	}

	if err := b.Status.CloseConnection(t.Context(), c.ID(), "maintenance"); err != nil {
		t.Fatal(err)
	}
	reason := <-told
	if reason.Error() != "maintenance" || kernel.CodeOf(reason) != kernel.CodeNotAllowed {
		t.Errorf("told %v", reason)
	}

	c.Close()
	if found := b.Status.ConnectionsByID(t.Context(), []uint64{uint64(c.ID())}, false); len(found) > 0 {
		t.Errorf("after Close: got connections %v, want none", found)
	}
	brokertest.WantCode(t, b.Status.CloseConnection(t.Context(), c.ID(), ""), kernel.CodeNotFound)
}

// TestOperate checks that an operator needs no permissions in the tenant.
func TestOperate(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	ctx := context.Background()
	if err := b.Topology.PutTenant(ctx, kernel.Tenant{Name: "other"}); err != nil {
		t.Fatal(err)
	}
	id := kernel.Identity{User: "guest", Tenant: "other"}
	_, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test"}, nil)

	brokertest.WantCode(t, err, kernel.CodeAccessRefused)
	c, err := b.Operate(id, kernel.ConnectionInfo{Protocol: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	brokertest.Bind(t, c, "amq.topic", "q", "a.*")

	if _, ok := b.Status.Queue("other", "q"); !ok {
		t.Error("the queue is not there")
	}

	_, err = b.Operate(kernel.Identity{User: "guest", Tenant: "none"}, kernel.ConnectionInfo{Protocol: "test"})
	brokertest.WantCode(t, err, kernel.CodeNotFound)
}

// TestRefusedIsCounted checks that a front-end can count a refused connection without a Conn.
func TestRefusedIsCounted(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)
	b.Counters(c.Info().Protocol).Refused.Add(1)
	if n := c.Counters().Refused.Load(); n != 1 {
		t.Errorf("the protocol's counters show %d refused connections, want 1", n)
	}
}

// TestDrain closes a broker with one connection that closes on request and one that does
// not.
func TestDrain(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	id, _ := b.Anonymous(brokertest.Soon(t), "", brokertest.Loopback)
	var polite *broker.Conn
	asked := make(chan struct{})
	polite, err := b.Connect(id, kernel.ConnectionInfo{}, func(error) { close(asked) })
	if err != nil {
		t.Fatal(err)
	}
	stubborn, err := b.Connect(id, kernel.ConnectionInfo{}, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	brokertest.DeclareQueue(t, stubborn, topology.QueueSpec{Name: "q", Durable: true})
	_, in := brokertest.Consume(t, stubborn, "q", kernel.ConsumerOptions{}, 1)
	go func() {
		<-asked
		polite.Close()
	}()

	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if err := b.Close(ctx); err != nil {
		t.Error(err)
	}
	brokertest.WantCode(t, b.Ready(), kernel.CodeUnavailable)

	_, err = b.Connect(id, kernel.ConnectionInfo{}, nil)
	brokertest.WantCode(t, err, kernel.CodeUnavailable)
	_, err = stubborn.DeclareQueue(context.Background(), topology.QueueSpec{Name: "r"})
	brokertest.WantCode(t, err, kernel.CodeUnavailable)

	_, err = stubborn.Publisher(nil).ToExchange("", "q", &kernel.Record{}, kernel.PublishOptions{}, 1)
	brokertest.WantCode(t, err, kernel.CodePressure) // the node has no lease
	if in.Reason != nil {                            // the data group may stop before the connection is closed
		brokertest.WantCode(t, in.Reason, kernel.CodeUnavailable)
	}
}
