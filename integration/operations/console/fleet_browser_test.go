package console

import (
	"flag"
	"fmt"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var measure = flag.Bool("measure", false, "run TestBrowserAtScale, which needs an idle machine")

// TestBrowserShowsAFleet covers the topic tree, retained values, gaps, downloads, decoders, denied subscriptions and the
// flow map; see integration/support/clients/console_fleet.js.
func TestBrowserShowsAFleet(t *testing.T) { onOneNodeAndWithOneHung(t, "console_fleet.js") }

// TestBrowserAtScale times each page of a large broker; see integration/support/clients/console_scale.js.
func TestBrowserAtScale(t *testing.T) {
	if !*measure {
		t.Skip("needs -measure")
	}
	needBrowser(t)
	const objects, devices = 10_000, 100_000
	type object = map[string]any

	var queues, bindings, users, permissions []object
	for n := 1; n <= objects; n++ {
		queue, user := fmt.Sprint("q", n), fmt.Sprint("u", n)
		queues = append(queues, object{"vhost": "/", "name": queue, "durable": true})
		bindings = append(bindings,
			object{"vhost": "/", "source": "amq.direct", "destination": queue, "destination_type": "queue", "routing_key": queue})
		users = append(users, object{"name": user, "password_hash": "", "tags": "", "roles": []string{"staff"}})
		permissions = append(permissions, object{"vhost": "/", "user": user, "configure": "^$", "write": "^$", "read": "^" + queue + "$"})
	}

	b := harness.StartAlone(t)
	api := b.API()
	api.Timeout = 5 * time.Minute
	api.Must(t, "PUT", "roles/staff", `{}`)
	api.Must(t, "POST", "definitions", object{"queues": queues, "bindings": bindings, "users": users, "permissions": permissions})
	retainStates(t, b.DialMQTT(t, "gateway"), devices)

	runScript(t, "console_scale.js", b.Addresses, b.PID(), false)
}

// retainStates gives each of the topics devices/dev-1/state and so on a retained message.
func retainStates(t *testing.T, gateway mqtt.Client, devices int) {
	t.Helper()
	for n := 1; n <= devices; n++ {
		sent := gateway.Publish(fmt.Sprintf("devices/dev-%d/state", n), 1, true, fmt.Sprintf(`{"device":%d}`, n))
		if n%1000 == 0 || n == devices {
			harness.WaitToken(t, sent)
		}
	}
}
