package catalog

import (
	"github.com/trivium-mq/trivium/kernel"
)

// Access control: tenants, users and permissions.

// PutTenant creates a tenant or replaces its properties. A new tenant without a Home gets
// FirstDataGroup, and an existing one keeps its Home.
type PutTenant struct{ Tenant kernel.Tenant }

// DropTenant removes a tenant and everything in it. A missing tenant is not an error.
type DropTenant struct{ Name string }

// PutUser creates or replaces a user.
type PutUser struct{ User kernel.User }

// DropUser removes a user and the user's permissions. A missing user is not an error.
type DropUser struct{ Name string }

// PutPermission sets a user's permissions in a tenant. It fails with CodeNotFound if
// either is missing.
type PutPermission struct{ Permission kernel.Permission }

// DropPermission removes a user's permissions in a tenant, which revokes access to it.
// Missing permissions are not an error.
type DropPermission struct{ Tenant, User string }

// PutTopicPermission sets a user's topic permissions on an exchange. It fails with
// CodeNotFound if the user or the tenant is missing.
type PutTopicPermission struct{ Permission kernel.TopicPermission }

// DropTopicPermission removes a user's topic permissions on an exchange. Missing
// permissions are not an error.
type DropTopicPermission struct{ Tenant, User, Exchange string }

// PutRuleSet sets a user's rules in a tenant. It fails with CodeNotFound if the tenant is missing.
type PutRuleSet struct{ Set kernel.RuleSet }

// DropRuleSet removes a user's rules in a tenant. Missing rules are not an error.
type DropRuleSet struct{ Tenant, User string }

func (op PutTenant) apply(s *State, res *Result) error {
	t := op.Tenant
	if old, ok := s.Tenant(t.Name); ok {
		t.Home = old.Home
	} else {
		s.tenantsCreated = s.tenantsCreated.Put(t.Name, s.revision)
	}
	t.Home = max(t.Home, FirstDataGroup)
	if err := s.checkNotDeleted(t.Home); err != nil {
		return err
	}
	s.tenants = s.tenants.Put(t.Name, &t)
	return res.changed(PutTenant{t})
}

func (op DropTenant) apply(s *State, res *Result) error {
	prefix := join(op.Name, "")
	each(s.bindings, prefix, func(b *Binding) { s.dropBinding(b, res) })
	each(s.names, prefix, func(t *kernel.Topic) { s.dropTopic(t.ID, res) })
	each(s.exchanges, prefix, func(x *kernel.Exchange) { s.dropExchange(x.Tenant, x.Name, res) })
	s.dropPermissions(prefix, res)
	each(s.policies, prefix, func(p *kernel.Policy) { _ = DropPolicy{p.Tenant, p.Name, p.Operator}.apply(s, res) })
	s.tenantsCreated = s.tenantsCreated.Delete(op.Name)
	return remove(&s.tenants, op.Name, op, res)
}

func (op PutUser) apply(s *State, res *Result) error {
	if !s.users.Has(op.User.Name) {
		s.usersCreated = s.usersCreated.Put(op.User.Name, s.revision)
	}
	s.users = s.users.Put(op.User.Name, &op.User)
	return res.changed(op)
}

func (op DropUser) apply(s *State, res *Result) error {
	// One command may drop thousands of users, so it must not read the permissions of the others.
	s.Tenants(func(t *kernel.Tenant) {
		_ = DropPermission{t.Name, op.Name}.apply(s, res)
		s.TopicPermissionsOf(t.Name, op.Name, func(p *kernel.TopicPermission) {
			_ = DropTopicPermission{p.Tenant, p.User, p.Exchange}.apply(s, res)
		})
		_ = DropRuleSet{t.Name, op.Name}.apply(s, res)
	})

	s.usersCreated = s.usersCreated.Delete(op.Name)
	return remove(&s.users, op.Name, op, res)
}

// dropPermissions drops all kinds of permissions under a key prefix.
func (s *State) dropPermissions(prefix string, res *Result) {
	each(s.permissions, prefix, func(p *kernel.Permission) { _ = DropPermission{p.Tenant, p.User}.apply(s, res) })
	each(s.topicPermissions, prefix, func(p *kernel.TopicPermission) {
		_ = DropTopicPermission{p.Tenant, p.User, p.Exchange}.apply(s, res)
	})
	each(s.ruleSets, prefix, func(p *kernel.RuleSet) { _ = DropRuleSet{p.Tenant, p.User}.apply(s, res) })
}

