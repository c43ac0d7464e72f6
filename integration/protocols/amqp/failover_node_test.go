package amqp

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/node"
	front "github.com/trivium-mq/trivium/protocols/amqp"
)

// failoverNode is an in-process node with an AMQP server. It forms a cluster with one data
// group together with a second node that has no clients.
type failoverNode struct {
	Broker *broker.Broker
	addr   string // of the AMQP listener

	t          *testing.T
	peer       *broker.Broker // nil while it is stopped
	peerConfig broker.Config
}

// newFailoverNode starts both nodes and the server. The node leads at first. Everything stops during cleanup.
func newFailoverNode(t *testing.T) *failoverNode {
	t.Helper()
	config := func(id string, join ...string) broker.Config {
		address, err := ports.Reserve()
		must(t, err)
		return broker.Config{
			DataDir: t.TempDir(),
			NodeID:  id,
			Logger:  zerolog.Nop(),
			Cluster: node.Cluster{Listen: address, Join: join, DataGroups: 1, Heartbeat: 500 * time.Millisecond},
		}
	}

	s := &failoverNode{t: t}
	own := config("1")
	s.peerConfig = config("2", own.Cluster.Listen)
	s.Broker = s.open(own)
	t.Cleanup(func() {
		s.close(s.Broker)
		s.close(s.peer)
	})
	s.RestoreQuorum()
	server := front.NewServer(front.Config{Broker: s.Broker, Logger: zerolog.Nop(), BlockedBuffer: 64 << 10})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
		defer cancel()
		must(t, server.Shutdown(ctx))
		must(t, <-served)
	})
	s.addr = l.Addr().String()
	return s
}

func (s *failoverNode) open(cfg broker.Config) *broker.Broker {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	b, err := broker.Open(ctx, cfg)
	must(s.t, err)
	must(s.t, b.WaitReady(ctx))
	select {
	case <-b.Node.Joined():
	case <-ctx.Done():
		s.t.Fatalf("node %s did not join the cluster", cfg.NodeID)
	}
	return b
}

func (s *failoverNode) close(b *broker.Broker) {
	s.t.Helper()
	if b == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	must(s.t, b.Close(ctx))
}

// StepDown transfers the data group's leadership to the other node.
func (s *failoverNode) StepDown() { s.move("2") }

// Lead transfers the data group's leadership back.
func (s *failoverNode) Lead() { s.move("1") }

func (s *failoverNode) move(to string) {
	s.t.Helper()
	wait.NoError(s.t, "node "+to+" leads", func() error {
		return s.Broker.Node.Cluster.Move(context.Background(), harness.HomeGroup, to)
	})
}

// LoseQuorum stops the other node, so that no group keeps a leader.
func (s *failoverNode) LoseQuorum() {
	s.t.Helper()
	s.close(s.peer)
	s.peer = nil
	wait.Equal(s.t, "the data group has no leader", "", func() string {
		leader, _ := s.Broker.Node.Leader(harness.HomeGroup)
		return leader
	})
}

// RestoreQuorum starts the other node and waits until it is ready.
func (s *failoverNode) RestoreQuorum() {
	s.t.Helper()
	s.peer = s.open(s.peerConfig)
}
