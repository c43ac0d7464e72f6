package http

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// The expected values are those of RabbitMQ 4.2.5.
func TestAlivenessTestNeedsNoRightToWriteAndCreatesNothing(t *testing.T) {
	t.Parallel()
	admin := harness.Start(t).API()
	admin.Must(t, "PUT", "vhosts/foreign", nil)
	admin.Must(t, "PUT", "users/monitor", map[string]string{"password": "secret", "tags": "monitoring"})
	admin.Must(t, "PUT", "permissions/%2F/monitor", map[string]string{"configure": "", "write": "", "read": ".*"})
	monitor := admin.As("monitor", "secret")

	monitor.Expect(t, 200, "GET", "aliveness-test/%2F", nil)
	monitor.Expect(t, 401, "GET", "aliveness-test/foreign", nil)

	if queues := harness.Get[[]any](t, admin, "queues"); len(queues) > 0 {
		t.Errorf("queues after the check: got %v, want none", queues)
	}
}
