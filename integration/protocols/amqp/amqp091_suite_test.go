package amqp

import (
	"flag"
	"os"
	"os/exec"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var suite = flag.Bool("suite", false, "run TestAMQP091Suite, and pass it the arguments after --")

// TestAMQP091Suite runs amqp091-go's own tests against one node.
func TestAMQP091Suite(t *testing.T) {
	if !*suite {
		t.Skip("make test-amqp091 runs this")
	}
	b := harness.Start(t, "--amqp-product", "RabbitMQ") // three tests check nothing under another name
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"amqp091.sh", b.AMQP, b.HTTP}, flag.Args()...)...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	harness.Must(t, cmd.Run())
}
