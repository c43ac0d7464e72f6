package security

import (
	"fmt"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// isRouted publishes to a key of amq.topic, and reports whether any subscription has matched.
func isRouted(t *testing.T, b *harness.Broker, key, body string) bool {
	t.Helper()
	message := fmt.Sprintf(`{"routing_key":%q,"payload":%q,"payload_encoding":"string","properties":{"delivery_mode":2}}`,
		key, body)
	return strings.Contains(guest(b.Addresses).Expect(t, 200, "POST", "exchanges/%2F/amq.topic/publish", message),
		`"routed":true`)
}

func TestWideFilterIsRoutedByWhatItsRuleAllowsAndGrowsWithIt(t *testing.T) {
	t.Parallel()
	for name, session := range map[string]func(*mqtt.ClientOptions){
		"persistent": persistent,
		"clean":      func(*mqtt.ClientOptions) {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := harness.Start(t)
			guest(b.Addresses).Expect(t, 201, "PUT", "users/d1", `{"password":"secret-d1","tags":""}`)
			rulesCommand(t, b, "allow d1 read mqtt dev/{username}/cmd")
			d1 := connectDevice(t, b.Addresses, "d1", "d1", session).subscribe("dev/+/cmd")

			if isRouted(t, b, "dev.d2.cmd", "other") || !isRouted(t, b, "dev.d1.cmd", "own") {
				t.Error("commands for d2 and d1: got another outcome, want only that for d1 to be routed")
			}
			d1.expect("dev/d1/cmd own")

			rulesCommand(t, b, "allow d1 read mqtt dev/all/cmd")
			wait.For(t, "the newly allowed topic to be routed", func() bool { return isRouted(t, b, "dev.all.cmd", "broadcast") })
			isRouted(t, b, "dev.d2.cmd", "other")
			isRouted(t, b, "dev.d1.cmd", "last")
			d1.expect("dev/d1/cmd last", "dev/all/cmd broadcast")
		})
	}
}

func TestWiderRuleReachesAnOfflineSessionWhenItReconnects(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	guest(b.Addresses).Expect(t, 201, "PUT", "users/d1", `{"password":"secret-d1","tags":""}`)
	rulesCommand(t, b, "allow d1 read mqtt dev/{username}/cmd")
	connectDevice(t, b.Addresses, "d1", "d1", persistent).subscribe("dev/#").Disconnect(1000)
	isRouted(t, b, "dev.d1.cmd", "backlog")

	rulesCommand(t, b, "allow d1 read mqtt dev/{username}/#")
	b.Stop()
	b.Run()
	d1 := connectDevice(t, b.Addresses, "d1", "d1", persistent)

	if !isRouted(t, b, "dev.d1.config", "new") || isRouted(t, b, "dev.d2.cmd", "other") {
		t.Error("messages for d1 and d2: got another outcome, want only that for d1 to be routed")
	}
	d1.expect("dev/d1/config new", "dev/d1/cmd backlog")
}
