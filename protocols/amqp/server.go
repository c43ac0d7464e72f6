package amqp

import (
	"cmp"
	"context"
	"net"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/directreply"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// protocol is the protocol's name in listings and metrics.
const protocol = "amqp"

// Defaults of Config.
const (
	DefaultProduct          = "Trivium"
	DefaultHandshakeTimeout = 10 * time.Second
	DefaultHeartbeat        = 60 * time.Second
	DefaultFrameMax         = 131072
	DefaultChannelMax       = 2047
	DefaultMaxMessage       = 16 << 20
	DefaultFailureDelay     = 3 * time.Second
	DefaultOutTotal         = 256 << 20
	DefaultBlockedBuffer    = 4 << 20

	preAuthFrameMax  = 32 << 10  // frame size limit before authentication; fits the largest token
	hardMaxMessage   = 512 << 20 // a larger announced body is a frame error
	refusalLogLines  = 60
	maxLoginWait     = 3 * time.Minute // longer than the kernel lets a login queue
	closePublishWait = 5 * time.Second // wait for in-flight publishes when the client closes
)

// Config configures a Server. Zero values select the defaults.
type Config struct {
	Broker  *broker.Broker
	Logger  zerolog.Logger
	Product string // server property "product"
	Version string // server property "trivium_version"

	HandshakeTimeout time.Duration // from accept to connection.open
	Heartbeat        time.Duration // proposed to clients, whole seconds
	FrameMax         int           // bytes, overhead included
	ChannelMax       int
	MaxMessage       int           // bytes of body
	FailureDelay     time.Duration // before a failed login is disconnected without a reply
	// OutTotal limits the unwritten output of a tenant's connections, in bytes. Above it, each
	// connection may buffer 64 KiB, larger messages go only to fast readers, one at a
	// time, and account.Watch may close a client that does not read.
	OutTotal int
	// NodeOutput limits the unwritten output of all tenants. It may be nil.
	NodeOutput *account.NodeLimit
	// Input is the node's memory for incomplete message bodies. Without room in it, a publisher is not read.
	Input *account.Input
	// BlockedBuffer limits the publishes held per connection during an alarm or for a rate quota, in bytes.
	// They count against Input. A single message may exceed it.
	BlockedBuffer int

	// Version10 creates the server for clients that ask for AMQP 1.0. It is called with this Config, with the defaults
	// filled in, and with the budget of OutTotal and Input. If Version10 is nil, AMQP 1.0 clients are refused.
	Version10 func(cfg *Config, out *account.Pool, in *account.Input) Version10
}

// Version10 serves AMQP 1.0 on the ports of a Server.
type Version10 interface {
	// ServeConn serves a connection until it ends. buffered is what has been read from it.
	ServeConn(nc net.Conn, buffered []byte)
	// CloseAll begins to close all connections, and refuses new ones.
	CloseAll()
}

func (c *Config) setDefaults() {
	c.Product = cmp.Or(c.Product, DefaultProduct)
	set(&c.HandshakeTimeout, DefaultHandshakeTimeout)
	set(&c.Heartbeat, DefaultHeartbeat)
	set(&c.FrameMax, DefaultFrameMax)
	set(&c.ChannelMax, DefaultChannelMax)
	set(&c.MaxMessage, DefaultMaxMessage)
	set(&c.FailureDelay, DefaultFailureDelay)
	set(&c.OutTotal, DefaultOutTotal)
	set(&c.BlockedBuffer, DefaultBlockedBuffer)
	if c.Input == nil {
		c.Input = account.NewInput(account.DefaultInput)
	}
}

func set[T int | time.Duration](v *T, def T) {
	if *v == 0 {
		*v = def
	}
}

// Server serves AMQP connections. It is safe for concurrent use.
type Server struct {
	cfg      Config
	backend  backend
	log      zerolog.Logger
	refusals zerolog.Logger // log, limited to refusalLogLines per minute
	running  listener.Group
	out      *account.Pool  // budget of Config.OutTotal
	in       *account.Input // Config.Input
	v10      Version10      // may be nil

	mu       sync.Mutex
	conns    map[*conn]struct{}
	stopping bool
}

// NewServer returns a server. Call Serve to accept connections.
func NewServer(cfg Config) *Server { return newServer(cfg, brokerBackend{cfg.Broker}) }

func newServer(cfg Config, b backend) *Server {
	cfg.setDefaults()
	s := &Server{
		cfg:      cfg,
		backend:  b,
		log:      cfg.Logger,
		conns:    make(map[*conn]struct{}),
		refusals: cfg.Logger.Sample(&zerolog.BurstSampler{Burst: refusalLogLines, Period: time.Minute}),
		out:      &account.Pool{Limit: cfg.OutTotal, Node: cfg.NodeOutput},
		in:       cfg.Input,
	}
	if cfg.Version10 != nil {
		s.v10 = cfg.Version10(&s.cfg, s.out, s.in)
	}
	return s
}

// Budgets returns the budget of Config.OutTotal and Config.Input, so that another protocol can share them.
func (s *Server) Budgets() (*account.Pool, *account.Input) { return s.out, s.in }

// Serve accepts connections from l and closes l on return. It returns nil after
// Shutdown, or the first accept error. l must retry temporary errors itself, as
// listener.Listener does.
func (s *Server) Serve(l net.Listener) error { return s.running.Serve(l, s.handle) }

// Shutdown stops accepting, sends connection.close (320) to every client and waits for
// them to disconnect. When ctx is done, it closes the remaining sockets. No goroutine
// outlives it. Config.Broker must still be running.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.stopping = true
	for c := range s.conns {
		c.forceClose("broker forced connection closure with reason 'shutdown'")
	}
	s.mu.Unlock()

	if s.v10 != nil {
		s.v10.CloseAll()
	}
	return s.running.Shutdown(ctx)
}

