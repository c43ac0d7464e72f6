package definitions

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// PruneKinds are the values of Options.Prune. Rights are permissions, topic permissions, MQTT rules and ACLs. Routes
// and shovels are never deleted, but count as differences.
var PruneKinds = []string{"users", "roles", "rights", "policies", "routes", "shovels", "bindings"}

// MigrationPrefix begins the names of the shovels that migrate from RabbitMQ.
const MigrationPrefix = "migrate."

// Configured has the users and roles that a node's configuration names. In Users and Roles, * matches any text.
type Configured struct {
	Admin        string
	Users, Roles []string
	TopicService TopicService
}

// maxUnlisted limits the unlisted objects of one kind, apart from those that count as differences.
const maxUnlisted = 1000

func checkPrune(words []string, tenant string) error {
	for _, word := range words {
		switch {
		case word == "queues" || word == "topics":
			return invalid(word + " are never pruned, because they hold messages")
		case !slices.Contains(PruneKinds, word):
			return invalid(fmt.Sprintf("cannot prune %.64q; the kinds are %s", word, strings.Join(PruneKinds, ", ")))
		case tenant != "" && slices.Contains([]string{"users", "roles", "rights"}, word):
			return invalid("the definitions of a single tenant have no " + word + " to prune")
		}
	}
	return nil
}

// findUnlisted turns the objects that only the cluster has into deletions, or lists them. If the file omits a whole
// section, the objects of that section are considered only if their kind is pruned. Queues and topics are also listed
// if any other kind is pruned.
func (c *Changes) findUnlisted(f *File) {
	p := newPruner(c)
	last := map[*kind]int{} // the index in c.Unlisted
	listed := map[*kind]int{}
	list := func(id objectID, u api.UnlistedObject) {
		if listed[id.kind] >= maxUnlisted && u.Command == "" {
			c.Unlisted[last[id.kind]].More++
			return
		}
		u.Kind, u.VHost, u.Name = id.kind.name, id.vhost, id.name
		listed[id.kind]++
		last[id.kind] = len(c.Unlisted)
		c.Unlisted = append(c.Unlisted, u)
	}

	for _, o := range c.cluster.objects {
		isPruned := slices.Contains(c.options.Prune, o.kind.prune)
		holdsMessages := o.kind == queueKind || o.kind == topicKind
		hasSection := f.sections[o.section] != nil || f.sections[o.kind.section] != nil
		isAsked := isPruned || hasSection || (holdsMessages && len(c.options.Prune) > 0)
		if c.file.byID[o.objectID] != nil || !isAsked || !p.isDefinition(o) {
			continue
		}

		switch spared, counts := p.whySpared(o); {
		case spared != "" && counts && isPruned:
			list(o.objectID, api.UnlistedObject{Spared: spared, Command: kernel.Command(o.vhost, []string{o.kind.name, "delete"}, o.name)})
		case spared != "":
			list(o.objectID, api.UnlistedObject{Spared: spared})
		case isPruned:
			c.list = append(c.list, newChange(api.ActionDelete, o))
		default:
			list(o.objectID, api.UnlistedObject{Prune: o.kind.prune})
		}
	}

	for _, tenant := range slices.Sorted(maps.Keys(c.tenants)) {
		for _, spec := range c.b.Shovels.List(tenant) {
			isInNoExport := spec.Parameters == nil && spec.Result == nil
			if isInNoExport && slices.Contains(c.options.Prune, shovelKind.prune) {
				list(objectID{shovelKind, tenant, spec.Name}, api.UnlistedObject{Spared: whyNoDifference(spec)})
			}
		}
	}
}

// pruner decides which objects may be deleted.
type pruner struct {
	*Changes
	// isUsedElsewhere has the tenants that the file does not name. The value is false only for an unused "/".
	isUsedElsewhere map[string]bool

	rights  map[string][]string // by user: the tenants in which the user itself has or gets rights
	needed  map[string]string   // by user: an object of the file that needs the user
	holders map[string][]string // by role: the users who will have it

	shovelQueues map[objectKey]bool
}

