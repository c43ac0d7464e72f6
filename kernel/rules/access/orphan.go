package access

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// An owner is a name, and a later user may have the same one. The deletion of a user therefore gives each of its
// objects an orphaned owner. That has no access to any tenant, so it allows nothing. It holds a copy of the rules
// that limited the object, so the deletion lifts no denial. The rules of kernel.AnyUser apply to it as to anyone.

// maxOrphanBytes limits the copies that the deletion of one user stores, so that it always fits in one command.
const maxOrphanBytes = 32 << 20

// Orphan returns the orphaned owner with a name and the rules that limit it.
func Orphan(user string, rules []kernel.Rule) kernel.Owner {
	return OwnerOf(kernel.Identity{User: user, Grant: &kernel.Grant{Rules: rules}})
}

// denyAll takes the place of a copy that is too large. Its object stops.
var denyAll = []kernel.Rule{{
	Tenant: AnyTenant,
	ACLs: kernel.NewACLs(
		kernel.ACL{Deny: true, Resource: kernel.ResourceExchange, Operation: kernel.OpAll, Name: kernel.AnyName},
		kernel.ACL{Deny: true, Resource: kernel.ResourceQueue, Operation: kernel.OpAll, Name: kernel.AnyName},
	),
}}

// Departure gives the objects of a local user their next owners when that user is deleted or disabled. Its methods
// return any other owner unchanged. It is not safe for concurrent use.
type Departure struct {
	dir     *Directory // before the change
	user    string
	deleted bool

	declarers map[string]kernel.Owner // by tenant
	bytes     int                     // of the owners so far
}

// Departure returns the departure of a user from d. A user who is only disabled still owns what is not kept.
func (d *Directory) Departure(user string, deleted bool) *Departure {
	return &Departure{dir: d, user: user, deleted: deleted, declarers: map[string]kernel.Owner{}}
}

// DepartureTo returns the departure of an owner's user, if a change from d to next deletes it. Otherwise the result
// changes no owner.
func (d *Directory) DepartureTo(next *Directory, owner kernel.Owner) *Departure {
	_, existed := d.User(owner.User())
	if _, exists := next.User(owner.User()); exists || !existed {
		return &Departure{}
	}
	return d.Departure(owner.User(), true)
}

// Deletes reports whether owner is the user, and that is deleted.
func (p *Departure) Deletes(owner kernel.Owner) bool {
	return p.deleted && owner == kernel.NewOwner(p.user)
}

// Transfer returns the next owner of an exchange log, a route or a local shovel in some tenants; see Directory.Keep.
func (p *Departure) Transfer(owner kernel.Owner, tenants ...string) kernel.Owner {
	if p.user == "" || owner.User() != p.user {
		return owner
	}

	kept, ok := p.dir.Keep(owner, tenants...)
	switch {
	case ok:
		return kept
	case IsKept(owner): // the denials that end with the user do not fit
		return Orphan(p.user, nil)
	}
	return p.Stop(owner)
}

// Stop returns the next owner of an object that stops with its user.
func (p *Departure) Stop(owner kernel.Owner) kernel.Owner {
	if p.Deletes(owner) {
		return Orphan(p.user, nil)
	}
	return owner
}

// Binding returns the next owner of a binding, with which that carries what it carries now. byRule is as for
// Author.Message.
func (p *Departure) Binding(owner kernel.Owner, tenant string, b kernel.Binding, byRule bool) kernel.Owner {
	if !p.Deletes(owner) {
		return owner
	}

	fromMQTT := b.Exchange == kernel.ExchangeTopic
	prefix := literalPrefix(b.Key)
	rules := p.copyOf(tenant, fromMQTT, func(rule kernel.Rule) (part kernel.Rule) {
		if byRule { // a pattern may have taken the place of the MQTT rule
			part = kernel.Rule{Read: rule.Read, Topics: rule.Topics}
		}

		var acls []kernel.ACL
		for acl := range rule.ACLs.Matching(kernel.ResourceExchange, b.Exchange) {
			if (acl.Deny || byRule) && implies(*acl, kernel.OpRead) {
				acls = append(acls, *acl)
			}
		}
		part.ACLs = kernel.NewACLs(acls...)

		for _, mqtt := range rule.MQTT {
			other := literalPrefix(mqtt.Filter)
			mayOverlap := strings.HasPrefix(prefix, other) || strings.HasPrefix(other, prefix)
			if fromMQTT && mayOverlap && mqtt.Actions.Has(kernel.Read) {
				part.MQTT = append(part.MQTT, mqtt)
			}
		}
		return part
	})
	return p.charge(Orphan(p.user, rules))
}

// literalPrefix returns a text with which the routing key of every topic begins that a filter or binding key matches.
func literalPrefix(filter string) string {
	if i := strings.IndexAny(filter, "+#*{"); i >= 0 {
		filter = filter[:i]
	}
	return strings.TrimRight(strings.ReplaceAll(filter, "/", "."), ".")
}

// Declarer returns the next owner of a policy, or of the dead letters of a queue.
func (p *Departure) Declarer(owner kernel.Owner, tenant string) kernel.Owner {
	if !p.Deletes(owner) {
		return owner
	}

	next, ok := p.declarers[tenant]
	if !ok {
		hasMQTTRules := p.dir.Author(owner, tenant).rules.HasMQTTRules()
		next = Orphan(p.user, p.copyOf(tenant, hasMQTTRules, func(rule kernel.Rule) kernel.Rule {
			denials := slices.DeleteFunc(slices.Collect(rule.ACLs.All()), func(acl kernel.ACL) bool { return !acl.Deny })
			return kernel.Rule{MQTT: rule.MQTT, ACLs: kernel.NewACLs(denials...)}
		}))
		p.declarers[tenant] = next
	}
	return p.charge(next)
}

// copyOf returns the parts of the user's rules in a tenant that are not empty. With forMQTT, the MQTT rules of
// kernel.AnyUser allow as much for the copy as for the user.
func (p *Departure) copyOf(tenant string, forMQTT bool, part func(kernel.Rule) kernel.Rule) (rules []kernel.Rule) {
	givesAccess := false
	for _, whole := range p.dir.copyRules(p.user, tenant) {
		rule := part(whole)
		if rule.Read != "" || len(rule.MQTT)+rule.ACLs.Len() > 0 {
			rule.Tenant = AnyTenant
			rules = append(rules, rule)
			givesAccess = givesAccess || !onlyDenies(&rule)
		}
	}

	if forMQTT && !givesAccess && p.dir.Author(kernel.NewOwner(p.user), tenant).rules.hasAccess() {
		rules = append(rules, kernel.Rule{Tenant: AnyTenant})
	}
	return rules
}

// charge returns an orphaned owner if it is within the limits, and otherwise one that is denied everything.
func (p *Departure) charge(owner kernel.Owner) kernel.Owner {
	size := len(owner.Subject())
	if size > maxKeptSubject || p.bytes+size > maxOrphanBytes {
		return Orphan(p.user, denyAll)
	}
	p.bytes += size
	return owner
}
