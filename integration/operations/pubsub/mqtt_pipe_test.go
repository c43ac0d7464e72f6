package pubsub

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func TestPipeOverMQTTKeepsItsOrder(t *testing.T) {
	const lines = 3000 // several windows
	for _, qos := range []string{"0", "1", "2"} {
		queue := harness.Name("pipe")
		manage(t, "queue", "create", queue)

		publishLines(t, numbers(1, lines), arguments("pub", "mqtt", queue, "--qos", qos))

		got := harness.ExpectOutput(t, 0, arguments("sub", "amqp", queue, "--count", fmt.Sprint(lines), "--timeout", "30s"))
		if got != numbers(1, lines) {
			t.Errorf("QoS %s: got %.100q..., want the numbers up to %d in order", qos, got, lines)
		}
	}
}

func TestPipeOverMQTTCountsWhatAFullQueueTook(t *testing.T) {
	queue := harness.Name("full")
	manage(t, "queue", "create", queue, "--argument", "x-max-length=40", "--argument", "x-overflow=reject-publish")

	got := failingPipe(t, numbers(1, 5000), arguments("pub", "mqtt", queue))

	if !strings.Contains(got, "after 40 confirmed messages") || !strings.Contains(got, "0x97") {
		t.Errorf("got %q, want 40 confirmed messages and the code 0x97", got)
	}
}

func TestPipeOverMQTTNamesTheLimitOfAPacket(t *testing.T) {
	queue := harness.Name("large")
	manage(t, "queue", "create", queue)

	got := failingPipe(t, "small\n"+strings.Repeat("x", 20<<20)+"\n", arguments("pub", "mqtt", queue))

	if !strings.Contains(got, "after 1 confirmed") || !strings.Contains(got, "limit for a packet") {
		t.Errorf("got %q, want one confirmed message and the limit", got)
	}
}

// The broker allows five unacknowledged publishes, and answers none before it has them all.
func TestPipeOverMQTTAccountsForEachMessageInFlight(t *testing.T) {
	const window = 5
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	defer listener.Close()
	go func() {
		socket, err := listener.Accept()
		if err != nil {
			return
		}
		defer socket.Close()

		client := wiretest.NewClient(nil, socket, wire.V5)
		_, _, _ = client.ReadPacket() // any failure shows in the command's output
		_, _ = socket.Write((&wire.ConnectAnswer{Version: wire.V5, MaximumQoS: 2, ReceiveMaximum: window}).Append(nil))
		for range window {
			_, _, _ = client.ReadPacket()
		}
		var answers []byte
		for i, code := range []wire.Code{wire.Success, wire.Success, wire.NotAuthorized, wire.Success} {
			answers = wire.AppendAck(answers, wire.Puback, wire.V5, uint16(i+1), code)
		}
		_, _ = socket.Write(answers)
	}()

	got := failingPipe(t, numbers(1, window), []string{"pub", "-p", "mqtt", "-s", listener.Addr().String(), "t"})

	for _, want := range []string{"after 2 confirmed messages", "not authorized", "confirmed too: 1", "may be stored: 1"} {
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}

// failingPipe returns the output of a command that must fail.
func failingPipe(t *testing.T, input string, args []string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Fatalf("%v: got success and %q, want a failure", args, out)
	}
	return string(out)
}
