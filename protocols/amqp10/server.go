// Package amqp10 is the front-end for AMQP 1.0, in RabbitMQ's dialect. It shares the ports and the memory
// budgets of AMQP 0-9-1, whose server passes it the connections that send a 1.0 header. It has no durable
// state. docs/reference/amqp10.md describes its behaviour.
//
// Each connection has a reader and a writer goroutine. The reader handles all frames from the client.
// The kernel's goroutines encode deliveries and outcomes straight into the connection's flow.Outbox, whose
// lock also guards the state of sessions and links that must match the order of those frames.
//
// The standard calls the ends of a link sender and receiver. To keep the two peers apart, this package
// names a link after its client: a publisher sends to the broker, and a consumer receives from it.
package amqp10

import (
	"net"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// protocol is the name in listings and metrics.
const protocol = "amqp10"

const (
	// compatibleVersion is the RabbitMQ version whose features the server has. Clients enable features by this version.
	compatibleVersion = "4.3.0"

	handleMax       = 255      // as in RabbitMQ
	preAuthMaxFrame = 32 << 10 // fits the largest token
	refusalLogLines = 60       // per minute
)

// Config configures a Server. All fields are required, and mean what they do for AMQP 0-9-1.
type Config struct {
	Broker           *broker.Broker
	Logger           zerolog.Logger
	Product, Version string

	HandshakeTimeout time.Duration
	Heartbeat        time.Duration // the idle-time-out that clients are told; 0 means none
	FrameMax         int           // bytes
	ChannelMax       int
	MaxMessage       int // bytes of the body
	BlockedBuffer    int // bytes

	Output *account.Pool
	Input  *account.Input
}

// Server serves AMQP 1.0 connections. It is safe for concurrent use.
type Server struct {
	cfg      Config
	refusals zerolog.Logger // rate limited, because unauthenticated clients can trigger it

	mu       sync.Mutex
	conns    map[*conn]struct{}
	stopping bool
}

// NewServer returns a server.
func NewServer(cfg Config) *Server {
	return &Server{
		cfg:      cfg,
		refusals: cfg.Logger.Sample(&zerolog.BurstSampler{Burst: refusalLogLines, Period: time.Minute}),
		conns:    make(map[*conn]struct{}),
	}
}

// ServeConn serves a connection until it ends, and closes it. buffered is what has been read from it,
// from the protocol header on.
func (s *Server) ServeConn(nc net.Conn, buffered []byte) {
	c := newConn(s, nc, buffered)
	s.mu.Lock()
	stopping := s.stopping
	s.conns[c] = struct{}{}
	s.mu.Unlock()

	if stopping {
		c.cancel()
		nc.Close()
	} else {
		c.run()
	}

	s.mu.Lock()
	delete(s.conns, c)
	s.mu.Unlock()
}

// CloseAll begins to close all connections, and refuses new ones. It does not wait.
func (s *Server) CloseAll() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.stopping = true
	for c := range s.conns {
		c.force(errorf(condForced, "the node is shutting down"))
	}
}
