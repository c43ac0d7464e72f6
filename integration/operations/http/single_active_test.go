package http

import (
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func TestSingleActiveConsumerIsListed(t *testing.T) {
	t.Parallel()
	_, ch := shared.DialAMQP(t)

	queue := harness.Name("q")
	fill(t, ch, queue, 0, amqp.Table{"x-single-active-consumer": true})
	for _, tag := range []string{"a", "b"} {
		_, err := ch.Consume(queue, tag, true, false, false, false, nil)
		harness.Must(t, err)
	}

	got := harness.Get[struct {
		Active    string `json:"single_active_consumer_tag"`
		Consumers []struct {
			Tag    string `json:"consumer_tag"`
			Active bool   `json:"active"`
			Status string `json:"activity_status"`
		} `json:"consumer_details"`
	}](t, shared.API(), "/api/queues/%2F/"+queue)

	if want := "{a [{a true single_active} {b false waiting}]}"; fmt.Sprint(got) != want {
		t.Errorf("queue details: got %v, want %s", got, want)
	}
}

// A consumer-timeout policy also applies to messages that are already unacknowledged.
func TestConsumerTimeoutPolicy(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	_, ch := shared.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	queue := harness.Name("q")
	fill(t, ch, queue, 1, nil)
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
	g, path := shared.API(), "/api/policies/%2F/"+queue
	g.Must(t, "PUT", path, `{"pattern":"^`+queue+`$","definition":{"consumer-timeout":100}}`)
	defer g.Must(t, "DELETE", path, "")

	if e := harness.Receive(t, closed); e == nil || e.Code != amqp.PreconditionFailed {
		t.Errorf("channel closed with %v, want 406", e)
	}
}
