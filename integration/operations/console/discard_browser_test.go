package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowserAsksBeforeALowerLimit lowers limits in Chromium; see integration/support/clients/console_discard.js.
func TestBrowserAsksBeforeALowerLimit(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "amqplib", "mqtt", "kafkajs"} {
		harness.NeedNode(t, pkg)
	}
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", "console_discard.js", b.HTTP, b.AMQP, b.MQTT, b.Kafka)
}
