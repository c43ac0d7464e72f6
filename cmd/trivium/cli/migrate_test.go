package cli

import (
	"strings"
	"testing"
)

func TestFirstRunOfMigrationPullsNoQueue(t *testing.T) {
	for _, q := range []sourceQueue{{Name: "durable", Durable: true}, {Name: "auto-delete", Durable: true, AutoDelete: true}, {Name: "transient"}} {
		state, err := new(migration).decide(&q, nil)
		if err != nil || !strings.HasPrefix(state.text, "left for --finish") {
			t.Errorf("queue %s: got %q and %v, want it left for --finish", q.Name, state.text, err)
		}
	}
}

func TestProtocolsOfRabbitMQConnections(t *testing.T) {
	for name, want := range map[string]bool{
		"AMQP 0-9-1": true, "AMQP 1-0": true, "Direct 0-9-1": true, "MQTT 5-0": true, "Web MQTT 3-1-1": true, "": true,
		"Web AMQP 1-0": false, "STOMP 1-2": false, "Web STOMP 1-2": false, "stream": false,
	} {
		if got := supportsProtocol(name); got != want {
			t.Errorf("supportsProtocol(%q) = %v, want %v", name, got, want)
		}
	}
}
