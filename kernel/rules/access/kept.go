package access

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// When an administrator is deleted or disabled, the administrator's exchange logs, routes and local shovels
// go on. Each gets a kept owner, which holds a copy of the user's rules. Such an object never does more than
// the user could at that moment. Denials that are later added under the user's name, or for all users, apply
// to the object too.

// AnyTenant is the tenant of a kept rule that applies in whichever tenant the object is.
const AnyTenant = "*"

// maxKeptSubject limits the subject of a kept owner in bytes, because each delayed message of the owner's
// object stores that subject.
const maxKeptSubject = 32 << 10

// IsAdministrator reports whether a local user has the administrator tag.
func (d *Directory) IsAdministrator(user string) bool {
	return slices.Contains(d.Tags(kernel.Identity{User: user}), kernel.TagAdministrator)
}

// IsKept reports whether an owner is a kept owner: one that is orphaned (see orphan.go), but still acts with the copy
// of an administrator's rules.
func IsKept(owner kernel.Owner) bool {
	if !owner.Orphaned() {
		return false
	}
	g := ParseSubject(owner.Subject(), "").Grant
	return g != nil && len(g.Tenants) > 0
}

// Keep returns the owner that an object gets when its user is deleted or disabled. tenants are those in which
// the object acts.
//
// If the user is an administrator, the new owner has a copy of the user's rules in those tenants. If the
// owner is already kept, the new owner also has the denials that would end with the user. ok is false if the
// object must stop, which includes a user with no rules or too many.
//
// With a single tenant, the copied rules apply in any tenant, so the caller must use them only in that one.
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

// StaysKept reports whether an object keeps its stored owner when it is imported again unchanged. That is so
// if the definitions still name the disabled administrator whose rules the stored owner has. With the
// imported owner, the object would stop.
func (d *Directory) StaysKept(stored, imported kernel.Owner, tenant string) bool {
	return IsKept(stored) && imported == kernel.NewOwner(stored.User()) && d.Rights(stored.User(), tenant, "") == nil
}

// KeptOwner returns an owner with a user's name and exactly these rules. Without rules, the result is the
// user of that name.
func KeptOwner(user string, rules []kernel.Rule) kernel.Owner {
	if len(rules) == 0 {
		return kernel.NewOwner(user)
	}
	return OwnerOf(kernel.Identity{User: user, Grant: &kernel.Grant{Rules: rules, Tenants: []string{AnyTenant}}})
}

// KeptRules returns the rules that KeptOwner or Orphan has put into an owner.
func KeptRules(owner kernel.Owner) []kernel.Rule {
	if g := ParseSubject(owner.Subject(), "").Grant; g != nil {
		return g.Rules
	}
	return nil
}

// addLaterDenials adds to the rules of a kept owner the current denials of the user with the same name.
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

// denialsOf returns a copy of the denials that a local user has in a tenant.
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
		if p.Exchange == kernel.ExchangeDefault { // it has no effect
			return
		}

		covers := func(t kernel.TopicRule) bool { return t.Exchange == p.Exchange || t.Exchange == kernel.AnyExchange }
		for i := range rules {
			if !onlyDenies(&rules[i]) && !slices.ContainsFunc(rules[i].Topics, covers) {
				rules[i].Topics = append(slices.Clip(rules[i].Topics), kernel.TopicRule{
					Exchange: p.Exchange,
					Write:    p.Write,
					Read:     p.Read,
				})
			}
		}
	})
	return rules
}
