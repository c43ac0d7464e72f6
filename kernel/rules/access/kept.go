package access

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// When an administrator is deleted or disabled, its exchange logs, routes and local shovels get a copy of the
// user's rules and go on. They never do more than the user could at that moment. Denials that are later added
// under the user's name, or for all users, apply to them too.

// AnyTenant is the tenant of a kept rule that applies wherever its object is.
const AnyTenant = "*"

// maxKeptSubject limits the subject of a kept owner in bytes, because the delayed messages of its object store it.
const maxKeptSubject = 32 << 10

// IsAdministrator reports whether a local user has the administrator tag.
func (d *Directory) IsAdministrator(user string) bool {
	return slices.Contains(d.Tags(kernel.Identity{User: user}), kernel.TagAdministrator)
}

// IsKept reports whether an owner is orphaned, but still acts with the copy of an administrator's rules.
func IsKept(owner kernel.Owner) bool {
	if !owner.Orphaned() {
		return false
	}
	g := ParseSubject(owner.Subject(), "").Grant
	return g != nil && len(g.Tenants) > 0
}

// Keep returns the owner of an object in some tenants after its user is deleted or disabled. If the user is an
// administrator, that has a copy of its rules there. If owner is already kept, it gets the denials that would
// end with the user. ok is false if the object stops, which includes a user with no or too many rules. With one
// tenant, the rules apply in any, so the caller must use them only there.
func (d *Directory) Keep(owner kernel.Owner, tenants ...string) (_ kernel.Owner, ok bool) {
	user := owner.User()
	wasKept := IsKept(owner)
	if !wasKept && (owner.Orphaned() || !d.IsAdministrator(user)) {
		return owner, false
	}

	tenants = slices.Compact(slices.Sorted(slices.Values(tenants)))
	rules := KeptRules(owner)
	for _, tenant := range tenants {
		var added []kernel.Rule
		if wasKept {
			added = d.denialsOf(user, tenant)
		} else {
			added = d.copyRules(user, tenant)
		}

		for _, rule := range added {
			rule.Tenant = tenant
			if len(tenants) == 1 {
				rule.Tenant = AnyTenant
			}
			rules = append(rules, rule)
		}
	}

	kept := KeptOwner(user, rules)
	if !IsKept(kept) || len(kept.Subject()) > maxKeptSubject {
		return owner, false
	}
	return kept, true
}

// Outlives reports whether an object in some tenants would go on if the user of its owner were deleted now.
func (d *Directory) Outlives(owner kernel.Owner, tenants ...string) bool {
	_, kept := d.Keep(owner, tenants...)
	return kept || owner == kernel.Unrestricted
}

// StaysKept reports whether an object that is imported again unchanged keeps its stored owner. It does if the
// definitions still name the disabled administrator whose rules it has, because it would stop otherwise.
func (d *Directory) StaysKept(stored, imported kernel.Owner, tenant string) bool {
	return IsKept(stored) && imported == kernel.NewOwner(stored.User()) && d.Rights(stored.User(), tenant, "") == nil
}

// KeptOwner returns the owner of a name that has exactly these rules. Without rules, it is the user of that name.
func KeptOwner(user string, rules []kernel.Rule) kernel.Owner {
	if len(rules) == 0 {
		return kernel.NewOwner(user)
	}
	return OwnerOf(kernel.Identity{User: user, Grant: &kernel.Grant{Rules: rules, Tenants: []string{AnyTenant}}})
}

// KeptRules is the inverse of KeptOwner and of Orphan.
func KeptRules(owner kernel.Owner) []kernel.Rule {
	if g := ParseSubject(owner.Subject(), "").Grant; g != nil {
		return g.Rules
	}
	return nil
}

// addLaterDenials adds to the rules of a kept owner the denials that its name now has.
func (r *Rights) addLaterDenials() {
	if set, ok := r.dir.src.RuleSet(r.id.Tenant, r.id.User); ok {
		r.addACLs(aclSource{acls: set.ACLs, onlyDenials: true})
		r.addMQTT(mqttRules{list: set.MQTT, onlyDenials: true})
	}

	u, ok := r.dir.src.User(r.id.User)
	if !ok {
		return
	}
	r.dir.eachRole(u.Roles, func(role *kernel.Role) {
		for i := range role.Rules {
			if p := &role.Rules[i]; matchWildcard(p.Tenant, r.id.Tenant) {
				r.addACLs(aclSource{acls: p.ACLs, role: role, onlyDenials: true})
				r.addMQTT(mqttRules{list: p.MQTT, role: role, onlyDenials: true})
			}
		}
	})
}

// denialsOf is copyRules for only the denials.
func (d *Directory) denialsOf(user, tenant string) (rules []kernel.Rule) {
	for _, rule := range d.copyRules(user, tenant) {
		acls := slices.DeleteFunc(slices.Collect(rule.ACLs.All()), func(acl kernel.ACL) bool { return !acl.Deny })
		mqtt := slices.DeleteFunc(slices.Clone(rule.MQTT), func(r kernel.MQTTRule) bool { return !r.Deny })
		if len(acls)+len(mqtt) > 0 {
			rules = append(rules, kernel.Rule{MQTT: mqtt, ACLs: kernel.NewACLs(acls...)})
		}
	}
	return rules
}

// copyRules returns rules that allow what a local user may do in a tenant, without referring
// to the user or its roles.
func (d *Directory) copyRules(user, tenant string) (rules []kernel.Rule) {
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

	var roles []string
	if u, ok := d.src.User(user); ok {
		roles = u.Roles
	}
	d.eachRole(roles, func(role *kernel.Role) {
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
			if !onlyDenies(&rules[i]) && !slices.ContainsFunc(rules[i].Topics, covers) {
				rules[i].Topics = append(slices.Clip(rules[i].Topics), kernel.TopicRule{Exchange: p.Exchange, Write: p.Write, Read: p.Read})
			}
		}
	})
	return rules
}
