package applications

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// The publisher crashes with ten messages unfinished, and then uses their packet IDs for 30 others. Mosquitto 2.0.11
// delivers all 30.
func TestPahoPublisherLosesNoConfirmedMessageInARestart(t *testing.T) {
	harness.NeedPython(t, "paho.mqtt.client")
	b := harness.Start(t)

	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		topic := harness.Name("meter")
		reader := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: version, Clean: true})
		reader.Subscribe(wire.Filter{Name: "$share/readers/" + topic, QoS: 1})
		publish := func(args ...string) {
			argv := []string{harness.Python, "paho_restart.py", b.MQTT, fmt.Sprint(version), topic}
			harness.Client(t, harness.Timeout, append(argv, args...)...)
		}

		publish("-10", "-1", "crash")
		publish("0", "29")

		for want := 0; want < 30; {
			m := reader.Message()
			reader.Puback(m, wire.Success)
			got, err := strconv.Atoi(string(m.Payload))
			harness.Must(t, err)
			if got < 0 { // unconfirmed, so it may or may not arrive
				continue
			}
			if got != want {
				t.Fatalf("got message %d, want %d", got, want)
			}
			want++
		}
	})
}