// handle runs one connection.
func (s *Server) handle(nc net.Conn) {
	early, isEarly := nc.(*earlyConn)
	if isEarly {
		nc = early.Conn
	}
	c := newConn(s, nc)
	if isEarly {
		c.earlyHeader = early.header
		c.readyBy = early.readyBy
	}

	s.mu.Lock()
	stopping := s.stopping
	s.conns[c] = struct{}{}
	s.mu.Unlock()

	isVersion10 := !stopping && s.v10 != nil && c.asksForVersion10()
	if !stopping && !isVersion10 {
		c.run()
	}

	s.mu.Lock()
	delete(s.conns, c)
	s.mu.Unlock()
	if isVersion10 {
		c.cancel()
		s.v10.ServeConn(nc, c.frames.Peek(0))
	}
}

// backend is the part of the broker that the server uses. Tests replace it.
type backend interface {
	Authenticate(ctx context.Context, tenant, user, password string, remote net.Addr) (kernel.Identity, error)
	Identify(ctx context.Context, c auth.Credentials) (kernel.Identity, error)
	Anonymous(ctx context.Context, tenant string, remote net.Addr) (kernel.Identity, error)
	HasTenant(tenant string) bool
	Counters(p kernel.Protocol) *kernel.TrafficCounters
	ClientEvents() *clientevent.Log
	Tracer() *packettrace.Tracer
	Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (*client, error)
}

// client holds the parts of a broker.Conn, one for each family of methods.
type client struct {
	connection
	account    *account.Account // of the tenant
	alarms     alarmSource
	exchanges  exchangeAdmin
	queues     queueAdmin
	consumers  consumerSource
	replies    replyRouter
	publishers publisherSource
}

// connection is the part of broker.Conn that deals with a client's login and lifetime.
type connection interface {
	Close()
	Identity() kernel.Identity
	Renew(ctx context.Context, c auth.Credentials) error
	HasTag(tag string) bool
	AdmitChannel(ctx context.Context) error
	IgnoreFailures()
}

