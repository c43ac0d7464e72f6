package topology

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// Tenants lists the tenants by name.
func (s *Service) Tenants() (list []kernel.Tenant) {
	s.view.State().Tenants(func(t *kernel.Tenant) { list = append(list, *t) })
	return list
}

// Tenant returns a tenant. Errors: CodeNotFound.
func (s *Service) Tenant(name string) (kernel.Tenant, error) {
	if t, ok := s.view.State().Tenant(name); ok {
		return *t, nil
	}
	return kernel.Tenant{}, NoTenant(name)
}

// HasTenant reports whether the tenant exists.
func (s *Service) HasTenant(name string) bool {
	_, ok := s.view.Tenant(name)
	return ok
}

// MayEnter returns CodeAccessRefused unless the identity has access to its tenant, and
// CodeNotFound if there is no such tenant. It may wait for an access.Authorizer.
func (s *Service) MayEnter(id kernel.Identity) error { return s.mayEnter(id, "") }

func (s *Service) mayEnter(id kernel.Identity, clientID string) error {
	if !s.HasTenant(id.Tenant) {
		return NoTenant(id.Tenant)
	}

	switch d := s.view.Directory().Enter(id, clientID); {
	case d.IsUnanswered():
		return access.ErrUnanswered
	case !d.Allowed:
		err := noAccess(id)
		err.Advice = d.EntryAdvice(id)
		return err
	}
	return nil
}

func noAccess(id kernel.Identity) *kernel.Error {
	return kernel.Errorf(kernel.CodeAccessRefused, "tenant", id.Tenant, "access to vhost '%s' refused for user '%s'",
		id.Tenant, id.User)
}

// updateTenant commits a change that conflicts with all others in the tenant. fn gets the current
// tenant, or nil.
func (s *Service) updateTenant(ctx context.Context, name string, fn func(*controller.Tx, *kernel.Tenant) error) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	_, err := s.updater(ctx, func(tx *controller.Tx) error {
		tx.Lock(name)
		old, _ := tx.State.Tenant(name)
		return fn(tx, old)
	})
	return err
}

// PutTenant durably creates a tenant with its predeclared exchanges, or updates its
// description, tags and default queue type. It leaves the quotas unchanged; see
// SetTenantQuotas. A new tenant has no permissions. Errors: CodeInvalidName.
func (s *Service) PutTenant(ctx context.Context, t kernel.Tenant) error {
	return s.PutTenants(ctx, []kernel.Tenant{t})
}

// PutTenants is PutTenant for several tenants in one commit. It puts all of them or none.
func (s *Service) PutTenants(ctx context.Context, tenants []kernel.Tenant) error {
	for _, t := range tenants {
		if err := kernel.CheckName("tenant", t.Name); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	_, err := s.updater(ctx, func(tx *controller.Tx) error {
		homes := make(map[uint32]int)
		tx.State.Tenants(func(t *kernel.Tenant) { homes[t.Home]++ })
		for _, t := range tenants {
			tx.Lock(t.Name)
			if old, ok := tx.State.Tenant(t.Name); ok {
				t.Quotas, t.Home = old.Quotas, old.Home
			} else {
				t.Quotas, t.Home = nil, newHome(tx.State, homes)
				homes[t.Home]++
				tx.Add(metacache.SetCreated(t.Name, tx.State.Revision()+1))
			}
			tx.Add(catalog.PutTenant{Tenant: t})
		}
		return nil
	})
	return err
}

// newHome chooses the home group of a new tenant: the open data group that is home to the fewest tenants.
// tenants holds those numbers by data group.
func newHome(s *catalog.State, tenants map[uint32]int) (home uint32) {
	s.DataGroups(func(g *catalog.DataGroup) {
		if g.Open() && (home == 0 || tenants[g.ID] < tenants[home]) {
			home = g.ID
		}
	})
	return home
}

// SetTenantQuotas replaces a tenant's quotas by the result of change, which may be called more
// than once. Errors: CodeNotFound, CodeInvalid.
func (s *Service) SetTenantQuotas(ctx context.Context, name string, change func(kernel.Quotas) kernel.Quotas) error {
	return s.updateTenant(ctx, name, func(tx *controller.Tx, old *kernel.Tenant) error {
		if old == nil {
			return NoTenant(name)
		}
		t := *old
		t.Quotas = change(t.Quotas)
		tx.Add(catalog.PutTenant{Tenant: t})
		return t.Quotas.Check(kernel.TenantQuotas)
	})
}

// UserQuotasPrefix begins the keys of the user quotas in the catalog's generic table.
const UserQuotasPrefix = "user-quotas/"

// UserQuotasKey returns the key of the default quotas of a tenant's users, or of all users if tenant
// is empty. The quotas of one external identity have the key UserQuotasKey("") + name.
func UserQuotasKey(tenant string) string { return UserQuotasPrefix + tenant + "\x00" }

// QueueCount returns the number of a tenant's queues, as counted for kernel.QuotaQueues.
func (s *Service) QueueCount(tenant string) int64 {
	if t, ok := s.view.Tenant(tenant); ok {
		return int64(t.Table().Queues())
	}
	return 0
}

// DropTenant deletes a tenant with its topics, exchanges, policies and permissions. Each node
// then closes the tenant's connections, and the leaders delete its data. Errors: CodeNotFound.
func (s *Service) DropTenant(ctx context.Context, name string) error {
	if t, ok := s.view.Tenant(name); ok { // the tenant may have too many tombstones for one command
		if err := s.dropTombstones(ctx, t, batchSize); err != nil {
			return err
		}
	}

	err := s.updateTenant(ctx, name, func(tx *controller.Tx, old *kernel.Tenant) error {
		if old == nil {
			return NoTenant(name)
		}
		tx.Add(catalog.DropTenant{Name: name}, metacache.SetCreated(name, 0), metacache.SetSlots(name, nil))
		for _, prefix := range []string{
			tombstoneKey(name, ""),
			groupConfigKey(name, ""),
			ShovelKey(name, ""),
			UserQuotasKey(name),
		} {
			tx.State.Values(prefix, func(key string, _ []byte) { tx.Add(catalog.PutValue{Key: key}) })
		}
		return nil
	})

	if err == nil {
		s.syncAll(ctx)
	}
	return err
}

// syncAll waits until the leaders of all data groups, and all processes, have applied the latest catalog changes; see sync.
func (s *Service) syncAll(ctx context.Context) {
	var wg sync.WaitGroup
	state := s.view.State()
	state.DataGroups(func(g *catalog.DataGroup) {
		if g.Ready {
			wg.Go(func() { s.sync(ctx, kernel.Location{Group: g.ID}) })
		}
	})
	state.Processes(func(id kernel.ProcessID, _ string) {
		if !state.ProcessFenced(id) {
			wg.Go(func() { s.sync(ctx, kernel.Location{Process: id}) })
		}
	})
	wg.Wait()
}
