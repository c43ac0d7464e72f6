// Package metacache derives a node's routing tables, policies and permissions from its catalog
// replica. Every node has one View, which changes only when the replica applies a command.
package metacache

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// View holds what a node derives from its catalog replica: each tenant's routing table and policies, and the
// permissions of all users. It is safe for concurrent use. While a command is being applied, policies change first,
// then State, then the routing tables and Revision, and the watchers run last.
type View struct {
	state     atomic.Pointer[catalog.State]
	revision  atomic.Uint64
	directory atomic.Pointer[access.Directory]
	tenants   atomic.Pointer[map[string]*Tenant] // copy on write
	accounts  *account.Ledger

	mu       sync.Mutex // serializes Apply and guards watchers
	watchers []*Watcher
}

// A Watcher is called in order for every change, once the View shows it. Nil changes mean
// that anything may differ between before and after. It must not block or call Watch.
type Watcher func(before, after *catalog.State, changes []catalog.Op)

// New returns the view of an empty catalog. If the authenticator of a link is also an access.Authorizer, it decides the
// permissions of the identities that it has authenticated.
func New(links ...auth.Link) *View {
	v, empty := &View{accounts: account.NewLedger()}, &catalog.State{}
	v.state.Store(empty)
	v.directory.Store(access.NewDirectory(empty, auth.Authorizers(links)))
	v.tenants.Store(&map[string]*Tenant{})
	return v
}

// Copy returns a view of the same catalog that changes independently. It shares the immutable tables, so its cost depends
// only on the number of tenants. Its accounts are its own, and hold only the catalog.
func (v *View) Copy() *View {
	v.mu.Lock()
	defer v.mu.Unlock()

	c := New()
	c.accounts.SetLimit(v.accounts.Limit())
	c.state.Store(v.State())
	c.directory.Store(v.Directory())

	tenants := *c.tenants.Load()
	for name, t := range *v.tenants.Load() {
		spec, _ := v.State().Tenant(name)
		next := &Tenant{view: c, name: name, account: c.accounts.Of(name), home: t.home, created: t.created}
		next.account.SetQuota(spec.Quotas)
		next.account.Add(account.Catalog, t.account.Held(account.Catalog))
		next.policies.Store(t.Policies())
		next.routes.Store(t.routes.Load())
		next.table.Store(t.Table())
		tenants[name] = next
	}
	return c
}

// State returns the catalog. It is at least as recent as any table loaded before the call.
func (v *View) State() *catalog.State { return v.state.Load() }

// Accounts returns the memory accounts of the node. The view sets their quotas and charges the catalog.
func (v *View) Accounts() *account.Ledger { return v.accounts }

// Revision returns the latest catalog revision that all parts of the view show.
func (v *View) Revision() uint64 { return v.revision.Load() }

// Directory returns the users and permissions. The pointer changes only when they do, so
// results may be cached by it.
func (v *View) Directory() *access.Directory { return v.directory.Load() }

// Tenant returns a tenant. The value stays the same until the tenant is deleted.
func (v *View) Tenant(name string) (*Tenant, bool) {
	t, ok := (*v.tenants.Load())[name]
	return t, ok
}

// Tenants returns all tenants by name.
func (v *View) Tenants() []*Tenant {
	return slices.SortedFunc(maps.Values(*v.tenants.Load()), func(a, b *Tenant) int { return cmp.Compare(a.name, b.name) })
}

// Watch calls fn for every later change until stop is called.
func (v *View) Watch(fn Watcher) (stop func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.watchers = append(v.watchers, &fn)
	return func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.watchers = slices.DeleteFunc(v.watchers, func(w *Watcher) bool { return w == &fn })
	}
}

// Apply is the catalog's OnApply hook. Nil changes rebuild the view from after.
func (v *View) Apply(_, after *catalog.State, changes []catalog.Op) {
	v.mu.Lock()
	defer v.mu.Unlock()

	u := update{view: v, before: v.State(), after: after, tenants: *v.tenants.Load(), drafts: make(map[*Tenant]*draft)}
	if changes == nil {
		u.rebuild()
	}
	for _, op := range changes {
		u.apply(op)
	}

	u.charge(changes)
	u.publish()
	for _, w := range v.watchers {
		(*w)(u.before, after, changes)
	}
}

// Lookup returns the share group at an address and its topic, or nil for each that is missing.
func Lookup(s *catalog.State, addr kernel.ShareGroupAddress) (*kernel.Topic, *catalog.ShareGroup) {
	topic, ok := s.Topic(addr.Tenant, addr.Kind, addr.Topic)
	if !ok {
		return nil, nil
	}
	g, _ := s.ShareGroup(topic.ID, addr.Group)
	return topic, g
}

// HasFixedKind reports whether the text of a share address determines its kind.
func HasFixedKind(addr kernel.ShareGroupAddress) bool {
	return addr.IsOwn() || kernel.HasWildcard(addr.Topic)
}

// ExistingGroup resolves the kind of a parsed share address, which its text may leave open. It returns addr with the
// kind of the first existing group for which accept returns true. A nil accept takes any group. If there is none, or
// the kind is fixed (see HasFixedKind), addr is returned unchanged and found is false.
func ExistingGroup(
	s *catalog.State,
	addr kernel.ShareGroupAddress,
	accept func(kernel.ShareGroupAddress) bool,
) (_ kernel.ShareGroupAddress, found bool) {
	if HasFixedKind(addr) {
		return addr, false
	}
	for _, kind := range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		other := addr
		other.Kind = kind
		if _, g := Lookup(s, other); g != nil && (accept == nil || accept(other)) {
			return other, true
		}
	}
	return addr, false
}
