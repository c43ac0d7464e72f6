package laws

import (
	"context"
	"net"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/harness"
)

// A login identifies a connection.
type login struct {
	node     *harness.Node
	user     string
	protocol protocol
}

// clients keeps connections open between steps, so that what the broker caches for them is tested too.
// One goroutine uses it.
type clients struct {
	t    *testing.T
	open map[login]connection
}

type connection struct {
	client any
	close  func()
}

// connect returns the client of a login, and dials if there is none.
func connect[T any](c *clients, l login, dial func() (client T, close func(), err error)) (T, error) {
	if conn, ok := c.open[l]; ok {
		return conn.client.(T), nil
	}

	client, closeClient, err := dial()
	if err != nil {
		return client, err
	}
	if c.open == nil {
		c.open = map[login]connection{}
	}
	c.open[l] = connection{client, closeClient}
	return client, nil
}

// drop closes the connection of a login, if there is one.
func (c *clients) drop(l login) {
	if conn, ok := c.open[l]; ok {
		conn.close()
		delete(c.open, l)
	}
}

func (c *clients) close() {
	for l := range c.open {
		c.drop(l)
	}
}

// A channel is an AMQP channel in confirm mode.
type channel struct {
	*amqp.Channel
	returns chan amqp.Return
	closed  chan *amqp.Error
}

func (c *clients) amqp(l login) (*channel, error) {
	return connect(c, l, func() (*channel, func(), error) {
		conn, err := amqp.Dial("amqp://" + l.user + ":" + password(l.user) + "@" + l.node.AMQP)
		if err != nil {
			return nil, nil, err
		}
		closeConn := func() { _ = conn.Close() }

		ch, err := conn.Channel()
		if err == nil {
			err = ch.Confirm(false)
		}
		if err != nil {
			closeConn()
			return nil, nil, err
		}
		return &channel{ch, ch.NotifyReturn(make(chan amqp.Return, 1)), ch.NotifyClose(make(chan *amqp.Error, 1))}, closeConn, nil
	})
}

func (c *clients) amqp10(l login) (*goamqp.Session, error) {
	return connect(c, l, func() (*goamqp.Session, func(), error) {
		conn, session, err := l.node.OpenAMQP10(c.t, l.user, password(l.user))
		return session, func() { _ = conn.Close() }, err
	})
}

func (c *clients) mqtt(ctx context.Context, l login) (*paho.Client, error) {
	return connect(c, l, func() (*paho.Client, func(), error) {
		client, err := dialMQTT(ctx, l, "", nil)
		return client, func() { disconnect(client) }, err
	})
}

// dialMQTT connects an MQTT 5 client. With a client ID, its session is persistent.
func dialMQTT(ctx context.Context, l login, id string, receive func(*paho.Publish)) (*paho.Client, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", l.node.MQTT)
	if err != nil {
		return nil, err
	}

	config := paho.ClientConfig{Conn: packets.NewThreadSafeConn(conn), PacketTimeout: harness.Timeout}
	hello := &paho.Connect{ClientID: id, CleanStart: id == "", Username: l.user, UsernameFlag: true, Password: []byte(password(l.user)), PasswordFlag: true}
	if id != "" {
		hello.Properties = &paho.ConnectProperties{SessionExpiryInterval: new(uint32(3600))}
		config.OnPublishReceived = append(config.OnPublishReceived, func(p paho.PublishReceived) (bool, error) {
			receive(p.Packet)
			return true, nil
		})
	}

	client := paho.NewClient(config)
	if _, err := client.Connect(ctx, hello); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return client, nil
}

// disconnect ends a connection, which may have ended already, and waits for the client's goroutines.
func disconnect(client *paho.Client) {
	_ = client.Disconnect(&paho.Disconnect{})
	<-client.Done()
}

// kafka returns a producer that reports a refusal instead of retrying for long.
func (c *clients) kafka(l login) (*kgo.Client, error) {
	return connect(c, l, func() (*kgo.Client, func(), error) {
		client, err := dialKafka(l, kgo.RecordRetries(1), kgo.ProducerLinger(0), kgo.DisableIdempotentWrite())
		return client, func() { client.Close() }, err
	})
}

func dialKafka(l login, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options,
		kgo.SeedBrokers(l.node.Kafka),
		kgo.SASL(saslplain.Auth{User: l.user, Pass: password(l.user)}.AsMechanism()),
		kgo.MetadataMinAge(10*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }),
		kgo.DisableClientMetrics(),
	)...)
}