// alarmSource reports the alarms that block publishers.
type alarmSource interface {
	Alarms() *alarm.Snapshot
	WatchAlarms(fn func())
	WatchOutage(fn func(reason error))
}

// exchangeAdmin declares and deletes exchanges and bindings.
type exchangeAdmin interface {
	DeclareExchange(ctx context.Context, x kernel.Exchange) error
	Exchange(name string) (kernel.Exchange, error)
	DeleteExchange(ctx context.Context, name string, ifUnused bool) error
	Bind(ctx context.Context, b kernel.Binding) error
	Unbind(ctx context.Context, b kernel.Binding) error
}

// queueAdmin declares, purges and deletes queues.
type queueAdmin interface {
	DeclareQueue(ctx context.Context, q topology.QueueSpec) (topology.QueueInfo, error)
	Queue(name string) (topology.QueueInfo, error)
	DeleteQueue(ctx context.Context, name string, ifUnused, ifEmpty bool) (int64, error)
	PurgeQueue(ctx context.Context, name string) (int64, error)
}

// consumerSource starts and cancels consumers.
type consumerSource interface {
	Address(name string) (kernel.ShareGroupAddress, error)
	Join(
		ctx context.Context,
		addr kernel.ShareGroupAddress,
		opt kernel.ConsumerOptions,
		to kernel.Receiver,
	) (kernelConsumer, error)
}

// replyRouter serves direct reply-to.
type replyRouter interface {
	ListenForReplies(to directreply.Receiver) replyAddress
	HasReplyAddress(name string) bool
}

// publisherSource opens publishers and checks what they may send.
type publisherSource interface {
	Publisher(done kernel.Completion) publisher
	Throttle() quota.Throttle
	CheckDestinations(list []kernel.Destination) error
}

// kernelConsumer is the part of consume.Consumer that a channel uses.
type kernelConsumer interface {
	Type() kernel.QueueType
	DropsDuringPause() bool
	Credit(n int)
	SetCapacity(n int)
	SetPrefetch(n int)
	SetSharedPrefetch(pool *kernel.SharedPrefetch, held func() int)
	Settle(o kernel.Outcome, partition int32, first, last int64)
	Commit(ctx context.Context, acks []kernel.Ack) error
	Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error
	Stop()
	Leave()
}

// replyAddress is the part of directreply.Listener that a channel uses.
type replyAddress interface {
	Name() string
	Close()
}

// publisher is the part of publish.Publisher that a channel uses.
type publisher interface {
	ToExchange(exchange, key string, r *kernel.Record, opt kernel.PublishOptions, token uint64) (matched int, err error)
	Settle(ctx context.Context) error
	Settled() bool
	Close()
}

// brokerBackend adapts a broker to backend.
type brokerBackend struct{ *broker.Broker }

func (b brokerBackend) Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (*client, error) {
	c, err := b.Broker.Connect(id, info, end)
	if err != nil {
		return nil, err
	}
	all := brokerClient{c}
	return &client{
		connection: all,
		account:    c.Tenant().Account(),
		alarms:     all,
		exchanges:  all,
		queues:     all,
		consumers:  all,
		replies:    all,
		publishers: all,
	}, nil
}

// brokerClient adapts a broker connection to the parts of a client.
type brokerClient struct{ *broker.Conn }

func (c brokerClient) Join(
	ctx context.Context,
	addr kernel.ShareGroupAddress,
	opt kernel.ConsumerOptions,
	to kernel.Receiver,
) (kernelConsumer, error) {
	consumer, err := c.Conn.Join(ctx, addr, opt, to)
	if err != nil {
		return nil, err
	}
	return consumer, nil
}

func (c brokerClient) ListenForReplies(to directreply.Receiver) replyAddress {
	return c.Conn.ListenForReplies(to)
}

func (c brokerClient) Publisher(done kernel.Completion) publisher { return c.Conn.Publisher(done) }
