package remote

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A policy that a shovel cannot see may delete a queue that has no consumer, with its messages. Declaring the queue
// prevents that, and a blocked shovel does so whenever it asks for the queue's length. RabbitMQ's quorum queues are the
// exception: only a consumer keeps them in use.
//
// A consumer of AMQP 0-9-1 always takes a message, and each lost connection would bring that message closer to the
// queue's delivery limit. A source that must take nothing therefore has a consumer without credit. That is a link of
// AMQP 1.0, or the argument x-credit for RabbitMQ 3, which speaks AMQP 1.0 only with a plugin.

const (
	// An idle consumer that has failed pauses for minIdlePause before it subscribes again, doubling up to maxIdlePause.
	minIdlePause = 100 * time.Millisecond
	maxIdlePause = 10 * time.Second
)

// idleConsumer keeps a queue of another broker in use without taking a message. The nil value does nothing. Its
// methods are safe for concurrent use.
type idleConsumer struct {
	// consume subscribes, calls subscribed, and keeps the subscription until ctx ends or it fails. Only run calls it.
	consume func(ctx context.Context, subscribed func()) error
	// disconnect releases what consume has kept for its next call.
	disconnect func()

	mu      sync.Mutex
	cancel  context.CancelFunc // nil while no consumer is wanted
	stopped chan struct{}      // closed when the latest run has returned; nil before the first
	err     error              // why the wanted consumer is missing
}

// newIdleConsumer returns an idle consumer for the source's queue, which is switched off at first. It returns nil
// unless the broker is RabbitMQ or Trivium, because other brokers may support neither AMQP 1.0 nor x-credit.
func newIdleConsumer(s *amqpSource, u *url.URL, shovelName string) *idleConsumer {
	version, _ := s.conn.Properties["version"].(string)
	isRabbitMQ := s.conn.Properties["product"] == "RabbitMQ" && !s.conn.isTrivium()

	switch {
	case isRabbitMQ && strings.HasPrefix(version, "3."):
		return &idleConsumer{consume: s.consumeWithoutCredit, disconnect: func() {}}
	case isRabbitMQ, s.conn.isTrivium():
		client := &idleAMQP10{url: u, queue: s.queue, name: "Trivium shovel " + shovelName + " (waiting for room)"}
		return &idleConsumer{consume: client.consume, disconnect: client.disconnect}
	}
	return nil
}

// want switches the consumer on or off, without waiting for the broker. The caller must switch it off when the shovel
// consumes again. Otherwise a queue with a single active consumer could keep this one active, and deliver nothing.
func (c *idleConsumer) want(wanted bool) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case wanted && c.cancel == nil:
		ctx, cancel := context.WithCancel(context.Background())
		previous, stopped := c.stopped, make(chan struct{})
		c.cancel, c.stopped = cancel, stopped
		go func() {
			defer close(stopped)
			if previous != nil {
				<-previous
			}
			c.run(ctx)
		}()
	case !wanted && c.cancel != nil:
		c.cancel()
		c.cancel, c.err = nil, nil
	}
}

// run keeps a consumer until ctx ends.
func (c *idleConsumer) run(ctx context.Context) {
	report := func(err error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if ctx.Err() == nil {
			c.err = err
		}
	}

	pause := wakeup.Backoff{Min: minIdlePause, Max: maxIdlePause}
	for ctx.Err() == nil {
		report(c.consume(ctx, func() {
			report(nil)
			pause.Reset()
		}))
		pause.Wait(ctx)
	}
}

// failure returns the error of the last attempt to subscribe. It returns nil while the consumer is subscribed or
// switched off.
func (c *idleConsumer) failure() error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// close ends the consumer and waits for that. The source's connection must be closed, and want must not be called again.
func (c *idleConsumer) close() {
	if c == nil {
		return
	}
	c.want(false)
	if c.stopped != nil {
		<-c.stopped
	}
	c.disconnect()
}

