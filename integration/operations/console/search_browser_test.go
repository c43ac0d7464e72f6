package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowserFindsOrder searches in Chromium; see integration/support/clients/console_search.js.
func TestBrowserFindsOrder(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	harness.NeedNode(t, "playwright-core")
	harness.NeedNode(t, "amqplib")
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", "console_search.js", b.HTTP, b.AMQP)
}