func newPruner(c *Changes) *pruner {
	p := &pruner{
		Changes:         c,
		isUsedElsewhere: map[string]bool{},
		rights:          map[string][]string{},
		needed:          map[string]string{},
		holders:         map[string][]string{},
		shovelQueues:    shovelQueues(c.b),
	}
	for _, name := range tenantNames(c.b) {
		if !c.tenants[name] {
			p.isUsedElsewhere[name] = name != kernel.DefaultTenant || hasObjects(c.b, name)
		}
	}

	for _, v := range c.b.Permissions() {
		p.rights[v.User] = append(p.rights[v.User], v.Tenant)
	}
	for _, v := range c.b.TopicPermissions() {
		p.rights[v.User] = append(p.rights[v.User], v.Tenant)
	}
	for _, v := range c.b.RuleSets() {
		p.rights[v.User] = append(p.rights[v.User], v.Tenant)
	}
	for _, o := range c.file.objects {
		if o.user != "" {
			p.needed[o.user] = api.DescribeObject(o.kind.name, o.vhost, o.name)
			p.rights[o.user] = append(p.rights[o.user], o.vhost)
		}
	}

	for _, o := range slices.Concat(c.file.objects, c.cluster.objects) {
		if u, ok := o.value.(*userEntry); ok && len(*u.Roles) > 0 && p.willHaveUser(o) {
			for _, role := range *u.Roles {
				p.holders[role] = append(p.holders[role], u.Name)
			}
		}
	}
	return p
}

// hasObjects reports whether a tenant has a queue, a topic, a stored subscription, an exchange or a shovel.
func hasObjects(b *Cluster, tenant string) (found bool) {
	b.View.State().TopicsOf(tenant, func(*kernel.Topic) { found = true })
	isDeclared := func(x kernel.Exchange) bool { return !catalog.Predeclared(x.Name) }
	return found || slices.ContainsFunc(b.Status.Exchanges(tenant), isDeclared) || len(b.Shovels.List(tenant)) > 0
}

// willHaveUser reports whether a user of the file or of the cluster will exist in that form.
func (p *pruner) willHaveUser(o *object) bool {
	if listed := p.file.byID[o.objectID]; listed != nil {
		return listed == o
	}
	spared, _ := p.whyUserSpared(valueOf[userEntry](o))
	return spared != "" || !slices.Contains(p.options.Prune, userKind.prune)
}

// isDefinition reports whether an object that only the cluster has should be listed or pruned. It excludes quotas,
// objects that the broker or a shovel has created, and other tenants if the file is restricted to one.
func (p *pruner) isDefinition(o *object) bool {
	switch o.kind {
	case quotasKind:
		return false
	case queueKind:
		return !p.shovelQueues[objectKey{o.vhost, o.name}]
	case bindingKind:
		return !p.shovelQueues[objectKey{o.vhost, o.text("destination")}]
	case vhostKind:
		return p.file.tenant == ""
	case exchangeKind:
		return !catalog.Predeclared(o.name)
	case topicKind:
		t, ok := p.b.Status.Topic(o.vhost, kernel.Plain, o.name)
		return ok && t.Log
	}
	return true
}

const (
	sparedForBacklog = "it can have a backlog"
	sparedForCaller  = "it gives you your access"
	sparedForConfig  = "the node's configuration names it"
)

// whySpared returns why an object that only the cluster has is not deleted, or "". counts says that the object is a
// difference if its kind is pruned.
func (p *pruner) whySpared(o *object) (reason string, counts bool) {
	switch v := o.value.(type) {
	case *queueEntry, *Topic:
		return "it can hold messages", false
	case *userEntry:
		return p.whyUserSpared(v)
	case *api.RoleDefinition:
		return p.whyRoleSpared(v.Name)
	case *bindingEntry:
		lists := func(k *kind) bool { return p.file.byID[objectID{k, o.vhost, v.Destination}] != nil }
		isListed := lists(queueKind) || lists(topicKind)
		if v.Type == "exchange" {
			isListed = lists(exchangeKind)
		}
		if !isListed {
			return "its destination is not in the file", false
		}
	case *api.RouteDefinition:
		return sparedForBacklog, true
	case *parameterEntry:
		if spec, ok := p.b.Shovels.Get(o.vhost, o.name); ok && whyNoDifference(spec) != "" {
			return whyNoDifference(spec), false
		}
		return sparedForBacklog, true
	}

	switch isRight := o.kind.prune == "rights"; {
	case o.kind.prune == "":
		return "its kind is never pruned", false
	case isRight && o.user == p.options.Caller.User:
		return sparedForCaller, false
	case isRight && o.user == p.options.Configured.Admin:
		return "the node's configuration names its user", false
	}
	return "", false
}

