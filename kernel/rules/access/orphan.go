package access

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// An owner is a name, and a later user may have the same name. The deletion of a user therefore gives each of
// the user's objects an orphaned owner. An orphaned owner has no access to any tenant, so it allows nothing.
// It holds a copy of the rules that limited the object, so the deletion lifts no denial. The rules of
// kernel.AnyUser apply to an orphaned owner as to anyone.
//
// For example, alice has "deny read mqtt dev/1" and a binding of "dev/#". After alice is deleted, the binding
// still omits "dev/1", whatever the rules of a new user named alice are.

// maxOrphanBytes limits the copies of rules that one deletion of users stores, so that the deletion always
// fits in one command.
const maxOrphanBytes = 32 << 20

// Orphan returns an orphaned owner with a user's name and the rules that limit the owner's object.
func Orphan(user string, rules []kernel.Rule) kernel.Owner {
	return OwnerOf(kernel.Identity{User: user, Grant: &kernel.Grant{Rules: rules}})
}

// denyAll takes the place of a copy of rules that is too large. The object that gets denyAll stops.
var denyAll = []kernel.Rule{{
	Tenant: AnyTenant,
	ACLs: kernel.NewACLs(
		kernel.ACL{Deny: true, Resource: kernel.ResourceExchange, Operation: kernel.OpAll, Name: kernel.AnyName},
		kernel.ACL{Deny: true, Resource: kernel.ResourceQueue, Operation: kernel.OpAll, Name: kernel.AnyName},
	),
}}

// Departure gives the objects of local users their next owners when those users are deleted or disabled. Its methods
// return any other owner unchanged. It is not safe for concurrent use.
type Departure struct {
	dir     *Directory // before the change
	users   map[string]bool
	deleted bool

	declarers map[authorKey]kernel.Owner
	bytes     int // of the owners so far
}

// Departure returns the departure of a user from d. A user who is only disabled still owns the objects that
// do not get a kept owner.
func (d *Directory) Departure(user string, deleted bool) *Departure {
	return d.Departures([]string{user}, deleted)
}

// Departures is Departure for several users in one command.
func (d *Directory) Departures(users []string, deleted bool) *Departure {
	p := &Departure{dir: d, users: map[string]bool{}, deleted: deleted, declarers: map[authorKey]kernel.Owner{}}
	for _, user := range users {
		p.users[user] = user != ""
	}
	return p
}

// Deletes reports whether owner is a departing user, and that user is deleted rather than disabled.
func (p *Departure) Deletes(owner kernel.Owner) bool {
	return p.deleted && p.users[owner.User()] && owner == kernel.NewOwner(owner.User())
}

// Transfer returns the next owner of an exchange log, a route or a local shovel in some tenants; see Directory.Keep.
func (p *Departure) Transfer(owner kernel.Owner, tenants ...string) kernel.Owner {
	if !p.users[owner.User()] {
		return owner
	}

	kept, ok := p.dir.Keep(owner, tenants...)
	switch {
	case ok:
		return kept
	case IsKept(owner): // the denials that end with the user do not fit
		return Orphan(owner.User(), nil)
	}
	return p.Stop(owner)
}

// Stop returns the next owner of an object that stops with its user.
func (p *Departure) Stop(owner kernel.Owner) kernel.Owner {
	if p.Deletes(owner) {
		return Orphan(owner.User(), nil)
	}
	return owner
}

// Binding returns the next owner of a binding. Under that owner, the binding carries the same messages as
// now. byRule is set if only an MQTT rule allowed the binding.
func (p *Departure) Binding(owner kernel.Owner, tenant string, b kernel.Binding, byRule bool) kernel.Owner {
	if !p.Deletes(owner) {
		return owner
	}

	fromMQTT := b.Exchange == kernel.ExchangeTopic
	prefix := literalPrefix(b.Key)
	rules := p.copyOf(owner, tenant, fromMQTT, func(rule kernel.Rule) (part kernel.Rule) {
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
	return p.charge(Orphan(owner.User(), rules))
}

// literalPrefix returns a prefix of the routing keys of all topics that a filter or binding key matches. For
// example, "dev/a/+/cmd" gives "dev.a".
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

	next, ok := p.declarers[authorKey{owner, tenant}]
	if !ok {
		hasMQTTRules := p.dir.Author(owner, tenant).rules.HasMQTTRules()
		next = Orphan(owner.User(), p.copyOf(owner, tenant, hasMQTTRules, func(rule kernel.Rule) kernel.Rule {
			denials := slices.DeleteFunc(slices.Collect(rule.ACLs.All()), func(acl kernel.ACL) bool { return !acl.Deny })
			return kernel.Rule{MQTT: rule.MQTT, ACLs: kernel.NewACLs(denials...)}
		}))
		p.declarers[authorKey{owner, tenant}] = next
	}
	return p.charge(next)
}

// copyOf applies part to each of the user's rules in a tenant, and returns the results that are not empty.
// With forMQTT, the MQTT rules of kernel.AnyUser allow as much for the copy as for the user.
func (p *Departure) copyOf(owner kernel.Owner, tenant string, forMQTT bool, part func(kernel.Rule) kernel.Rule) []kernel.Rule {
	var rules []kernel.Rule
	givesAccess := false
	for _, whole := range p.dir.copyRules(owner.User(), tenant) {
		rule := part(whole)
		if rule.Read != "" || len(rule.MQTT)+rule.ACLs.Len() > 0 {
			rule.Tenant = AnyTenant
			rules = append(rules, rule)
			givesAccess = givesAccess || !onlyDenies(&rule)
		}
	}

	if forMQTT && !givesAccess && p.dir.Author(owner, tenant).rules.hasAccess() {
		rules = append(rules, kernel.Rule{Tenant: AnyTenant})
	}
	return rules
}

// charge counts an orphaned owner against the limits on size, and returns that owner. Beyond the limits it
// returns an owner that is denied everything.
func (p *Departure) charge(owner kernel.Owner) kernel.Owner {
	size := len(owner.Subject())
	if size > maxKeptSubject || p.bytes+size > maxOrphanBytes {
		return Orphan(owner.User(), denyAll)
	}
	p.bytes += size
	return owner
}
