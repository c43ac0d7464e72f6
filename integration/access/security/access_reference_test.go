package security

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestStartOfTheAccessReferenceSecuresTheThreeUses(t *testing.T) {
	b := startACLBroker(t)
	page, err := os.ReadFile("../../../docs/reference/access.md")
	harness.Must(t, err)
	start, _, _ := strings.Cut(string(page), "\n## ")
	if words := len(strings.Fields(start)); words > 600 {
		t.Errorf("the start of the page: got %d words, want at most 600", words)
	}

	for line := range strings.Lines(start) {
		if command, ok := strings.CutPrefix(strings.ReplaceAll(line, "'", ""), "trivium "); ok {
			words := strings.Fields(command)
			if i := slices.Index(words, "secret"); i >= 0 {
				words[i] += "-" + words[i-1] // the password that the helpers use
			}
			b.run(strings.Join(words, " "))
		}
	}
	connectAMQP(t, b.Addresses, "root").declare("orders", nil)

	backend := connectAMQP(t, b.Addresses, "backend")
	expectAllowed(t, "declaring the backend's queue", backend.declare("states", nil), true)
	expectAllowed(t, "binding it to the states", backend.bind("states", "amq.topic", "dev/+/state"), true)
	expectAllowed(t, "binding it to all topics", backend.bind("states", "amq.topic", "#"), false)

	device := connectDevice(t, b.Addresses, "d1", "d1").subscribe("dev/+/cmd")
	device.publish("dev/d2/state", "forged", false)
	device.publish("dev/d1/state", "on", false)
	if got := backend.drain("states"); !slices.Equal(got, []string{"on"}) {
		t.Errorf("the states: got %q, want only the device's own", got)
	}

	backend.publish("amq.topic", "dev.d2.cmd", "stop")
	backend.publish("amq.topic", "dev.d1.cmd", "reboot")
	device.expect("dev/d1/cmd reboot")
	shop := connectAMQP(t, b.Addresses, "shop")
	expectAllowed(t, "an order", shop.publish("", "orders", "order"), true)
	expectAllowed(t, "a state from the shop", shop.publish("", "states", "x"), false)

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	analyst := b.kafka("analyst", kgo.ConsumeTopics("orders"), kgo.ConsumerGroup("analytics"))
	if records, err := harness.Records(ctx, analyst, 1); err != nil || string(records[0].Value) != "order" {
		t.Errorf("the replay: got %v and error %v, want the order", records, err)
	}
	expectError(t, "an order from the analyst", b.produce(analyst, "orders"), kerr.TopicAuthorizationFailed)
	expectAllowed(t, "the analyst taking an order", connectAMQP(t, b.Addresses, "analyst").try(func(ch *amqp.Channel) error {
		_, _, err := ch.Get("orders", true)
		return err
	}), false)
}
