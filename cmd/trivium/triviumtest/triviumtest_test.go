package triviumtest_test

import (
	"os"
	"runtime/debug"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/cmd/trivium/triviumtest"
)

func TestBrokersInOneProcessAreSeparateAndLeaveNothing(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)

	limit, level := debug.SetMemoryLimit(-1), zerolog.GlobalLevel()
	brokers := []*triviumtest.Broker{triviumtest.Start(t), triviumtest.Start(t, "--topics-partitions=3")}
	for i, b := range brokers {
		conn, err := amqp.Dial(b.AMQPURL())
		check(err)
		ch, err := conn.Channel()
		check(err)
		// A queue of the other broker would have other arguments.
		if _, err := ch.QueueDeclare("orders", true, false, false, false, amqp.Table{"x-max-length": i + 1}); err != nil {
			t.Errorf("broker %d: %v", i, err)
		}
	}

	for _, b := range brokers {
		check(b.Close())
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("temporary files after Close: got %v, want none", left)
	}
	if debug.SetMemoryLimit(-1) != limit || zerolog.GlobalLevel() != level {
		t.Error("the brokers changed the memory limit or the log level of the process")
	}
}

func TestInvalidFlagIsAnError(t *testing.T) {
	for _, flag := range []string{"--data=x", "--no-such-flag", "stray"} {
		if _, err := triviumtest.New(flag); err == nil {
			t.Errorf("%s: got no error, want one", flag)
		}
	}
}
