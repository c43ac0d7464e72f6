package users

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// RevokedIdentities lists the revocations that are in force, by user.
func (m *Manager) RevokedIdentities() (list []kernel.Revocation) {
	m.cfg.View.State().Revocations(func(r *kernel.Revocation) {
		if !r.Lifted {
			list = append(list, *r)
		}
	})
	return list
}

// RevokeIdentity does to an external identity what DropUser does to a local user, and refuses its
// logins until RestoreIdentity. The identity need not have logged in. Errors: those of
// CheckExternalUser.
func (m *Manager) RevokeIdentity(ctx context.Context, user string) error {
	return m.ChangeAccess(ctx, &AccessChange{Revoked: []string{user}})
}

// RestoreIdentity lets a revoked identity log in again, with a token that was issued after the
// revocation. Its stored grants stay invalid. Errors: CodeNotFound.
func (m *Manager) RestoreIdentity(ctx context.Context, user string) error {
	return m.update(ctx, func(tx *controller.Tx) error {
		r, ok := tx.State.Revocation(user)
		if !ok || r.Lifted {
			return kernel.Errorf(kernel.CodeNotFound, "user", shownName(user), "identity '%s' is not revoked", shownName(user))
		}
		tx.Add(catalog.PutRevocation{User: user, Time: r.Time, Lifted: true})
		return nil
	})
}

// CheckExternalUser returns CodeInvalid or CodeInvalidName unless user can be the name of an
// external identity.
func CheckExternalUser(user string) error {
	if err := kernel.CheckName("user", user); err != nil {
		return err
	}
	if authenticator, name := kernel.SplitUser(user); name == "" || auth.CheckAuthenticatorName(authenticator) != nil {
		return kernel.Errorf(kernel.CodeInvalid, "user", user, "the name of an external identity has the form %s",
			kernel.ExternalUser("AUTHENTICATOR", "NAME"))
	}
	return nil
}

// CheckRunsAs returns CodeInvalid if user is an external identity. The object, such as "route",
// keeps running indefinitely, so it needs a local user.
func CheckRunsAs(object, user string) error {
	if kernel.IsExternal(user) {
		return kernel.Errorf(kernel.CodeInvalid, "user", shownName(user),
			"the %s cannot run as external identity '%s'; an administrator must name a local user in the field 'user'",
			object, shownName(user))
	}
	return nil
}
