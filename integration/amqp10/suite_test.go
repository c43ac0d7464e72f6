package amqp10

import (
	"flag"
	"os"
	"os/exec"
	"testing"

	"github.com/trivium-mq/trivium/integration/harness"
)

var suite = flag.Bool("suite", false, "run TestRabbitMQClientSuite")

// TestRabbitMQClientSuite runs the tests of RabbitMQ's Go client against one node.
func TestRabbitMQClientSuite(t *testing.T) {
	if !*suite {
		t.Skip("make test-amqp10 runs this")
	}

	// The tests have RabbitMQ's ports built in.
	harness.Start(t, "--amqp-product", "RabbitMQ", "--amqp", "127.0.0.1:5672", "--http", "127.0.0.1:15672")
	cmd := exec.CommandContext(t.Context(), "sh", "suite.sh")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	harness.Must(t, cmd.Run())
}