// isNamed reports whether the configuration names a user or role. A lone * is ignored, because it names nobody in
// particular.
func isNamed(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return pattern != "*" && access.MatchAny([]string{pattern}, name)
	})
}

func (p *pruner) whyUserSpared(u *userEntry) (reason string, counts bool) {
	reason, counts = p.whyOutOfScope(p.rights[u.Name], *u.Tags, *u.Roles)
	switch configured := p.options.Configured; {
	case u.Name == p.options.Caller.User:
		return sparedForCaller, false
	case u.Name == configured.Admin || isNamed(configured.Users, u.Name):
		return sparedForConfig, false
	case p.needed[u.Name] != "":
		reason = "the file still has its " + p.needed[u.Name]
	case slices.Contains(p.options.Prune, "rights"): // only its tags and roles remain in the file's tenants
		_, counts = p.whyOutOfScope(nil, *u.Tags, *u.Roles)
	}
	return reason, counts
}

func (p *pruner) whyRoleSpared(name string) (reason string, counts bool) {
	reason, counts = p.whyOutOfScope(nil, nil, []string{name})
	switch caller, holders := p.options.Caller, p.holders[name]; {
	case slices.Contains(holders, caller.User) || (caller.Grant != nil && slices.Contains(caller.Grant.Roles, name)):
		return sparedForCaller, false
	case isNamed(p.options.Configured.Roles, name):
		return sparedForConfig, false
	case len(holders) > 0:
		reason = "users still have it: " + ListNames(holders)
	}
	return reason, counts
}

// whyOutOfScope decides whether a user or role that the file lacks may belong to the file of other tenants, and so must
// not be deleted. The arguments describe its rights: the tenants in which it has rights of its own, its tags and its roles.
// reason says why it may belong to another file, and is "" if nothing suggests that. inside reports whether it has rights
// in a tenant of this file.
func (p *pruner) whyOutOfScope(tenants, tags, roles []string) (reason string, inside bool) {
	var patterns []string
	for _, name := range roles {
		role, _ := p.b.Role(name) // a deleted role has no rights
		tags = slices.Concat(tags, role.Tags)
		for _, rule := range role.Rules {
			patterns = append(patterns, rule.Tenant)
		}
	}
	reachesAll := slices.Contains(tags, kernel.TagAdministrator) || slices.Contains(tags, kernel.TagMonitoring)
	reaches := func(tenant string) bool {
		return reachesAll || slices.Contains(tenants, tenant) || access.MatchAny(patterns, tenant)
	}

	inside = reachesAll
	for tenant := range p.tenants {
		inside = inside || reaches(tenant)
	}

	// MQTT clients need no objects, so a tenant is also in use by a holder who has rights only there.
	elsewhere := ""
	for tenant, isUsed := range p.isUsedElsewhere {
		if reaches(tenant) && (isUsed || !inside) {
			elsewhere = max(elsewhere, tenant)
		} else if isUsed && !inside {
			reason = "it has no rights in the file's tenants, so it may belong to another"
		}
	}
	if elsewhere != "" {
		reason = fmt.Sprintf("it has rights in vhost '%s', which is not in the file", elsewhere)
	}
	return reason, inside
}

// whyNoDifference decides about a shovel that the cluster has and the file lacks. Such a shovel normally counts as a
// difference between the two, and the result is then "". A move or the shovel of a migration is temporary work that a file
// is not expected to list, so it does not count. The result is then the reason, as it is shown to the user.
func whyNoDifference(spec *shovel.Spec) string {
	switch {
	case spec.Migration != nil || strings.HasPrefix(spec.Name, MigrationPrefix):
		return "it belongs to a migration"
	case spec.Parameters == nil || (spec.IsMove() && spec.Result == nil):
		return "it is a move"
	}
	return ""
}
