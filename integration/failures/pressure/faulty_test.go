package pressure

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/protocols/amqp"
	"github.com/trivium-mq/trivium/protocols/kafka"
	"github.com/trivium-mq/trivium/protocols/mqtt"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// faulty is a node in this process, whose disk a test can break. It speaks all
// three protocols.
type faulty struct {
	broker *broker.Broker
	fault  *vfstest.Fault
	at     harness.Addresses

	servers []server
	served  chan error
}

type server interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
}

// openFaulty opens a node with the given bytes between flushes; 0 selects the default.
func openFaulty(t *testing.T, dir string, flushBytes int64) (n *faulty, end func()) {
	t.Helper()
	return openFaultyWith(t, dir, store.Limits{FlushBytes: flushBytes})
}

func openFaultyWith(t *testing.T, dir string, limits store.Limits) (n *faulty, end func()) {
	t.Helper()
	log := zerolog.New(os.Stderr).Level(zerolog.Disabled)
	n = &faulty{fault: vfstest.NewFault(vfs.OS()), served: make(chan error, 3)}
	var err error
	n.broker, err = broker.Open(t.Context(), broker.Config{
		DataDir: dir,
		FS:      n.fault,
		Logger:  log,
		Version: "test",
		Limits:  broker.Limits{Store: limits},
	})
	harness.Must(t, err)
	harness.Must(t, n.broker.WaitReady(t.Context()))
	k, err := kafka.NewServer(n.broker, kafka.Config{NodeID: 1, Node: n.broker.Node.ID(), ClusterID: "test", Log: log})
	harness.Must(t, err)
	n.serve(t, &n.at.AMQP, amqp.NewServer(amqp.Config{Broker: n.broker, Logger: log, Heartbeat: time.Second}))
	n.serve(t, &n.at.MQTT, mqtt.NewServer(mqtt.Config{Broker: n.broker, Logger: log}))
	n.serve(t, &n.at.Kafka, k)
	return n, func() { n.end(t) }
}

func (n *faulty) serve(t *testing.T, addr *string, s server) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(errors.Join(err, n.broker.Close(context.Background())))
	}
	*addr = l.Addr().String()
	n.servers = append(n.servers, s)
	go func() { n.served <- s.Serve(l) }()
}

func (n *faulty) end(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()

	// A node that has failed cannot close its log in order.
	for _, s := range n.servers {
		_ = s.Shutdown(ctx)
	}
	for range n.servers {
		harness.Must(t, <-n.served)
	}
	_ = n.broker.Close(ctx)
}
