package users

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// PasswordWarning returns a warning if spec changes a password that this node's configuration sets, and otherwise "".
func (m *Manager) PasswordWarning(spec *UserSpec) string {
	admin := m.admin.Load()
	if admin == nil || admin.User != spec.Name || !admin.restoresAfter(spec) {
		return ""
	}

	members := 0
	m.cfg.View.State().Nodes(func(*catalog.Node) { members++ })
	if members > 1 {
		return fmt.Sprintf("the nodes have another password for user '%s' in %s, which a restore of a backup would apply; "+
			"change that setting too", spec.Name, admin.passwordSetting())
	}
	return fmt.Sprintf("a restart restores the password of user '%s' from %s; change that setting too", spec.Name, admin.passwordSetting())
}

func (a *Admin) passwordSetting() string {
	if a.PasswordHash != "" {
		return "admin.password_hash"
	}
	return "admin.password (or admin.password_file)"
}

// Hash returns a salted hash of the user name and the password settings, as text. It is empty if there is no user name.
func (a *Admin) Hash() (string, error) {
	if a.User == "" {
		return "", nil
	}
	hash, err := auth.HashPassword(a.digest())
	return hash.Hash, err
}

// MatchesHash reports whether hash is a result of Hash for the same settings.
func (a *Admin) MatchesHash(hash string) bool {
	if a.User == "" {
		return hash == ""
	}
	return auth.CheckPassword(kernel.PasswordHash{Algorithm: kernel.HashBcrypt, Hash: hash}, a.digest())
}

// digest reduces the settings to a text that is short enough for a password.
func (a *Admin) digest() string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(a.User+"\x00"+a.Password+"\x00"+a.PasswordHash)))
}

// applicable returns the settings that Bootstrap applies, which lack the password if the stored one is kept. differs
// reports whether that is another password.
func (a *Admin) applicable(state *catalog.State) (applied Admin, differs bool) {
	stored, exists := state.User(a.User)
	// Naming guest as the administrator admits it from any address, so its default password must not stay.
	isOpen := a.User == auth.DefaultUser && guestHasDefaultPassword(state)
	if !a.KeepPassword || !exists || isOpen {
		return *a, false
	}

	switch {
	case a.Password != "":
		differs = !auth.CheckPassword(stored.Password, a.Password)
	case a.PasswordHash != "":
		hash, _, err := (&UserSpec{PasswordHash: &a.PasswordHash}).parseHash()
		differs = err != nil || hash != stored.Password
	}
	return Admin{User: a.User}, differs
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
