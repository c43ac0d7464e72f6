package demo

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/cmd/trivium/pubsub"
	"github.com/trivium-mq/trivium/cmd/trivium/server"
)

// broker is the node of the demo.
type broker struct {
	node *server.Embedded
	// addresses are the HOST:PORT of the listeners, by the protocols of package pubsub.
	addresses map[string]string
}

// startBroker starts a node with temporary data. With standardPorts, the node listens on the protocols' standard ports
// if they are free, so that the other trivium commands find it. Otherwise it uses random ports, so that no client of
// another broker connects by mistake.
func startBroker(ctx context.Context, out io.Writer, standardPorts bool) (*broker, error) {
	// Audit entries ignore the log level, so the events that the demo itself causes are left out.
	args := []string{"--dev", "--node-drain-timeout=0s", "--audit-events=denial"}
	for _, protocol := range []string{pubsub.AMQP, pubsub.MQTT, pubsub.Kafka, pubsub.HTTP} {
		address := "127.0.0.1:0"
		if standard := pubsub.DefaultAddress(protocol, false); standardPorts && isFree(standard) {
			address = standard
		}
		args = append(args, "--"+protocol+"="+address)
	}

	var flags config.Flags
	set := pflag.NewFlagSet("demo", pflag.ContinueOnError)
	flags.Register(set)
	if err := set.Parse(args); err != nil {
		return nil, err
	}
	loaded, err := config.Load(&flags, nil) // the environment is meant for other brokers
	if err != nil {
		return nil, err
	}

	// The node's warnings are about open access, which is harmless for temporary data on loopback addresses.
	log := zerolog.New(zerolog.ConsoleWriter{Out: os.Stderr, NoColor: true}).Level(zerolog.ErrorLevel).With().Timestamp().Logger()
	began := time.Now()
	node, err := server.Start(ctx, loaded, log)
	if err != nil {
		return nil, err
	}

	at := node.Addresses()
	fmt.Fprintf(out, "Started a broker with temporary data in %v.\n", time.Since(began).Round(time.Millisecond))
	fmt.Fprintf(out, "AMQP is at %s, MQTT at %s and Kafka at %s.\n", at[pubsub.AMQP], at[pubsub.MQTT], at[pubsub.Kafka])
	return &broker{node: node, addresses: at}, nil
}

// isFree reports whether no program listens on an address.
func isFree(address string) bool {
	// On macOS, listening succeeds although another program listens on all interfaces.
	if conn, err := net.DialTimeout("tcp", address, time.Second); err == nil {
		_ = conn.Close()
		return false
	}

	l, err := net.Listen("tcp", address)
	return err == nil && l.Close() == nil
}

func (b *broker) close() error { return b.node.Close() }

// client returns the connection settings for a client with the given protocol and name.
func (b *broker) client(protocol, name string) *pubsub.Server {
	return &pubsub.Server{Protocol: protocol, Address: b.addresses[protocol], Name: name}
}

// withChannel calls use with a channel of a new AMQP connection. It closes the connection when use returns, or
// earlier once ctx is done.
func (b *broker) withChannel(ctx context.Context, name string, use func(*amqp.Channel) error) error {
	url := "amqp://guest:guest@" + b.addresses[pubsub.AMQP] + "/"
	conn, err := amqp.DialConfig(url, amqp.Config{Properties: amqp.Table{"connection_name": name}})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	return use(ch)
}

// declare creates the objects of the demo.
func (b *broker) declare(ctx context.Context) error {
	queues := map[string]amqp.Table{
		readingQueue:    nil,
		jobQueue:        {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": deadLetterQueue},
		deadLetterQueue: nil,
	}

	err := b.withChannel(ctx, "setup", func(ch *amqp.Channel) error {
		for name, arguments := range queues {
			if _, err := ch.QueueDeclare(name, true, false, false, false, arguments); err != nil {
				return err
			}
		}
		if err := ch.QueueBind(readingQueue, "sensor.*.temperature", "amq.topic", false, nil); err != nil {
			return err
		}

		if err := ch.ExchangeDeclare(orderExchange, amqp.ExchangeTopic, true, false, false, false, nil); err != nil {
			return err
		}
		return ch.QueueBind(jobQueue, "order.#", orderExchange, false, nil)
	})
	if err != nil {
		return err
	}
	return b.logExchange(ctx, orderExchange)
}

// logExchange starts an exchange log, as `trivium exchange log` does. AMQP has no request for that.
func (b *broker) logExchange(ctx context.Context, exchange string) error {
	url := "http://" + b.addresses[pubsub.HTTP] + "/api/exchanges/%2F/" + exchange + "/log"
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, url, strings.NewReader("{}"))
	if err != nil {
		return err
	}
	request.SetBasicAuth("guest", "guest")
	request.Header.Set("Content-Type", "application/json")

	transport := &http.Transport{DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("log the exchange %s: the broker answered %s", exchange, response.Status)
	}
	return nil
}

// inspect returns the numbers of ready messages and of consumers of a queue.
func (b *broker) inspect(ctx context.Context, name string) (queue amqp.Queue, err error) {
	err = b.withChannel(ctx, "inspection", func(ch *amqp.Channel) error {
		queue, err = ch.QueueDeclarePassive(name, true, false, false, false, nil)
		return err
	})
	return queue, err
}
