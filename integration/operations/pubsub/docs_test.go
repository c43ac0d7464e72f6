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
		"README.md": `Created queue 'temperature' in tenant '/'.
The key matches the MQTT topics 'home/+/temperature', such as 'home/x/temperature'.
Bound 'temperature' to exchange 'amq.topic' in tenant '/'.
21.5
21.5
`,
		"docs/concepts.md": `Created queue 'orders' in tenant '/'.
first
second
The key matches the MQTT topics 'shops/+/orders', such as 'shops/x/orders'.
Bound 'orders' to exchange 'amq.topic' in tenant '/'.
first
second
third
`,
		"docs/getting-started.md": `Created queue 'readings' in tenant '/'.
The key matches the MQTT topics 'sensors/#', such as 'sensors/y/z'.
Bound 'readings' to exchange 'amq.topic' in tenant '/'.
sensors.kitchen.temp 21.5
21.5
22.0
`,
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
