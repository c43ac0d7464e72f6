package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestBrowserDiagnosis finds out in Chromium why a device gets nothing and where a routing key goes;
// see integration/support/clients/console_diagnosis.js.
func TestBrowserDiagnosis(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "amqplib", "mqtt"} {
		harness.NeedNode(t, pkg)
	}
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", "console_diagnosis.js", b.HTTP, b.AMQP, b.MQTT)
}
