package account

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/trivium-mq/trivium/kernel"
)

const mib = 1 << 20

func smallNode() *Ledger {
	l := NewLedger()
	l.SetLimit(256 * mib)
	return l
}

// fill charges an account until it is refused.
func fill(a *Account, k Kind) (err error) {
	for err == nil {
		err = a.Charge(k, 4096)
	}
	return err
}

func TestLargestTenantIsRefusedFirst(t *testing.T) {
	l := smallNode()
	noisy, quiet := l.Of("noisy"), l.Of("quiet")
	err := fill(noisy, Catalog)
	if !IsRefusal(err) || !strings.Contains(err.Error(), "vhost 'noisy' holds 131 MiB, of which 131 MiB for catalog") {
		t.Errorf("refusal: got %v, want one at half of the limit", err)
	}

	if err := quiet.Charge(Catalog, 20*mib); err != nil {
		t.Errorf("another tenant: %v", err)
	}
	if err := noisy.Charge(Consumers, mib); err != nil {
		t.Errorf("consumers of the largest tenant: %v", err)
	}

	if noisy.Admit(Catalog, 1) == nil || noisy.Admit(Catalog, 0) != nil {
		t.Error("the largest tenant may grow, or may not stay as it is")
	}
}

func TestManyTenantsStayBelowTheAlarm(t *testing.T) {
	l := smallNode()
	for i := range 100 {
		for k := range kinds {
			_ = fill(l.Of(string(rune('0'+i))), k)
		}
	}
	if got := l.total.Load(); got > l.capacity() {
		t.Errorf("all accounts hold %d bytes, want at most %d", got, l.capacity())
	}
}

func TestQuotaLeavesRoomToLogInAndConsume(t *testing.T) {
	a := smallNode().Of("a")
	a.SetQuota(kernel.Quotas{kernel.QuotaMemory: 16 * mib})
	if err := fill(a, Catalog); a.Held(Catalog) != 16*mib || !strings.Contains(err.Error(), "its quota is 16 MiB") {
		t.Errorf("got %d bytes and %v, want a refusal at the quota", a.Held(Catalog), err)
	}

	for _, k := range []Kind{Connections, Consumers} {
		if err := fill(a, k); a.Held(k) != 256<<10 {
			t.Errorf("%s beyond the quota: got %d bytes and %v, want 256 KiB", k, a.Held(k), err)
		}
	}
}

func TestLargeHeapSlowsOnlyTheLargestOfSeveralTenants(t *testing.T) {
	l := smallNode()
	noisy, quiet := l.Of("noisy"), l.Of("quiet")
	noisy.Add(Catalog, 40*mib)
	l.SetHeap(170 * mib)
	l.UpdateSlowed()
	if noisy.Admit(Catalog, 1) == nil || l.Slowed() != nil {
		t.Error("a tenant that is alone may grow, or is slowed")
	}

	if err := quiet.Charge(Connections, mib); err != nil {
		t.Errorf("a small tenant: %v", err)
	}
	l.UpdateSlowed()
	if l.Slowed() != noisy {
		t.Error("the largest tenant is not slowed")
	}

	l.SetHeap(60 * mib)
	l.UpdateSlowed()
	if noisy.Admit(Catalog, mib) != nil || l.Slowed() != nil {
		t.Error("the tenant is refused or slowed although the heap has shrunk")
	}
}

func TestBufferOfOneTenantLeavesAnothersFree(t *testing.T) {
	l := smallNode()
	pool := &Pool{Limit: 32 * mib}
	l.Of("noisy").SetQuota(kernel.Quotas{kernel.QuotaMemory: 8 * mib})
	for pool.Of(l.Of("noisy")).TryAdd(mib) {
	}
	if got := l.Of("noisy").Held(Buffers); got != 8*mib {
		t.Errorf("buffers: got %d bytes, want the quota of 8 MiB", got)
	}
	if got := pool.Of(l.Of("quiet")).Limit(); got != pool.Limit {
		t.Errorf("budget of another tenant: got %d, want %d", got, pool.Limit)
	}
}

func TestChargesEndWithTheirContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := smallNode()
		ctx, cancel := context.WithCancel(t.Context())
		c := l.Until(ctx, Transactions)
		c.Add("a", 100)
		cancel()
		synctest.Wait()
		c.Add("a", -100)

		if got := l.total.Load(); got != 0 {
			t.Errorf("got %d bytes, want 0", got)
		}
	})
}