// checkTenantAndUser checks that a permission's tenant and user exist.
func (s *State) checkTenantAndUser(tenant, user string) error {
	if !s.tenants.Has(tenant) {
		return kernel.Errorf(kernel.CodeNotFound, "tenant", tenant, "not found")
	}
	if !s.users.Has(user) {
		return kernel.Errorf(kernel.CodeNotFound, "user", user, "not found")
	}
	return nil
}

func (op PutPermission) apply(s *State, res *Result) error {
	p := op.Permission
	if err := s.checkTenantAndUser(p.Tenant, p.User); err != nil {
		return err
	}
	s.permissions = s.permissions.Put(join(p.Tenant, p.User), &p)
	return res.changed(op)
}

func (op DropPermission) apply(s *State, res *Result) error {
	return remove(&s.permissions, join(op.Tenant, op.User), op, res)
}

func (op PutTopicPermission) apply(s *State, res *Result) error {
	p := op.Permission
	if err := s.checkTenantAndUser(p.Tenant, p.User); err != nil {
		return err
	}
	s.topicPermissions = s.topicPermissions.Put(join(p.Tenant, p.User, p.Exchange), &p)
	return res.changed(op)
}

func (op DropTopicPermission) apply(s *State, res *Result) error {
	return remove(&s.topicPermissions, join(op.Tenant, op.User, op.Exchange), op, res)
}

func (op PutRuleSet) apply(s *State, res *Result) error {
	set := op.Set
	if !s.tenants.Has(set.Tenant) {
		return kernel.Errorf(kernel.CodeNotFound, "tenant", set.Tenant, "not found")
	}
	s.ruleSets = s.ruleSets.Put(join(set.Tenant, set.User), &set)
	return res.changed(op)
}

func (op DropRuleSet) apply(s *State, res *Result) error {
	return remove(&s.ruleSets, join(op.Tenant, op.User), op, res)
}

// Tenant returns a tenant by name.
func (s *State) Tenant(name string) (*kernel.Tenant, bool) { return s.tenants.Get(name) }

// User returns a user by name.
func (s *State) User(name string) (*kernel.User, bool) { return s.users.Get(name) }

// TenantCreated returns the revision that created a tenant, or 0 if it does not exist.
func (s *State) TenantCreated(name string) uint64 {
	revision, _ := s.tenantsCreated.Get(name)
	return revision
}

// UserCreated returns the revision that created a user, or 0 if it does not exist. An external
// identity exists unless it is revoked.
func (s *State) UserCreated(name string) uint64 {
	if kernel.IsExternal(name) {
		return s.externalCreated(name)
	}
	revision, _ := s.usersCreated.Get(name)
	return revision
}

// Permission returns a user's permissions in a tenant.
func (s *State) Permission(tenant, user string) (*kernel.Permission, bool) {
	return s.permissions.Get(join(tenant, user))
}

// TopicPermission returns a user's topic permissions at an exchange.
func (s *State) TopicPermission(tenant, user, exchange string) (*kernel.TopicPermission, bool) {
	return s.topicPermissions.Get(join(tenant, user, exchange))
}

// RuleSet returns a user's rules in a tenant.
func (s *State) RuleSet(tenant, user string) (*kernel.RuleSet, bool) {
	return s.ruleSets.Get(join(tenant, user))
}

// Tenants calls fn for every tenant, by name.
func (s *State) Tenants(fn func(*kernel.Tenant)) { s.tenants.Each(fn) }

// Users calls fn for every user, by name.
func (s *State) Users(fn func(*kernel.User)) { s.users.Each(fn) }

// Permissions calls fn for all permissions, by tenant and user.
func (s *State) Permissions(fn func(*kernel.Permission)) { s.permissions.Each(fn) }

// TopicPermissions calls fn for all topic permissions, by tenant, user and
// exchange.
func (s *State) TopicPermissions(fn func(*kernel.TopicPermission)) { s.topicPermissions.Each(fn) }

// TopicPermissionsOf calls fn for one user's topic permissions in a tenant.
func (s *State) TopicPermissionsOf(tenant, user string, fn func(*kernel.TopicPermission)) {
	each(s.topicPermissions, join(tenant, user, ""), fn)
}

// RuleSets calls fn for all users' rules, by tenant and user.
func (s *State) RuleSets(fn func(*kernel.RuleSet)) { s.ruleSets.Each(fn) }

// RuleSetsOf calls fn for the rules of all users in a tenant, by user.
func (s *State) RuleSetsOf(tenant string, fn func(*kernel.RuleSet)) {
	each(s.ruleSets, join(tenant, ""), fn)
}

// Unclaimed reports whether the catalog is new: it has no users and no tenants.
func (s *State) Unclaimed() bool { return s.tenants.Len() == 0 && s.users.Len() == 0 }
