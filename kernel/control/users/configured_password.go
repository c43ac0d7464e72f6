package users

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// PasswordWarning returns a warning if spec changes a password that this node's configuration sets, and otherwise "".
func (m *Manager) PasswordWarning(spec *UserSpec) string {
	admin := m.admin.Load()
	if admin == nil || admin.User != spec.Name || !admin.restoresAfter(spec) {
		return ""
	}

	setting := "admin.password (or admin.password_file)"
	if admin.PasswordHash != "" {
		setting = "admin.password_hash"
	}
	return fmt.Sprintf("a restart restores the password of user '%s' from %s; change that setting too", spec.Name, setting)
}

// restoresAfter reports whether the configuration has a password, and spec replaces it by another or by none.
func (a *Admin) restoresAfter(spec *UserSpec) bool {
	switch {
	case a.Password == "" && a.PasswordHash == "":
		return false
	case spec.Password != nil && a.Password != "":
		return *spec.Password != a.Password
	case spec.Password != nil:
		hash, err := auth.ParseHash(a.PasswordHash, "")
		return err != nil || !auth.CheckPassword(hash, *spec.Password)
	case spec.PasswordHash != nil && a.Password != "":
		hash, _, err := spec.parseHash()
		return err != nil || !auth.CheckPassword(hash, a.Password)
	case spec.PasswordHash != nil:
		return *spec.PasswordHash != a.PasswordHash
	}
	return spec.NoPassword
}

// logPasswordWarning logs a result of PasswordWarning, unless the change was only previewed.
func (m *Manager) logPasswordWarning(ctx context.Context, warning string) {
	if warning != "" && ctx.Value(previewKey{}) == nil {
		m.cfg.Log.Warn().Msg("changed a password that the configuration sets; " + warning)
	}
}
