// Package triviumtest starts a Trivium broker inside a test, on free ports of the loopback interface.
//
// The broker is that of `trivium serve --dev`: its data is temporary, and clients log in as guest with
// the password guest, or not at all. Several brokers can run in one process.
package triviumtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/cmd/trivium/server"
)

// Broker is a running broker.
type Broker struct {
	// These are the HOST:PORT of its listeners. HTTP serves the API and the web console.
	AMQP, MQTT, Kafka, HTTP string

	close func() error
}

// defaults are the flags that precede the caller's.
var defaults = []string{
	"--dev", "--amqp=127.0.0.1:0", "--mqtt=127.0.0.1:0", "--kafka=127.0.0.1:0", "--http=127.0.0.1:0",
	"--node-drain-timeout=0s", "--log-level=error",
}

// Start starts a broker and closes it when the test ends. It fails the test if the broker does not start.
// flags are those of `trivium serve`, such as "--definitions-file=testdata/queues.json". The broker logs
// errors to the test's output; "--log-level=info" shows more.
func Start(t testing.TB, flags ...string) *Broker {
	t.Helper()
	b, err := start(t.Context(), t.Output(), flags)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
	return b
}

// New starts a broker for a caller without a test, such as TestMain. The caller must close the broker. The broker logs
// to standard error. See Start for flags.
func New(flags ...string) (*Broker, error) { return start(context.Background(), os.Stderr, flags) }

func start(ctx context.Context, output io.Writer, args []string) (*Broker, error) {
	loaded, err := load(args)
	if err != nil {
		return nil, fmt.Errorf("triviumtest: %w", err)
	}

	level, _ := zerolog.ParseLevel(loaded.Config.Log.Level) // validated by load
	log := zerolog.New(zerolog.SyncWriter(output)).Level(level)
	node, err := server.Start(ctx, loaded, log)
	if err != nil {
		return nil, fmt.Errorf("triviumtest: start the broker: %w", err)
	}

	at := node.Addresses()
	return &Broker{
		AMQP:  at["amqp"],
		MQTT:  at["mqtt"],
		Kafka: at["kafka"],
		HTTP:  at["http"],
		close: sync.OnceValue(node.Close),
	}, nil
}

// load returns the configuration for some flags. It ignores the environment, which is meant for other brokers.
func load(args []string) (*config.Loaded, error) {
	var flags config.Flags
	set := pflag.NewFlagSet("triviumtest", pflag.ContinueOnError)
	flags.Register(set)
	if err := set.Parse(slices.Concat(defaults, args)); err != nil {
		return nil, err
	}
	if set.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", set.Arg(0))
	}

	loaded, err := config.Load(&flags, nil)
	if problems, ok := errors.AsType[config.Problems](err); ok {
		err = problems.Fatal()
	}
	return loaded, err
}

// AMQPURL returns the URL at which AMQP clients connect as guest.
func (b *Broker) AMQPURL() string { return "amqp://guest:guest@" + b.AMQP + "/" }

// Close disconnects the clients, stops the broker and deletes its data. It is idempotent.
func (b *Broker) Close() error { return b.close() }