// consumeWithoutCredit is idleConsumer.consume for RabbitMQ 3.
func (s *amqpSource) consumeWithoutCredit(ctx context.Context, subscribed func()) error {
	return s.conn.withChannel(func(ch *amqp091.Channel) error {
		arguments := amqp091.Table{"x-credit": amqp091.Table{"credit": int64(0), "drain": false}}
		deliveries, err := ch.Consume(s.queue, s.name+".idle", false, false, false, false, arguments)
		if err != nil {
			return err
		}

		subscribed()
		select {
		case <-ctx.Done():
			return nil
		case <-deliveries:
			return errors.New("the broker has cancelled the consumer")
		}
	})
}

// idleAMQP10 consumes without credit on a connection of its own. It connects when it is first needed, and stays
// connected, because a slow target is full again and again. It is not safe for concurrent use.
type idleAMQP10 struct {
	url     *url.URL
	queue   string
	name    string // of the connection
	traffic traffic

	socket  *link // nil while disconnected
	conn    *amqp10.Conn
	session *amqp10.Session
}

// consume is idleConsumer.consume for RabbitMQ 4 and Trivium.
func (c *idleAMQP10) consume(ctx context.Context, subscribed func()) error {
	receiver, err := c.attach(ctx)
	if err != nil {
		c.disconnect()
		return fmt.Errorf("AMQP 1.0: %w", err)
	}

	subscribed()
	_, err = receiver.Receive(ctx, nil) // without credit, it only returns errors
	if ctx.Err() != nil {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		err = receiver.Close(closing)
	}
	if err != nil {
		c.disconnect()
	}
	return err
}

func (c *idleAMQP10) attach(ctx context.Context) (*amqp10.Receiver, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	if c.socket == nil {
		if err := c.connect(ctx); err != nil {
			return nil, err
		}
	}

	const manualCredit = -1
	return c.session.NewReceiver(ctx, "/queues/"+url.PathEscape(c.queue), &amqp10.ReceiverOptions{Credit: manualCredit})
}

// connect opens an AMQP 1.0 connection and session, with the address and credentials of the shovel's source URI.
// If it fails, the caller must call disconnect to close the socket.
func (c *idleAMQP10) connect(ctx context.Context) error {
	uri, err := amqp091.ParseURI(c.url.String())
	if err != nil {
		return errors.New("invalid AMQP URI") // err may quote it
	}
	mechanism := amqp10.SASLTypePlain(uri.Username, uri.Password)
	if slices.ContainsFunc(uri.AuthMechanism, func(name string) bool { return strings.EqualFold(name, "external") }) {
		mechanism = amqp10.SASLTypeExternal("")
	}

	secure, err := tlsConfig(c.url)
	if err != nil {
		return err
	}
	c.socket, err = dialLink(ctx, hostPort(c.url, "5672", "5671"), &c.traffic)
	if err != nil {
		return err
	}

	// A link ignores the deadline that the library sets for the login.
	socket := c.socket
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	stream, err := handshake(ctx, socket, secure)
	if err != nil {
		return err
	}

	c.conn, err = amqp10.NewConn(ctx, stream, &amqp10.ConnOptions{
		SASLType:    mechanism,
		HostName:    "vhost:" + uri.Vhost,
		IdleTimeout: 2 * heartbeat,
		Properties:  map[string]any{"connection_name": c.name},
	})
	if err != nil {
		return err
	}
	c.session, err = c.conn.NewSession(ctx, nil)
	return err
}

// disconnect closes the connection, if there is one, within closeTimeout.
func (c *idleAMQP10) disconnect() {
	socket, conn := c.socket, c.conn
	c.socket, c.conn, c.session = nil, nil, nil
	if socket == nil {
		return
	}
	defer socket.Close()

	if conn != nil {
		defer time.AfterFunc(closeTimeout, func() { _ = socket.Close() }).Stop()
		_ = conn.Close() // it holds no messages
	}
}
