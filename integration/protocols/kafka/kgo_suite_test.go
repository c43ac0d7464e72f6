package kafka

import (
	"flag"
	"os"
	"os/exec"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var suite = flag.Bool("suite", false, "run TestKgoSuite, and pass it the arguments after --")

// TestKgoSuite runs franz-go's own tests against one node.
func TestKgoSuite(t *testing.T) {
	if !*suite {
		t.Skip("make test-kgo runs this")
	}
	b := harness.Start(t)
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"kgo.sh", b.Kafka}, flag.Args()...)...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	harness.Must(t, cmd.Run())
}
