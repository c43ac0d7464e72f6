package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowserEditsQuotas sets and removes quotas in Chromium; see integration/support/clients/console_quotas.js.
func TestBrowserEditsQuotas(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	harness.NeedNode(t, "playwright-core")
	t.Parallel()
	harness.Client(t, 5*time.Minute, "node", "console_quotas.js", harness.Start(t).HTTP)
}
