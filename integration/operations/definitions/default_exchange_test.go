package definitions

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// RabbitMQ's console preselects the default exchange for a topic permission, so real exports have such entries.
func TestTopicPermissionOnTheDefaultExchangeIsAcceptedWithAWarning(t *testing.T) {
	const warning = "a topic permission on the default exchange has no effect"
	const file = `{
		"vhosts": [{"name": "/"}],
		"users": [{"name": "guest", "password": "guest", "tags": ["administrator"]}, {"name": "shop", "password": "secret", "tags": []}],
		"permissions": [{"user": "shop", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
		"topic_permissions": [{"user": "shop", "vhost": "/", "exchange": "", "write": "^$", "read": "^$"}]
	}`

	n := start(t, "--definitions-file", writeFile(t, file))

	wait.Contains(t, "the warning in the log", warning, n.AllOutput)
	n.run(0, "import", n.export(), warning)
	n.trivium("topic-permission clear shop")
	n.run(0, "apply --yes", file, warning)
	response, err := n.API().Send("PUT", "topic-permissions/%2F/shop", `{"exchange": "", "write": "^$", "read": "^$"}`)
	harness.Must(t, err)
	if got := response.Header.Get("X-Warning"); !strings.Contains(got, warning) {
		t.Errorf("warning of the HTTP API: got %q, want %q", got, warning)
	}

	conn, err := amqp.Dial("amqp://shop:secret@" + n.AMQP)
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "orders", "orders")
	publish(t, ch, "", "orders", 1)
	publish(t, ch, "amq.topic", "orders", 1)
	if got := length(t, ch, "orders"); got != 2 {
		t.Errorf("messages that the user has published: got %d, want 2", got)
	}
}
