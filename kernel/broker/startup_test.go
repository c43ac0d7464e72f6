package broker_test

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// TestExpiredAtStart checks that a restart deletes expired provisional queues and sessions
// without affecting other state.
func TestExpiredAtStart(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)
	p := brokertest.NewPublisher(t, c)

	const n = 50
	for i := range n {
		p.ToExchange("", fmt.Sprintf("provisional-%d", i), "x")
		brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: fmt.Sprintf("kept-%d", i), Durable: true})
		brokertest.Bind(t, c, "amq.direct", fmt.Sprintf("kept-%d", i), "k")
	}

	for i := range n {
		s, _ := brokertest.AttachSession(t, brokertest.Connect(t, b), fmt.Sprintf("client-%d", i), true, time.Hour)
		brokertest.Subscribe(t, s, fmt.Sprintf("s/%d/+", i), 1)
		s.Detach(session.Ending{Expiry: time.Hour})
	}
	brokertest.Close(t, b)

	later := func() time.Time { return time.Now().Add(25 * time.Hour) }
	b = brokertest.Open(t, dir, func(cfg *broker.Config) { cfg.Now = later })
	c = brokertest.Connect(t, b)
	table := c.Tenant().Table()
	if got := len(table.BindingsFrom(kernel.ExchangeDirect)); got != n {
		t.Errorf("%d bindings, want %d", got, n)
	}
	wait.For(t, "only the declared queues are left", func() bool {
		scan := &status.SessionScan{Selector: &sessionpb.Selector{Tenant: []byte("/")}, Missing: map[kernel.Location]bool{}}
		sessions, err := b.Status.ScanSessions(brokertest.Soon(t), scan, 1)
		return err == nil && len(sessions)+len(scan.Missing) == 0 && c.Tenant().Table().Len() == n
	})
	if got := c.Tenant().Table().Provisional(); got != 0 {
		t.Errorf("%d provisional queues, want 0", got)
	}
}

// TestStandaloneAfterFailedFirstStart checks that a node starts alone if its first start
// failed on a busy cluster port and the listener was then disabled.
func TestStandaloneAfterFailedFirstStart(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	dir := t.TempDir()
	_, err = broker.Open(brokertest.Soon(t), broker.Config{
		DataDir: dir,
		NodeID:  "1",
		Cluster: node.Cluster{Listen: taken.Addr().String(), MultiNode: true},
	})

	if !errors.Is(err, datadir.ErrCluster) {
		t.Fatal(err)
	}
	brokertest.DeclareQueue(t, brokertest.Connect(t, brokertest.Open(t, dir)), topology.QueueSpec{Name: "q", Durable: true})
}
