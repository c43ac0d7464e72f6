package users

import "github.com/trivium-mq/trivium/kernel"

// Claimed returns the unverified identity in a login name of the form "user" or "tenant:user".
func Claimed(login string) kernel.Identity {
	tenant, user := splitUser("", login)
	return kernel.Identity{User: user, Tenant: tenant}
}

// ClaimedUser returns the unverified user name of the exchange, or "" before the first message.
func (s *Scram) ClaimedUser() string { return s.user }
