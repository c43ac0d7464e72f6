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
type Stage struct {
	Door *edge.Edge

	t    testing.TB
	node *broker.Supervisor
	now  *broker.Broker // nil while there is no leader
}

// NewFailoverNode starts a leader with the front-end that open returns, and returns its
// listener address. The node stops during cleanup.
func NewStage(t testing.TB, open func(*edge.Edge) Server) (s *Stage, addr string) {
	t.Helper()
	n, err := broker.NewSupervisor(context.Background(), broker.Config{DataDir: t.TempDir(), Logger: zerolog.Nop()})
	Must(t, err)
	s = &Stage{Door: edge.New(edge.Config{Counters: n.Counters, Logger: zerolog.Nop()}), t: t, node: n}
	server := open(s.Door)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	Must(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Patience)
		defer cancel()
		s.Door.Shut(errors.New("shutdown"))
		Must(t, server.Shutdown(ctx))
		Must(t, <-served)
		s.Rest()
		s.Door.Close()
		Must(t, n.Close())
	})
	s.Serve()
	return s, l.Addr().String()
}

// Lead starts a new broker, as if the node had won an election.
func (s *Stage) Serve() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	b, err := s.node.Serve(ctx)
	Must(s.t, err)
	s.now = b
	s.Door.Set(edge.Local(b))
}

// StepDown closes the current broker, if any, leaving no leader.
func (s *Stage) Rest() {
	s.t.Helper()
	if s.now == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	Must(s.t, s.now.Close(ctx))
	s.now = nil
}
