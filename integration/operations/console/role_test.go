package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowserManagesRolesAndIdentities drives Chromium; see integration/support/clients/console_roles.js.
func TestBrowserManagesRolesAndIdentities(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	harness.NeedNode(t, "playwright-core")
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", "console_roles.js", b.HTTP)
}
