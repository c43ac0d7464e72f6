package harness

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/node"
)

// Server is a protocol front-end.
type Server interface {
	Serve(l net.Listener) error
	Shutdown(ctx context.Context) error
}

// FailoverNode is an in-process node with a front-end. It forms a cluster with one data
// group together with a second node that has no clients.
type FailoverNode struct {
	Broker *broker.Broker

	t          testing.TB
	peer       *broker.Broker // nil while it is stopped
	peerConfig broker.Config
}

// NewFailoverNode starts both nodes and the front-end that open returns, and returns its
// listener address. The node leads at first. Everything stops during cleanup.
func NewFailoverNode(t testing.TB, open func(*broker.Broker) Server) (s *FailoverNode, addr string) {
	t.Helper()
	config := func(id string, join ...string) broker.Config {
		address, err := freeAddress()
		Must(t, err)
		return broker.Config{DataDir: t.TempDir(), NodeID: id, Logger: zerolog.Nop(),
			Cluster: node.Cluster{Listen: address, Join: join, DataGroups: 1, Heartbeat: 500 * time.Millisecond}}
	}
	s = &FailoverNode{t: t}
	own := config("1")
	s.peerConfig = config("2", own.Cluster.Listen)
	s.Broker = s.open(own)
	t.Cleanup(func() {
		s.close(s.Broker)
		s.close(s.peer)
	})
	s.RestoreQuorum()
	server := open(s.Broker)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	Must(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Timeout)
		defer cancel()
		Must(t, server.Shutdown(ctx))
		Must(t, <-served)
	})
	return s, l.Addr().String()
}

func (s *FailoverNode) open(cfg broker.Config) *broker.Broker {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	b, err := broker.Open(ctx, cfg)
	Must(s.t, err)
	Must(s.t, b.WaitReady(ctx))
	select {
	case <-b.Node.Joined():
	case <-ctx.Done():
		s.t.Fatalf("node %s did not join the cluster", cfg.NodeID)
	}
	return b
}

func (s *FailoverNode) close(b *broker.Broker) {
	s.t.Helper()
	if b == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	Must(s.t, b.Close(ctx))
}

// StepDown transfers the data group's leadership to the other node.
func (s *FailoverNode) StepDown() { s.move("2") }

// Lead transfers the data group's leadership back.
func (s *FailoverNode) Lead() { s.move("1") }

func (s *FailoverNode) move(to string) {
	s.t.Helper()
	Must(s.t, eventually(Timeout, func() error { return s.Broker.Node.Cluster.Move(context.Background(), HomeGroup, to) }))
}

// LoseQuorum stops the other node, so that no group keeps a leader.
func (s *FailoverNode) LoseQuorum() {
	s.t.Helper()
	s.close(s.peer)
	s.peer = nil
	Must(s.t, eventually(Timeout, func() error {
		if leader, _ := s.Broker.Node.Leader(HomeGroup); leader != "" {
			return errors.New("the data group still has a leader")
		}
		return nil
	}))
}

// RestoreQuorum starts the other node and waits until it is ready.
func (s *FailoverNode) RestoreQuorum() {
	s.t.Helper()
	s.peer = s.open(s.peerConfig)
}
