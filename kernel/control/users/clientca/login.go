package clientca

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// refusingLink is the name of the link that refuses certificates without an identity.
const refusingLink = "certificate"

// Links returns the authenticators for certificate logins. Together they claim every certificate
// except those that may log in as a local user.
func (s *Store) Links() (links []auth.Link) {
	for i := range s.cfg.Authorities {
		if a := &s.cfg.Authorities[i]; len(a.Allow.Roles) > 0 {
			links = append(links, auth.Link{Name: a.Name, Authenticator: roleLogin{s, a}, Allow: a.Allow})
		}
	}
	return append(links, auth.Link{Name: refusingLink, Authenticator: refusal{s}})
}

// subject is what a valid certificate stands for.
type subject struct {
	name      string
	authority *Authority // nil if there is an error
	local     bool       // name is that of a local user
}

func (s *Store) subjectOf(c *auth.Credentials) (subject, error) {
	name := s.cfg.Name(c.Chains[0][0])
	a, err := s.current.Load().authorityOf(c.Chains)
	// c.User differs from name if that has the form "tenant:user".
	return subject{name, a, err == nil && access.MatchAny(a.LocalUsers, name) && access.MatchAny(a.LocalUsers, c.User)}, err
}

// roleLogin gives roles to the certificates of one authority.
type roleLogin struct {
	store     *Store
	authority *Authority
}

// Claim implements auth.Authenticator.
func (l roleLogin) Claim(c *auth.Credentials) (name string, ok bool) {
	if len(c.Chains) == 0 {
		return "", false
	}
	s, err := l.store.subjectOf(c)
	return s.name, err == nil && s.authority == l.authority && !s.local
}

// FixedRoles implements auth.RoleSource.
func (l roleLogin) FixedRoles() (roles []string, ok bool) {
	return l.authority.Allow.Roles, !l.authority.RolesFromOU
}

// Authenticate implements auth.Authenticator.
func (l roleLogin) Authenticate(_ context.Context, c *auth.Credentials) (*auth.Claims, error) {
	name, ok := l.Claim(c)
	if !ok {
		return nil, errors.New("the CA or its revocation list changed during the login")
	}

	a := l.authority
	claims := &auth.Claims{Name: name, Roles: a.Allow.Roles}
	if a.RolesFromOU {
		claims.Roles = c.Chains[0][0].Subject.OrganizationalUnit
	}

	// MQTT and Kafka clients with a certificate cannot name a tenant.
	if i := slices.IndexFunc(a.Allow.Tenants, func(t string) bool { return !strings.Contains(t, "*") }); i >= 0 {
		claims.Tenant = a.Allow.Tenants[i]
	}
	return claims, nil
}

// refusal keeps the certificates that no roleLogin has claimed from becoming local users.
type refusal struct{ store *Store }

// Claim implements auth.Authenticator.
func (r refusal) Claim(c *auth.Credentials) (name string, ok bool) {
	if len(c.Chains) == 0 {
		return "", false
	}
	s, _ := r.store.subjectOf(c) // Authenticate reports it
	return s.name, !s.local
}

// Authenticate implements auth.Authenticator.
func (r refusal) Authenticate(_ context.Context, c *auth.Credentials) (*auth.Claims, error) {
	s, err := r.store.subjectOf(c)
	if err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("CA %s grants no role, and the name is not one of its local users", s.authority.Name)
}
