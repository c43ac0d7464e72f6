package pubsub

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestQuickStarts runs the commands of the README and the introductory pages.
func TestQuickStarts(t *testing.T) {
	t.Parallel()
	for page, want := range map[string]string{
		"README.md":               "The key matches the MQTT topics 'home/+/temperature', such as 'home/x/temperature'.\n21.5\n21.5\n",
		"docs/concepts.md":        "first\nsecond\nThe key matches the MQTT topics 'shops/+/orders', such as 'shops/x/orders'.\nfirst\nsecond\nthird\n",
		"docs/getting-started.md": "The key matches the MQTT topics 'sensors/#', such as 'sensors/y/z'.\nsensors.kitchen.temp 21.5\n21.5\n22.0\n",
	} {
		text, err := os.ReadFile("../../../" + page)
		harness.Must(t, err)
		b, got := harness.Start(t), ""

		servers := map[string]string{"amqp": b.AMQP, "mqtt": b.MQTT, "kafka": b.Kafka}
		for _, m := range regexp.MustCompile(`(?m)^    bin/trivium (.+ .+)$`).FindAllStringSubmatch(string(text), -1) {
			args := strings.Fields(strings.ReplaceAll(m[1], "'", ""))
			if args[1] == "-p" {
				args = append(args, "-s", servers[args[2]])
			} else {
				args = append(args, "--url", "http://"+b.HTTP)
			}
			got += regexp.MustCompile(`subscribed to .*\n`).ReplaceAllString(harness.ExpectOutput(t, 0, args), "")
		}

		if got != want {
			t.Errorf("%s: got output %q, want %q", page, got, want)
		}
	}
}
