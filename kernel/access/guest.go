package access

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// LoopbackOnly reports whether user may log in only from this machine. Adapters refuse
// such a user when a loopback connection may have been opened by a remote web page.
func LoopbackOnly(user string) bool { return auth.LoopbackOnly(user) }

// GuestAccess reports whether guest has the default password, and whether it
// has permissions in any tenant.
func GuestAccess(state *catalog.State) (defaultPassword, hasPermissions bool) {
	return guestHasDefaultPassword(state), len(guestTenants(state)) > 0
}

func guestHasDefaultPassword(state *catalog.State) bool {
	guest, ok := state.User(auth.DefaultUser)
	return ok && auth.CheckPassword(guest.Password, auth.DefaultPassword)
}

// guestTenants returns the tenants in which guest has permissions.
func guestTenants(state *catalog.State) (names []string) {
	state.Tenants(func(t *kernel.Tenant) {
		if _, ok := state.Permission(t.Name, auth.DefaultUser); ok {
			names = append(names, t.Name)
		}
	})
	return names
}

// disableGuest removes the password, tags and permissions of a guest that still has the
// default password, once another administrator is configured. The user is kept, because
// deleting it would discard its MQTT sessions and their queued messages.
func (m *Manager) disableGuest(ctx context.Context, admin Admin, adminExisted bool) error {
	state := m.cfg.Catalog.State()
	if admin.User == "" || admin.User == auth.DefaultUser || !guestHasDefaultPassword(state) {
		return nil
	}
	// A guest created or imported after the administrator is deliberate and must survive
	// a failover. Only the built-in guest has both a SHA-256 hash and SCRAM keys.
	guest, _ := state.User(auth.DefaultUser)
	if builtIn := guest.Password.Algorithm == kernel.HashSHA256 && len(guest.Scram) > 0; adminExisted && !builtIn {
		return nil
	}
	ops := []catalog.Op{catalog.PutUser{User: kernel.User{Name: auth.DefaultUser}}}
	if m.cfg.AnonymousUser != auth.DefaultUser { // otherwise the configuration relies on them
		for _, tenant := range guestTenants(state) {
			ops = append(ops, catalog.DropPermission{Tenant: tenant, User: auth.DefaultUser})
		}
	}
	if err := m.cfg.Commit(ctx, ops...); err != nil {
		return err
	}
	Audit(&m.cfg.Log, Actor{Protocol: "config"}, "user.disable").Str("name", auth.DefaultUser).Msg(AuditMessage)
	m.cfg.Log.Warn().Msg("disabled user guest because admin.user is set and guest had the default password; clients that use guest need other credentials")
	return nil
}
