package broker_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

func TestLargestTenantIsSlowedWhileNoMemoryIsFree(t *testing.T) {
	const limit = 256 << 20
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	throttle := c.Throttle()
	defer throttle.Cancel()
	accounts := b.View.Accounts()
	accounts.SetLimit(limit)
	accounts.Of("quiet").Add(account.Connections, 1)
	delayed := func() bool {
		for range 100 {
			if throttle.Delay(quota.Publish{Messages: 1, Bytes: 1 << 20}) > 0 {
				return true
			}
		}
		return false
	}

	c.Tenant().Account().Add(account.Buffers, limit)
	accounts.UpdateSlowed()
	if !delayed() {
		t.Error("100 MiB of publishes without free memory: got no delay, want one")
	}

	c.Tenant().Account().Add(account.Buffers, -limit)
	accounts.UpdateSlowed()
	if delayed() {
		t.Error("publishes after the memory was freed: got a delay, want none")
	}
}
