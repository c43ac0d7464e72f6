package users

import (
	"net/netip"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// Presume returns the identity that a user would get by logging in, so that permissions can be diagnosed without the
// user's credentials. roles are the roles of an external identity. They may be empty if its CA gives all certificates
// the same roles. complete is false if a real login may give roles that the result lacks. Presume does not check that a
// local user exists.
//
// Errors: CodeInvalid if roles are given for a local user, or are missing for a certificate that names its own roles.
func (m *Manager) Presume(tenant, user string, roles []string) (id kernel.Identity, complete bool, err error) {
	id = kernel.Identity{User: user, Tenant: tenant}
	if !kernel.IsExternal(user) {
		if len(roles) > 0 {
			return id, false, kernel.NewError(kernel.CodeInvalid,
				"roles can be named only for an external identity; a local user has its own")
		}
		return id, true, nil
	}

	id.Grant = &kernel.Grant{Roles: roles, Tenants: []string{"*"}}
	complete = len(roles) > 0
	if i := slices.IndexFunc(m.chain, func(l *link) bool { return l.Name == id.Authenticator() }); i >= 0 {
		if source, ok := m.chain[i].Authenticator.(auth.RoleSource); ok {
			if id.Grant, err = presumeGrant(m.chain[i], source, roles); err != nil {
				return id, false, err
			}
			complete = true
		}
	}

	if r, ok := m.cfg.View.State().Revocation(user); ok {
		id.Grant.Generation = r.Revision
	}
	return id, complete, nil
}

// presumeGrant returns the grant that a link gives with some roles, or with its fixed ones if there are none.
func presumeGrant(l *link, source auth.RoleSource, roles []string) (*kernel.Grant, error) {
	if len(roles) == 0 {
		fixed, ok := source.FixedRoles()
		if !ok {
			return nil, kernel.NewError(
				kernel.CodeInvalid,
				"CA '%s' takes the roles from each certificate's organizational units; name them with --roles, or the parameter role",
				l.Name,
			)
		}
		roles = fixed
	}
	return l.Grant(&auth.Claims{Roles: roles}, netip.Addr{}), nil
}

// Authenticators returns what each authenticator of external identities may grant, by its name.
func (m *Manager) Authenticators() map[string]auth.Allowed {
	all := map[string]auth.Allowed{}
	for _, l := range m.chain {
		all[l.Name] = l.Allow
	}
	return all
}
