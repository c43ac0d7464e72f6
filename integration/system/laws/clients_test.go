package laws

import (
	"context"
	"net"
	"sync"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// A login identifies the connection of a publisher.
type login struct {
	at       harness.Addresses
	user     string
	protocol protocol
	mode     manner // plainly, idempotent or committed, each of which needs a connection of its own
}

// clients keeps connections open between steps, so that what the broker caches for them is tested too.
// One goroutine uses it.
type clients struct {
	ctx  context.Context
	open map[login]*connection
}

type connection struct {
	publisher
	sockets *sockets
	opened  int // the step
}

// connect returns the connection of a login, and dials if there is none.
func (c *clients) connect(ctx context.Context, l login, now int) (*connection, error) {
	if conn, ok := c.open[l]; ok {
		return conn, nil
	}

	conn := &connection{sockets: newSockets(c.ctx), opened: now}
	var err error
	switch l.protocol {
	case amqp091:
		conn.publisher, err = openAMQPPublisher(conn.sockets, l)
	case amqp10:
		conn.publisher, err = openAMQP10Publisher(ctx, conn.sockets, l)
	case stomp:
		conn.publisher, err = openSTOMPPublisher(ctx, conn.sockets, l)
	case mqtt3, mqtt5:
		conn.publisher, err = openMQTTPublisher(conn.sockets, l)
	case kafka:
		conn.publisher, err = openKafkaPublisher(conn.sockets, l)
	case httpAPI:
		conn.publisher = httpPublisher{apiOf(l.at, l.user)}
	}

	if err != nil {
		conn.sockets.drop()
		return nil, err
	}

	if c.open == nil {
		c.open = map[login]*connection{}
	}
	c.open[l] = conn
	return conn, nil
}

// drop ends the connection of a login, if there is one.
func (c *clients) drop(l login) {
	if conn, ok := c.open[l]; ok {
		conn.sockets.drop()
		delete(c.open, l)
	}
}

// dropAll ends the connections that were opened at a node.
func (c *clients) dropAll(at harness.Addresses) {
	for l := range c.open {
		if l.at == at {
			c.drop(l)
		}
	}
}

func (c *clients) close() {
	for l := range c.open {
		c.drop(l)
	}
}

// sockets are the TCP connections of one client. It is safe for concurrent use.
type sockets struct {
	ctx     context.Context // ends when they are dropped
	cancel  context.CancelFunc
	network *network
	profile profile

	mu   sync.Mutex
	open []net.Conn
}

// newSockets returns sockets that are dropped when a context ends, at the latest. The context must come from
// network.context.
func newSockets(ctx context.Context) *sockets {
	n := ctx.Value(networkKey{}).(*network)
	s := &sockets{network: n, profile: n.nextProfile()}
	s.ctx, s.cancel = context.WithCancel(ctx)
	context.AfterFunc(s.ctx, s.drop)
	return s
}

func (s *sockets) dialTCP(address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(s.ctx, "tcp", address)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.ctx.Err(); err != nil {
		_ = conn.Close()
		return nil, err
	}
	s.open = append(s.open, conn)
	return conn, nil
}

// drop closes the sockets without a word, as the crash of the client would, and refuses new ones.
func (s *sockets) drop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.open {
		_ = conn.Close()
	}
	s.open = nil
	s.cancel()
}
