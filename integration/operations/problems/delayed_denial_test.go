package problems

import (
	"maps"
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestDenialOfADelayedMessageIsCountedAsADenial(t *testing.T) {
	t.Parallel()
	const asApp = " --user app --password secret"

	toDelayedTopic := func(t *testing.T, b *harness.Broker) {
		harness.WaitToken(t, b.DialMQTT(t, "sensor").Publish("$delayed/1/sensors/1", 1, false, "x"))
	}
	toDelayedExchange := func(t *testing.T, b *harness.Broker) {
		b.API().As("app", "secret").Must(t, http.MethodPost, "exchanges/%2F/later/publish", object{
			"routing_key":      "key",
			"payload":          "x",
			"payload_encoding": "string",
			"properties":       object{"headers": object{"x-delay": 200}},
		})
	}

	for _, c := range []struct {
		name     string
		commands []string
		publish  func(*testing.T, *harness.Broker)
		reason   string
	}{
		{
			name: "the author of the only binding may not read the MQTT topic",
			commands: []string{
				"binding create amq.topic readings --key sensors/#" + asApp,
				"rule deny app read mqtt sensors/#",
			},
			publish: toDelayedTopic,
			reason:  "owner_denied",
		},
		{
			name: "the author of the only binding may not read the exchange",
			commands: []string{
				"binding create later readings --key key" + asApp,
				"rule deny app read exchange later",
			},
			publish: toDelayedExchange,
			reason:  "owner_denied",
		},
		{
			name: "the publisher may not write to one of two queues",
			commands: []string{
				"queue declare archive",
				"binding create later archive --key key",
				"binding create later readings --key key",
				"rule deny app write queue readings",
			},
			publish: toDelayedExchange,
			reason:  "rule_denied",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := harness.Start(t)
			run(t, b.Addresses,
				"user add app secret --tags management",
				"permission set app .* .* .*",
				"queue declare readings",
				"exchange declare later --type x-delayed-message --argument x-delayed-type=direct")

			run(t, b.Addresses, c.commands...)
			c.publish(t, b)

			wait.Equal(t, "the denial to be counted", 1, func() int { return b.Discards(t)[c.reason] })
			if got, want := b.Discards(t), (map[string]int{c.reason: 1}); !maps.Equal(got, want) {
				t.Errorf("the discards: got %v, want %v", got, want)
			}
		})
	}
}
