package metacache

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/pmap"
)

// Tenant is the view of one tenant. It is safe for concurrent use. The table of a deleted
// tenant has no topics.
type Tenant struct {
	view     *View
	name     string
	account  *account.Account
	home     uint32
	created  uint64
	dropped  atomic.Bool
	policies atomic.Pointer[policy.Set]
	routes   atomic.Pointer[pmap.Map[*catalog.ShareGroup]] // by route name

	mu    sync.Mutex // serializes stores to table
	table atomic.Pointer[routing.Table]
}

// Name returns the tenant's name.
func (t *Tenant) Name() string { return t.name }

// Account returns the memory that the tenant holds on this node.
func (t *Tenant) Account() *account.Account { return t.account }

// Table returns the current routing table.
func (t *Tenant) Table() *routing.Table { return t.table.Load() }

// Home returns the data group that holds the tenant's MQTT state and Kafka consumer groups.
func (t *Tenant) Home() kernel.Location { return kernel.Location{Group: t.home} }

// Created distinguishes a tenant from earlier ones of the same name, which have lower values.
func (t *Tenant) Created() uint64 { return t.created }

// Dropped reports whether the tenant has been deleted.
func (t *Tenant) Dropped() bool { return t.dropped.Load() }

// Policies returns the tenant's policies and operator policies.
func (t *Tenant) Policies() *policy.Set { return t.policies.Load() }

// Group returns a share group, which must not be modified.
func (t *Tenant) Group(addr kernel.ShareGroupAddress) (*catalog.ShareGroup, bool) {
	_, g := Lookup(t.view.State(), addr)
	return g, g != nil
}

// Inbox returns the tenant's topic of kind kernel.Inbox in a data group.
func (t *Tenant) Inbox(group uint32) (*routing.Topic, bool) {
	return t.Table().Topic(kernel.Inbox, routing.InboxTopic(group))
}

// Routes returns the share groups of the tenant's topic routes by route name.
func (t *Tenant) Routes() pmap.Map[*catalog.ShareGroup] { return *t.routes.Load() }

// PutSubscription adds a non-durable subscription to this node's table.
func (t *Tenant) PutSubscription(s *routing.Subscription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.Store(t.Table().PutSubscription(s))
}

// DropSubscription undoes PutSubscription.
func (t *Tenant) DropSubscription(s *routing.Subscription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.Store(t.Table().DropSubscription(s))
}

// setTable replaces the table but keeps its non-durable subscriptions.
func (t *Tenant) setTable(next *routing.Table) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.Store(next.WithSubscriptionsOf(t.Table()))
}

func createdKey(tenant string) string { return "tenant/" + tenant }

// SetCreated returns the operation that records Tenant.Created. It belongs in the command that
// creates the tenant. Revision 0, the default, deletes the record.
func SetCreated(tenant string, revision uint64) catalog.Op {
	op := catalog.PutValue{Key: createdKey(tenant)}
	if revision != 0 {
		op.Value = binary.BigEndian.AppendUint64(nil, revision)
	}
	return op
}

func created(s *catalog.State, tenant string) uint64 {
	if v, ok := s.Value(createdKey(tenant)); ok {
		return binary.BigEndian.Uint64(v)
	}
	return 0
}
