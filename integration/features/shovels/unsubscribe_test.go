package shovels

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestDeletedShovelLeavesNoQueueOrSessionAtAnotherBroker(t *testing.T) {
	t.Parallel()
	far := harness.Start(t)
	a, c := guest(t, shared), dial(t, shared)

	for _, source := range []object{
		{"src-uri": amqpURI(far.Addresses), "src-exchange": "amq.topic", "src-exchange-key": "key"},
		{"src-uri": "mqtt://" + far.MQTT, "src-topic": "key"},
		{"src-uri": "mqtt://" + far.MQTT + "?version=3.1.1", "src-topic": "key"},
	} {
		isSubscribed := func() bool {
			queues := trivium(t, far.Addresses, 0, "", "queue", "list")
			sessions := trivium(t, far.Addresses, 0, "", "session", "list")
			return strings.Contains(queues+sessions, "shovel")
		}
		name := harness.Name("shovel")
		source["dest-queue"] = c.queue(nil)
		a.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": source})
		a.awaitState(name, "running")
		wait.Equal(t, "a subscription of the running shovel", true, isSubscribed)

		a.Must(t, "DELETE", statusPath(name), nil)

		wait.Equal(t, "a subscription of the deleted shovel", false, isSubscribed)
	}
}

func TestNewShovelResumesTheNamedSessionOfADeletedOne(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	name, to := harness.Name("shovel"), c.queue(nil)
	value := object{"src-uri": "mqtt://" + shared.MQTT + "?client_id=" + name, "src-topic": name, "dest-queue": to}
	a.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
	a.awaitState(name, "running")

	a.Must(t, "DELETE", statusPath(name), nil)
	c.publish("amq.topic", name, "in between")
	a.shovel(value)

	c.expect(to, "in between")
}
