package remote

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/protocols/amqpmessage"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func TestOnlyTriviumReportsTheRetainFlagToASource(t *testing.T) {
	for name, c := range map[string]struct {
		server     amqp091.Table
		wantRetain bool
	}{
		"Trivium":                    {amqp091.Table{"product": "Trivium", "trivium_version": "0.1.0"}, true},
		"Trivium under another name": {amqp091.Table{"product": "RabbitMQ", "trivium_version": "0.1.0"}, true},
		"RabbitMQ":                   {amqp091.Table{"product": "RabbitMQ"}, false},
	} {
		source := &amqpSource{conn: &amqpConn{Connection: &amqp091.Connection{Properties: c.server}}}

		m := source.message(&amqp091.Delivery{
			Exchange:   "amq.topic",
			RoutingKey: "gate.open",
			Headers:    amqp091.Table{amqpmessage.HeaderOriginalRetain: true},
		})

		if got := retains(t, m); got != c.wantRetain {
			t.Errorf("retain flag of a message from %s: got %t, want %t", name, got, c.wantRetain)
		}
	}
}

// retains reports whether a shovel publishes a message with the retain flag.
func retains(t *testing.T, m *shovel.Message) bool {
	t.Helper()
	_, _, published, err := amqpOf(m)
	if err != nil {
		t.Fatal(err)
	}
	return published.Headers[amqpmessage.HeaderRetain] == true
}
