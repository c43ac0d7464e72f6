package remote

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/url"
	"strconv"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// heartbeat is the longest interval that a connection negotiates. The broker's heartbeats keep an idle link alive.
const heartbeat = 10 * time.Second

// withShortHeartbeat returns u as a string. It removes a heartbeat parameter that disables heartbeats or asks for a
// longer interval than the heartbeat constant.
func withShortHeartbeat(u url.URL) string {
	query := u.Query()
	if seconds, err := strconv.Atoi(query.Get("heartbeat")); err == nil &&
		(seconds <= 0 || seconds > int(heartbeat/time.Second)) {
		query.Del("heartbeat")
		u.RawQuery = query.Encode()
	}
	return u.String()
}

// amqpConn is a connection to another AMQP broker. The client library takes no contexts, so a call
// is interrupted by closing the socket.
type amqpConn struct {
	*amqp091.Connection
	socket  net.Conn
	traffic traffic
	user    string
}

// isTrivium reports whether the other broker is a Trivium. Its product name does not show that, because it is a setting.
func (c *amqpConn) isTrivium() bool { return c.Properties["trivium_version"] != nil }

// dialAMQP connects and calls setUp, both within ctx. buffer is nil for a target.
func dialAMQP(ctx context.Context, spec *shovel.Spec, u *url.URL, buffer *prefetch, setUp func(*amqpConn) error) error {
	secure, err := tlsConfig(u)
	if err != nil {
		return err
	}

	uri, err := amqp091.ParseURI(u.String())
	if err != nil {
		return errors.New("invalid AMQP URI") // err may quote it
	}

	c := &amqpConn{user: uri.Username}
	socket, err := dialLink(ctx, hostPort(u, "5672", "5671"), &c.traffic)
	if err != nil {
		return err
	}

	c.socket = buffer.limit(socket)
	defer c.interruptAfter(ctx)()

	config := amqp091.Config{
		Heartbeat:       heartbeat,
		TLSClientConfig: secure,
		Properties:      amqp091.NewConnectionProperties(),
		Dial:            func(_, _ string) (net.Conn, error) { return c.socket, nil },
	}
	config.Properties.SetClientConnectionName("Trivium shovel " + spec.Name)
	if c.Connection, err = amqp091.DialConfig(withShortHeartbeat(*u), config); err != nil {
		_ = c.socket.Close() // the library may have closed it
		return ExplainAMQPLogin(err)
	}

	if err = setUp(c); err != nil {
		c.Close()
	}
	return err
}

// ExplainAMQPLogin completes the error of a dial. The library takes any socket that closes during the login for a wrong
// password. It returns other errors unchanged.
func ExplainAMQPLogin(err error) error {
	if errors.Is(err, amqp091.ErrCredentials) {
		return errors.New("the broker closed the connection during the login: " +
			"either the user name or password is wrong, or the broker cannot check them at present")
	}
	return err
}

// interruptAfter closes the socket when ctx ends, unless stop is called first.
func (c *amqpConn) interruptAfter(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = c.socket.Close() })
}

// Close closes the connection within closeTimeout.
func (c *amqpConn) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	c.interruptAfter(ctx)
	_ = c.Connection.Close() // the broker requeues what is not acknowledged
}

// withChannel calls fn with a temporary channel, because an AMQP error closes the channel on which it occurs.
func (c *amqpConn) withChannel(fn func(*amqp091.Channel) error) error {
	ch, err := c.Channel()
	if err != nil {
		return err
	}
	defer ch.Close()
	return fn(ch)
}

// ensureQueue declares the queue of an endpoint if it is missing and not predeclared.
func (c *amqpConn) ensureQueue(e *shovel.Endpoint) error {
	if e.Predeclared {
		return nil
	}

	err := c.withChannel(func(ch *amqp091.Channel) error {
		_, err := ch.QueueDeclarePassive(e.Queue, true, false, false, false, nil)
		return err
	})
	if failure, ok := errors.AsType[*amqp091.Error](err); !ok || failure.Code != amqp091.NotFound {
		return err
	}

	arguments, err := tableOf(e.QueueArguments)
	if err != nil {
		return err
	}

	return c.withChannel(func(ch *amqp091.Channel) error {
		_, err := ch.QueueDeclare(e.Queue, true, false, false, false, arguments)
		return err
	})
}

func tableOf(raw json.RawMessage) (amqp091.Table, error) {
	object, err := fieldtable.DecodeObject(raw)
	return clientValue(map[string]any(object)).(amqp091.Table), err
}

// closeReason returns why a channel was closed, or nil if it is open. closed has a capacity of 1.
func closeReason(closed <-chan *amqp091.Error) error {
	select {
	case reason := <-closed:
		if reason == nil {
			return amqp091.ErrClosed
		}
		return reason
	default:
		return nil
	}
}
