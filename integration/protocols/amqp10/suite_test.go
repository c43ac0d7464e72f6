package amqp10

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var suite = flag.Bool("suite", false, "run the suites of other clients")

func needSuite(t *testing.T) {
	if !*suite {
		t.Skip("make test-amqp10 runs this")
	}
}

// runSuite runs a program that must end with status 0 within ten minutes.
func runSuite(t *testing.T, argv ...string) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	harness.Must(t, cmd.Run())
}

func TestPythonClientSuite(t *testing.T) {
	needSuite(t)
	runSuite(t, "sh", "python_client.sh", harness.Start(t, "--amqp-product", "RabbitMQ").AMQP)
}

func TestJavaClientSuite(t *testing.T) {
	needSuite(t)
	b := harness.Start(t)
	b.API().Must(t, "PUT", "users/limited", `{"password":"limited","tags":[]}`)
	b.API().Must(t, "PUT", "permissions/%2F/limited", `{"configure":"^$","write":"^$","read":"^$"}`)
	runSuite(t, harness.Java(t, "amqp10", harness.SmallJVM, "example.RabbitMQClient", b.AMQP)...)
}

func TestQpidJMSSuite(t *testing.T) {
	needSuite(t)
	runSuite(t, harness.Java(t, "amqp10", harness.SmallJVM, "example.QpidJms", harness.Start(t).AMQP)...)
}

// TestRabbitMQClientSuite runs the tests of RabbitMQ's Go client against one node.
func TestRabbitMQClientSuite(t *testing.T) {
	needSuite(t)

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
