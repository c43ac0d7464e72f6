package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowserPausesQueue pauses a queue in Chromium; see integration/support/clients/console_delivery.js.
func TestBrowserPausesQueue(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	harness.NeedNode(t, "playwright-core")
	harness.NeedNode(t, "amqplib")
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", "console_delivery.js", b.HTTP, b.AMQP)
}
