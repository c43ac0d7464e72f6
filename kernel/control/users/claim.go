package users

import (
	"cmp"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Claimed returns the unverified identity in a login name of the form "user" or "tenant:user".
func Claimed(login string) kernel.Identity {
	tenant, user := splitUser(login)
	return kernel.Identity{User: user, Tenant: cmp.Or(tenant, kernel.DefaultTenant)}
}

// ClaimedUser returns the unverified user name of the exchange, or "" before the first message.
func (s *Scram) ClaimedUser() string { return s.user }

// splitLogin splits "tenant:user" like splitUser, but allows for user names that contain colons, as Kafka's do. It
// splits at the last colon that separates an existing tenant from a local user. If there is no such colon and a local
// user has the whole name, the tenant is empty.
func (m *Manager) splitLogin(login string) (tenant, user string) {
	if len(login) > 2*kernel.MaxName+1 {
		return splitUser(login)
	}

	state, directory := m.cfg.View.State(), m.Directory()
	for i := strings.LastIndexByte(login, ':'); i >= 0; i = strings.LastIndexByte(login[:i], ':') {
		_, isTenant := state.Tenant(login[:i])
		_, isUser := directory.User(login[i+1:])
		if isTenant && isUser {
			return login[:i], login[i+1:]
		}
	}

	if _, isUser := directory.User(login); isUser {
		return "", login
	}
	return splitUser(login)
}
