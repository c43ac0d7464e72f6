package harness

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/edge"
)

// Server is a protocol front-end that keeps running across failovers.
type Server interface {
	Serve(l net.Listener) error
	Shutdown(ctx context.Context) error
}

// FailoverNode is an in-process node that simulates failover by stopping and starting
// the broker behind a running front-end.
type FailoverNode struct {
	Gateway *edge.Edge

	t    testing.TB
	node *broker.Supervisor
	now  *broker.Broker // nil while there is no leader
}

// NewFailoverNode starts a leader with the front-end that open returns, and returns its
// listener address. The node stops during cleanup.
func NewFailoverNode(t testing.TB, open func(*edge.Edge) Server) (s *FailoverNode, addr string) {
	t.Helper()
	n, err := broker.NewSupervisor(context.Background(), broker.Config{DataDir: t.TempDir(), Logger: zerolog.Nop()})
	Must(t, err)
	s = &FailoverNode{Gateway: edge.New(edge.Config{Counters: n.Counters, Logger: zerolog.Nop()}), t: t, node: n}
	server := open(s.Gateway)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	Must(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Timeout)
		defer cancel()
		s.Gateway.Shut(errors.New("shutdown"))
		Must(t, server.Shutdown(ctx))
		Must(t, <-served)
		s.StepDown()
		s.Gateway.Close()
		Must(t, n.Close())
	})
	s.Lead()
	return s, l.Addr().String()
}

// Lead starts a new broker, as if the node had won an election.
func (s *FailoverNode) Lead() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	b, err := s.node.Serve(ctx)
	Must(s.t, err)
	s.now = b
	s.Gateway.Set(edge.Local(b))
}

// StepDown closes the current broker, if any, leaving no leader.
func (s *FailoverNode) StepDown() {
	s.t.Helper()
	if s.now == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	Must(s.t, s.now.Close(ctx))
	s.now = nil
}
