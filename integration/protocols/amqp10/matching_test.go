package amqp10

import (
	"fmt"
	"testing"

	"github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// AMQP Filter Expressions 1.0, section 4.1.
func TestPropertyFilterMatchesSuffixesEscapesAndBinaryValues(t *testing.T) {
	c := dial(t, shared)
	stream := c.declare(map[string]any{"x-queue-type": "stream"})
	cases := []struct{ value, filter any }{
		{"anything", nil},
		{"report.pdf", "&s:.pdf"},
		{"&s:literal", "&&s:literal"},
		{[]byte{0xff}, []byte{0xff}},
		{amqp.UUID{1}, amqp.UUID{1}},
	}
	for i, tc := range cases {
		m := text(fmt.Sprint(i))
		m.ApplicationProperties = map[string]any{"name": tc.value}
		c.publish(stream, m)
	}

	for i, tc := range cases {
		r := c.receiver(queueAddress(stream), &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{
			amqp.NewLinkFilter("rabbitmq:stream-offset-spec", 0, "first"),
			amqp.NewLinkFilter("amqp:application-properties-filter", 0, map[string]any{"name": tc.filter}),
		}})

		want(t, fmt.Sprint("first match of ", tc.filter), string(c.receive(r).GetData()), fmt.Sprint(i))
	}
}

func TestCCAnnotationRoutesThroughAnExchangeBindingUntilItIsDeleted(t *testing.T) {
	c, key := dial(t, shared), harness.Name("exchange")
	queue := c.declare(nil)
	c.expect(204, "PUT", "/exchanges/"+key, map[string]any{"type": "fanout"})
	c.expect(204, "POST", "/bindings", map[string]any{"source": key, "destination_queue": queue, "binding_key": ""})
	c.expect(204, "POST", "/bindings", map[string]any{"source": "amq.direct", "destination_exchange": key, "binding_key": key})
	sender := c.sender("/exchanges/amq.direct/unbound")
	m := text("copy")
	m.Annotations = amqp.Annotations{"x-cc": []any{key}}

	want(t, "outcome with the binding", c.send(sender, m), "accepted")
	listed, _ := c.expect(200, "GET", "/bindings?src=amq.direct&dste="+key+"&key="+key, nil).([]any)
	want(t, "listed bindings", len(listed), 1)

	c.expect(204, "DELETE", "/bindings/src=amq.direct;dste="+key+";key="+key+";args=", nil)
	want(t, "outcome without the binding", c.send(sender, m), "released")
	want(t, "messages", c.ready(queue), 1)
}
