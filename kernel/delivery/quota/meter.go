package quota

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Meter applies the consume rates of a user and a tenant to one connection. It is safe for
// concurrent use. The zero value limits nothing.
//
// The size of a read is known only afterwards. A read may therefore start whenever no bucket is in debt, and its bytes
// delay the next read.
type Meter struct {
	s      *Service
	client *topology.Client

	mu      sync.Mutex
	version *uint64 // Service.rateVersion of buckets
	buckets []*bucket
	limit   int64 // the lowest rate
	hold    hold
}

// Meter returns a meter for a connection.
func (s *Service) Meter(c *topology.Client) *Meter { return &Meter{s: s, client: c} }

// Active reports whether a rate may apply. It takes no lock.
func (m *Meter) Active() bool { return m.s != nil && m.s.rateVersion.Load() != nil }

// resolve looks up the buckets, unless they are current. The caller holds mu.
func (m *Meter) resolve(now time.Time) {
	version := m.s.rateVersion.Load()
	if version == m.version {
		return
	}

	m.version = version
	m.buckets = nil
	m.limit = 0
	add := func(of Subject, limit int64) {
		m.buckets = append(m.buckets, m.s.rates.bucket(rateKey{of, unitConsumed}, limit, now))
		if m.limit == 0 || limit < m.limit {
			m.limit = limit
		}
	}

	id := m.client.Identity()
	if limit, by, ok := m.s.OfUser(id.Tenant, id.User, kernel.QuotaConsumeByteRate); ok {
		add(by, limit)
	}
	if limit, ok := SetIn(m.s.cfg.View.State(), Scope{Tenant: id.Tenant}).Limit(kernel.QuotaConsumeByteRate); ok {
		add(Subject{Tenant: id.Tenant}, limit)
	}
}

// Charge counts n bytes that were read, and returns the least time until the next read may start.
func (m *Meter) Charge(n int) (debt time.Duration) {
	if !m.Active() {
		return 0
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	now := time.Now()
	m.resolve(now)
	for i := 0; i < len(m.buckets); {
		d, ok := m.buckets[i].charge(float64(n), now)
		if !ok { // the bucket was idle for long, and has been retired
			m.version = nil
			m.buckets = nil
			m.resolve(now)
			continue
		}
		debt = max(debt, d)
		i++
	}
	if debt > 0 && n > 0 {
		m.s.countersOf(m.client.Identity().Tenant).delayedReads.Add(1)
	}
	if debt > 0 && m.hold.add(now, debt) {
		id := m.client.Identity()
		m.s.reportHold(kernel.RefusedSubscription, Subject{Tenant: id.Tenant, User: id.User}, "a quota limits the rate of deliveries")
	}
	return debt
}

// Pause returns 0 if a read may start, and otherwise the time after which to ask again.
func (m *Meter) Pause() time.Duration {
	if debt := m.Charge(0); debt > 0 {
		return min(max(debt, minPause), maxPause)
	}
	return 0
}

// Wait waits until a read may start. It reports false if ctx ends first.
func (m *Meter) Wait(ctx context.Context) bool {
	for pause := m.Pause(); pause > 0; pause = m.Pause() {
		if !wakeup.Sleep(ctx, pause) {
			return false
		}
	}
	return true
}

// Cap returns n, or the bytes that the rates allow in a second if that is less.
func (m *Meter) Cap(n int) int {
	if !m.Active() {
		return n
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resolve(time.Now())
	if m.limit == 0 {
		return n
	}
	return int(min(int64(n), m.limit))
}
