package console

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestBrowserCopiesATenant(t *testing.T) {
	needBrowser(t)
	t.Parallel()
	b := harness.StartAlone(t)
	runScript(t, "console_tenant_copy.js", b.Addresses, b.PID(), false)
}
