package view

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/policy"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/pmap"
)

// Tenant is the view of one tenant. It is safe for concurrent use. The table of a deleted
// tenant has no topics.
type Tenant struct {
	view     *View
	name     string
	home     atomic.Uint32
	dropped  atomic.Bool
	policies atomic.Pointer[policy.Set]
	routes   atomic.Pointer[pmap.Map[*catalog.Group]] // by route name

	mu    sync.Mutex // serializes stores to table
	table atomic.Pointer[route.Table]
}

// Name returns the tenant's name.
func (t *Tenant) Name() string { return t.name }

// Table returns the current routing table.
func (t *Tenant) Table() *route.Table { return t.table.Load() }

// Home returns the data group that holds the tenant's MQTT state and Kafka consumer groups.
func (t *Tenant) Home() kernel.Location { return kernel.Location{Group: t.home.Load()} }

// Dropped reports whether the tenant has been deleted.
func (t *Tenant) Dropped() bool { return t.dropped.Load() }

// Policies returns the tenant's policies and operator policies.
func (t *Tenant) Policies() *policy.Set { return t.policies.Load() }

// Group returns a share group, which must not be modified.
func (t *Tenant) Group(addr kernel.GroupAddress) (*catalog.Group, bool) {
	_, g := Lookup(t.view.State(), addr)
	return g, g != nil
}

// Routes returns the share groups of the tenant's topic routes by route name.
func (t *Tenant) Routes() pmap.Map[*catalog.Group] { return *t.routes.Load() }

// PutSubscription adds a non-durable subscription to this node's table.
func (t *Tenant) PutSubscription(s *route.Subscription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.Store(t.Table().PutSubscription(s))
}

// DropSubscription undoes PutSubscription.
func (t *Tenant) DropSubscription(s *route.Subscription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.Store(t.Table().DropSubscription(s))
}

// setTable replaces the table but keeps its non-durable subscriptions.
func (t *Tenant) setTable(next *route.Table) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.Store(next.WithSubscriptionsOf(t.Table()))
}

func homeKey(tenant string) string { return "home/" + tenant }

// SetHome returns the operation that records a tenant's home group. It belongs in the command
// that creates the tenant; without it the home is group 1. Group 0 deletes the record.
func SetHome(tenant string, group uint32) catalog.Op {
	op := catalog.PutValue{Key: homeKey(tenant)}
	if group != 0 {
		op.Value = binary.BigEndian.AppendUint32(nil, group)
	}
	return op
}

// Home is Tenant.Home for a given state, which may be one in which a deleted tenant still existed.
func Home(s *catalog.State, tenant string) kernel.Location {
	if v, ok := s.Value(homeKey(tenant)); ok {
		return kernel.Location{Group: binary.BigEndian.Uint32(v)}
	}
	return kernel.Location{Group: 1}
}
