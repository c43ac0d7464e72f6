package problems

import (
	"net/http"
	"regexp"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A length limit counts only ready messages, so the queue drops what a blocked shovel returns beyond it.
func TestNodeLogsWhatItDiscardsWhileItStops(t *testing.T) {
	t.Parallel()
	harness.SingleNode(t, "another node would take the queue over")
	b := harness.Start(t)
	api := b.API()
	api.Must(t, http.MethodPut, "queues/%2F/in", object{"durable": true, "arguments": object{"x-max-length": 1}})
	run(t, b.Addresses, "shovel set relay src-queue=in dest-uri=http://127.0.0.1:1/")

	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", "in", amqp.Publishing{DeliveryMode: amqp.Persistent})
	held := func() any { return harness.Get[object](t, api, "queues/%2F/in")["messages_unacknowledged"] }
	wait.Equal(t, "the messages that the shovel holds", any(1.0), held)
	harness.PublishConfirmed(t, ch, "", "in", amqp.Publishing{DeliveryMode: amqp.Persistent})

	b.Stop()
	want := regexp.MustCompile(`discarded messages while it stopped messages=1 .*reason=max_length`)
	if !want.MatchString(b.Output()) {
		t.Errorf("the log: got %s, want a line that matches %s", b.Output(), want)
	}
}
