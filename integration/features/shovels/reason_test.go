package shovels

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/bridge/remote"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// A busy shovel may first notice a lost connection when an acknowledgement fails. That error must say why the broker has
// closed the connection. The test uses the shovel's source directly, because with a running shovel it could not make
// sure that the acknowledgement comes after the disconnect.
func TestFailedAcknowledgementSaysWhyTheConnectionHasEnded(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"5", "3.1.1"} {
		t.Run("MQTT "+version, func(t *testing.T) {
			a, id := guest(t, shared), harness.Name("gateway")
			uri := fmt.Sprintf("mqtt://guest:guest@%s?version=%s&client_id=%s", shared.MQTT, version, id)
			source := openSource(t, uri, shovel.Endpoint{Protocol: shovel.MQTT, Topic: id})
			a.awaitSubscription(id)
			a.publishMQTT(id, "1")

			expectReason(t, source, "takeover", func() {
				client, _, err := shared.OpenMQTT(id)
				harness.Must(t, err)
				client.Disconnect(0)
			})
		})
	}

	t.Run("AMQP", func(t *testing.T) {
		a, c := guest(t, shared), dial(t, shared)
		user, queue := a.addUser("", ".*").User, c.queue(nil)
		c.publish("", queue, "1")
		uri := fmt.Sprintf("amqp://%s:%s@%s", user, user, shared.AMQP)
		source := openSource(t, uri, shovel.Endpoint{Protocol: shovel.AMQP, Queue: queue})

		expectReason(t, source, "CONNECTION_FORCED", func() { a.Must(t, "DELETE", "connections/username/"+user, nil) })
	})
}

// openSource opens the source of a shovel whose target is another broker.
func openSource(t *testing.T, uri string, e shovel.Endpoint) shovel.Source {
	t.Helper()
	spec := &shovel.Spec{Name: harness.Name("shovel"), Source: e, Target: shovel.Endpoint{URIs: []string{amqpURI(shared)}}}
	source, err := remote.Dialer{}.OpenSource(t.Context(), spec, uri, shovel.Resume{})
	harness.Must(t, err)
	t.Cleanup(source.Close)
	return source
}

// awaitSubscription waits until a client subscribes to the topic that is named like its ID.
func (a api) awaitSubscription(id string) {
	a.t.Helper()
	wait.For(a.t, "the subscription of "+id, func() bool {
		return strings.Contains(a.Must(a.t, "GET", "mqtt/sessions/%2F/"+id, nil), `"filter":"`+id+`"`)
	})
}

// expectReason receives a message and calls disconnect. The next Receive, and the acknowledgement of that message with
// Settle, must then both fail with an error that contains want.
func expectReason(t *testing.T, source shovel.Source, want string, disconnect func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	batch, err := source.Receive(ctx)
	harness.Must(t, err)

	disconnect()

	if _, err := source.Receive(ctx); !strings.Contains(fmt.Sprint(err), want) {
		t.Fatalf("Receive: got %v, want an error with %q", err, want)
	}
	if err := source.Settle(ctx, batch); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("Settle: got %v, want an error with %q", err, want)
	}
}
