package access

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// Catalog is where users and permissions come from (catalog.State): an immutable
// snapshot.
type Catalog interface {
	Tenant(name string) (*kernel.Tenant, bool)
	User(name string) (*kernel.User, bool)
	Permission(tenant, user string) (*kernel.Permission, bool)
	TopicPermission(tenant, user, exchange string) (*kernel.TopicPermission, bool)
	TopicPermissionsOf(tenant, user string, fn func(*kernel.TopicPermission))
	RuleSet(tenant, user string) (*kernel.RuleSet, bool)
	Role(name string) (*kernel.Role, bool)
	Revocation(user string) (*kernel.Revocation, bool)
}

// Directory is an immutable snapshot of users and permissions. Its results can be cached for as long as the
// snapshot is current. A Directory is safe for concurrent use.
type Directory struct {
	src         Catalog
	compiled    *patterns
	authorizers map[string]Authorizer
	authors     authorCache
}

// NewDirectory returns the directory of a catalog. authorizers maps the name of an authenticator to the
// Authorizer that decides for the authenticator's identities. The map may be nil.
func NewDirectory(src Catalog, authorizers map[string]Authorizer) *Directory {
	return &Directory{src: src, compiled: &patterns{}, authorizers: authorizers}
}

// Next returns the directory of a newer source, sharing d's compiled patterns.
func (d *Directory) Next(src Catalog) *Directory {
	return &Directory{src: src, compiled: d.compiled, authorizers: d.authorizers}
}

// User returns a local user, which must not be modified.
func (d *Directory) User(name string) (*kernel.User, bool) { return d.src.User(name) }

// Rights returns a local user's permissions in a tenant, or nil without access. clientID
// replaces {client_id} and may be empty.
func (d *Directory) Rights(user, tenant, clientID string) *Rights {
	return d.RightsOf(kernel.Identity{User: user, Tenant: tenant}, clientID)
}

// OwnerRights returns the permissions of an owner in a tenant, or nil without access. Its callers work for
// many clients, so an Authorizer may block them only briefly.
func (d *Directory) OwnerRights(owner kernel.Owner, tenant, clientID string) *Rights {
	switch owner {
	case kernel.Unrestricted:
		return d.AllRights()
	case kernel.Owner{}:
		return nil
	}

	r := d.RightsOf(ParseSubject(owner.Subject(), tenant), clientID)
	if r.Delegated() {
		r.delegation.shared = true
	}
	return r
}

// RightsOf returns the permissions of a local or external identity in its tenant, or nil without access.
func (d *Directory) RightsOf(id kernel.Identity, clientID string) *Rights {
	if !d.isValid(id) {
		return nil
	}
	if r := d.rulesOf(id, clientID); r.hasAccess() {
		return r
	}
	return nil
}

// isValid reports whether an identity's tenant exists, and either its local user exists or its grant is valid
// in that tenant.
func (d *Directory) isValid(id kernel.Identity) bool {
	if _, ok := d.src.Tenant(id.Tenant); !ok {
		return false
	}

	g := id.Grant
	if g == nil {
		_, ok := d.src.User(id.User)
		return ok
	}
	answerable := !g.Delegated || d.authorizers[id.Authenticator()] != nil
	return answerable && !d.Revoked(id) && MatchAny(g.Tenants, id.Tenant)
}

// rulesOf returns the rules of an identity, even if the identity is not valid or has no access to the tenant.
// The result is never nil, so the denials of kernel.AnyUser always apply.
func (d *Directory) rulesOf(id kernel.Identity, clientID string) *Rights {
	r := &Rights{dir: d, id: id, client: clientID}
	_, r.onlyTopics = d.authorizers[id.Authenticator()].(TopicAuthorizer)

	switch g := id.Grant; {
	case g == nil:
		if p, ok := d.src.Permission(id.Tenant, id.User); ok {
			r.addPatterns(patternRule{texts: [...]string{p.Configure, p.Write, p.Read}}, d.compiled.get)
		}
		r.addRuleSet()
		if u, ok := d.src.User(id.User); ok {
			d.eachRole(u.Roles, func(role *kernel.Role) { r.addRules(role, role.Rules) })
		}
	case g.Delegated:
		r.delegation = &delegation{
			to:       d.authorizers[id.Authenticator()],
			until:    time.Now().Add(delegatedLife),
			owner:    r,
			failures: new(Failures),
		}
		d.eachRole(g.Roles, func(role *kernel.Role) { r.addRules(role, role.Rules) })
		r.addRuleSet()
	default:
		r.addRules(nil, g.Rules)
		d.eachRole(g.Roles, func(role *kernel.Role) { r.addRules(role, role.Rules) })
		if kernel.IsExternal(id.User) {
			r.addRuleSet()
		} else if len(g.Tenants) > 0 { // a kept owner
			r.addLaterDenials()
		}
	}

	if set, ok := d.src.RuleSet(id.Tenant, kernel.AnyUser); ok {
		denialsOnly := !r.hasAccess()
		r.addACLs(aclSource{acls: set.ACLs, anyUser: true, onlyDenials: denialsOnly})
		r.addMQTT(mqttRules{list: set.MQTT, anyUser: true, onlyDenials: denialsOnly})
	}
	return r
}

// MQTTRightsOf returns the permissions of an MQTT client, or nil without access. MQTT rules with {client_id}
// allow something only in Rights that come from this method.
func (d *Directory) MQTTRightsOf(id kernel.Identity, clientID string) *Rights {
	r := d.RightsOf(id, clientID)
	if r != nil {
		r.mqttClient = true
	}
	return r
}

func (d *Directory) eachRole(names []string, fn func(*kernel.Role)) {
	for _, name := range names {
		if role, ok := d.src.Role(name); ok {
			fn(role)
		}
	}
}

// Revoked reports whether id is an external identity whose grant an administrator has revoked.
func (d *Directory) Revoked(id kernel.Identity) bool {
	if id.Grant == nil {
		return false
	}
	r, ok := d.src.Revocation(id.User)
	return ok && (!r.Lifted || r.Revision > id.Grant.Generation)
}

// Enter decides whether an identity may connect to its tenant. clientID may be empty. It may wait for an Authorizer.
func (d *Directory) Enter(id kernel.Identity, clientID string) Decision {
	r := d.RightsOf(id, clientID)
	if r.Delegated() {
		return r.ask(Need{}, Question{Resource: ResourceTenant})
	}
	return Decision{Allowed: r != nil}
}

// Tags returns an identity's own tags and those of its roles. The result must not be modified.
func (d *Directory) Tags(id kernel.Identity) (tags []string) {
	var roles []string
	if g := id.Grant; g != nil && !d.Revoked(id) {
		tags, roles = g.Tags, g.Roles
	} else if u, ok := d.src.User(id.User); ok && g == nil {
		tags, roles = u.Tags, u.Roles
	}

	d.eachRole(roles, func(role *kernel.Role) {
		for _, tag := range role.Tags {
			if !slices.Contains(tags, tag) && (id.Grant == nil || MatchAny(id.Grant.RoleTags, tag)) {
				tags = append(slices.Clip(tags), tag)
			}
		}
	})
	return tags
}

// AllRights returns unrestricted permissions.
func (d *Directory) AllRights() *Rights { return &Rights{dir: d, all: true} }
