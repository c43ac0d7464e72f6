package flow

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// failureLogLines is how many failed connections of one protocol are logged per minute.
const failureLogLines = 60

// Protocol is what a Conn needs to know about the protocol of its Adapter.
type Protocol struct {
	Name          kernel.Protocol
	Framing       Framing
	MaxMessage    int    // bytes of a message, with its headers
	HeartbeatTerm string // the protocol's word for its heartbeat, for error texts
}

// Config holds what a node gives to the connections of a protocol. All fields are required.
type Config struct {
	Broker *broker.Broker
	Logger zerolog.Logger

	// BlockedBuffer is the setting amqp.blocked_buffer, in bytes; see GateConfig.Limit.
	BlockedBuffer int
	// Output and Input are the memory budgets. Protocols share them, so that a tenant gains no memory by using
	// several.
	Output *account.Pool
	Input  *account.Input
}

// Conns holds the open connections of one protocol. It is safe for concurrent use.
type Conns struct {
	cfg      Config
	protocol Protocol
	failures zerolog.Logger // rate limited, because unauthenticated clients can trigger it

	mu       sync.Mutex
	open     map[*Conn]struct{}
	stopping bool
}

// NewConns returns an empty set of connections.
func NewConns(cfg Config, protocol Protocol) *Conns {
	return &Conns{
		cfg:      cfg,
		protocol: protocol,
		failures: cfg.Logger.Sample(&zerolog.BurstSampler{Burst: failureLogLines, Period: time.Minute}),
		open:     make(map[*Conn]struct{}),
	}
}

// Serve serves nc until the connection ends, and closes it. c is the zero Conn that adapter embeds.
func (s *Conns) Serve(c *Conn, adapter Adapter, nc net.Conn) {
	c.set = s
	c.adapter = adapter
	c.Socket = nc
	c.Who.Protocol = s.protocol.Name
	c.Counters = s.cfg.Broker.Counters(s.protocol.Name)
	c.Context, c.cancel = context.WithCancel(context.Background())
	c.In = NewInput(nc, c.resume)
	c.Out = NewOutbox(s.cfg.Output.Of(nil), &s.protocol.Framing)
	c.Out.Tap.Init(s.cfg.Broker.Tracer())

	s.mu.Lock()
	stopping := s.stopping
	s.open[c] = struct{}{}
	s.mu.Unlock()

	if !stopping {
		c.run()
	}
	c.cancel()
	nc.Close()

	s.mu.Lock()
	delete(s.open, c)
	s.mu.Unlock()
}

// CloseAll begins to close all connections, and refuses new ones. It does not wait.
func (s *Conns) CloseAll() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.stopping = true
	for c := range s.open {
		c.Force(ForcedClose("the node is shutting down"))
	}
}
