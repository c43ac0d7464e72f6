package http

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
)

// As in RabbitMQ, the request succeeds even if there is nothing to move.
func TestRebalanceQueues(t *testing.T) {
	t.Parallel()
	shared.API().Expect(t, 204, "POST", "rebalance/queues", nil)
	shared.API().Expect(t, 405, "GET", "rebalance/queues", nil)
	address := ports.Address(t)
	harness.Start(t, "--node-id", "1", "--cluster", address).API().Expect(t, 204, "POST", "rebalance/queues", nil)
}

func TestCertificateExpirationCheckPassesWithoutTLS(t *testing.T) {
	t.Parallel()
	shared.API().Expect(t, 200, "GET", "health/checks/certificate-expiration/100/years", nil)
}
