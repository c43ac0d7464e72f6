package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowserTakesConditions also covers otherwise queues and links; see integration/support/clients/console_conditions.js.
func TestBrowserTakesConditions(t *testing.T) {
	needBrowser(t)
	runBrowserScript(t, "console_conditions.js")
}

// TestBrowserSendsDeadLettersBack drives Chromium; see integration/support/clients/console_shovels.js.
func TestBrowserSendsDeadLettersBack(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "amqplib"} {
		harness.NeedNode(t, pkg)
	}
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", "console_shovels.js", b.HTTP, b.AMQP)
}
