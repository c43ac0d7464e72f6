package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// The default limit is three quarters of the machine's memory.
func TestHundredThousandMQTTClientsFitAMachineOf2GiB(t *testing.T) {
	const stored = 512 // more than a stored session with one subscription
	size := lightweightConnectionBytes + stored + transient.SubscriptionBytes("devices/0123456789/commands")
	l := account.NewLedger()
	l.SetLimit(2 << 30 / 4 * 3)
	if err := l.Of("/").Admit(account.Connections, 100_000*size); err != nil {
		t.Errorf("100,000 connected sessions of %d bytes: %v", size, err)
	}
}
