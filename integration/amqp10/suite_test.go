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

	// The tests have RabbitMQ's ports built in, and expect one more user.
	b := harness.Start(t, "--amqp-product", "RabbitMQ", "--amqp", "127.0.0.1:5672", "--http", "127.0.0.1:15672")
	b.HTTP = "127.0.0.1:15672"
	b.API().Must(t, "PUT", "vhosts/vhost_user_1", nil)
	b.API().Must(t, "PUT", "users/user_1", `{"password":"user_1","tags":[]}`)
	b.API().Must(t, "PUT", "permissions/vhost_user_1/user_1", `{"configure":".*","write":".*","read":".*"}`)

	cmd := exec.CommandContext(t.Context(), "sh", "suite.sh")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	harness.Must(t, cmd.Run())
}
