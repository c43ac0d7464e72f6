package users

import "github.com/trivium-mq/trivium/kernel"

// Account is an authenticated user or external identity, in no particular tenant. Its Tags include
// those of its roles.
type Account struct {
	kernel.User
	Grant *kernel.Grant // nil for a local user
}

// Identity returns the account's identity in a tenant.
func (a *Account) Identity(tenant string) kernel.Identity {
	return kernel.Identity{User: a.Name, Tenant: tenant, Grant: a.Grant}
}

// AccountOf returns the account of an authenticated identity.
func (m *Manager) AccountOf(id kernel.Identity) Account {
	if u, ok := m.Directory().User(id.User); ok && id.Grant == nil {
		return m.localAccount(u)
	}
	return Account{User: kernel.User{Name: id.User, Tags: m.Directory().Tags(id)}, Grant: id.Grant}
}

func (m *Manager) localAccount(u *kernel.User) Account {
	a := Account{User: *u}
	if len(u.Roles) > 0 {
		a.Tags = m.Directory().Tags(kernel.Identity{User: u.Name})
	}
	return a
}
