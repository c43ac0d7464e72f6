package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowser drives the console in Chromium; see integration/support/clients/console_browser.js.
func TestBrowser(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "amqplib", "mqtt", "kafkajs"} {
		harness.NeedNode(t, pkg)
	}
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", "console_browser.js", b.HTTP, b.AMQP, b.MQTT, b.Kafka)
}
