package auth

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// An exchange log, a route or a local shovel that an administrator sets keeps a copy of that user's
// permissions and denials. It thus outlives the user, and never does more than the user could. ACLs
// that deny something to the user later apply to it too.

// AnyTenant is the tenant of a kept rule that applies wherever its object is.
const AnyTenant = "*"

// maxKeptSubject limits a KeptSubject in bytes, because the delayed messages of its object store it.
const maxKeptSubject = 32 << 10

// IsAdministrator reports whether a local user has the administrator tag.
func (d *Directory) IsAdministrator(user string) bool {
	return slices.Contains(d.Tags(kernel.Identity{User: user}), kernel.TagAdministrator)
}

// KeptSubject returns a Subject with the permissions that a local administrator now has in some
// tenants. It returns "" for any other user, and for one with no or too many rules there. With one tenant, the
// permissions apply in any, so the caller must use them only there.
func (d *Directory) KeptSubject(user string, tenants ...string) string {
	if !d.IsAdministrator(user) {
		return ""
	}

	tenants = slices.Compact(slices.Sorted(slices.Values(tenants)))
	var rules []kernel.Rule
	for _, tenant := range tenants {
		for _, rule := range d.rulesOf(user, tenant) {
			rule.Tenant = tenant
			if len(tenants) == 1 {
				rule.Tenant = AnyTenant
			}
			rules = append(rules, rule)
		}
	}
	if subject := SubjectWithRules(user, rules); len(subject) <= maxKeptSubject {
		return subject
	}
	return ""
}

// SubjectWithRules returns the Subject of a user with exactly these rules, or "" if there are none.
func SubjectWithRules(user string, rules []kernel.Rule) string {
	if len(rules) == 0 {
		return ""
	}
	return Subject(kernel.Identity{User: user, Grant: &kernel.Grant{Rules: rules, Tenants: []string{AnyTenant}}})
}

// RulesOfSubject is the inverse of SubjectWithRules.
func RulesOfSubject(subject string) []kernel.Rule {
	if g := ParseSubject(subject, "").Grant; g != nil {
		return g.Rules
	}
	return nil
}

// addCurrentDenials adds to a KeptSubject the denials that ACLs of its user and that user's roles now have.
func (r *Rights) addCurrentDenials() {
	if set, ok := r.dir.src.RuleSet(r.id.Tenant, r.id.User); ok {
		r.addACLs(aclSource{acls: set.ACLs, onlyDenials: true})
	}

	u, ok := r.dir.src.User(r.id.User)
	if !ok {
		return
	}
	r.dir.eachRole(u.Roles, func(role *kernel.Role) {
		for i := range role.Rules {
			if p := &role.Rules[i]; matchWildcard(p.Tenant, r.id.Tenant) {
				r.addACLs(aclSource{acls: p.ACLs, role: role, onlyDenials: true})
			}
		}
	})
}

// rulesOf returns rules that allow what an existing local user may do in a tenant, without referring
// to the user or its roles.
func (d *Directory) rulesOf(user, tenant string) (rules []kernel.Rule) {
	var own kernel.Rule
	p, hasPermission := d.src.Permission(tenant, user)
	if hasPermission {
		own = kernel.Rule{Configure: p.Configure, Write: p.Write, Read: p.Read}
	}
	if set, ok := d.src.RuleSet(tenant, user); ok {
		own.MQTT, own.ACLs = set.MQTT, set.ACLs
	}
	if hasPermission || len(own.MQTT)+own.ACLs.Len() > 0 {
		rules = append(rules, own)
	}

	u, _ := d.src.User(user)
	d.eachRole(u.Roles, func(role *kernel.Role) {
		for _, rule := range role.Rules {
			if matchWildcard(rule.Tenant, tenant) {
				rules = append(rules, rule)
			}
		}
	})

	// The user's topic permission applies to every rule that has none; see Rights.topicPattern.
	d.src.TopicPermissionsOf(tenant, user, func(p *kernel.TopicPermission) {
		covers := func(t kernel.TopicRule) bool { return t.Exchange == p.Exchange || t.Exchange == kernel.AnyExchange }
		for i := range rules {
			if !slices.ContainsFunc(rules[i].Topics, covers) {
				rules[i].Topics = append(slices.Clip(rules[i].Topics), kernel.TopicRule{Exchange: p.Exchange, Write: p.Write, Read: p.Read})
			}
		}
	})
	return rules
}
