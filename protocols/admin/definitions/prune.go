package definitions

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// PruneKinds are the values of Options.Prune. Rights are permissions, topic permissions, MQTT rules and ACLs.
var PruneKinds = []string{"users", "roles", "rights", "policies", "routes", "shovels", "bindings"}

// MigrationPrefix begins the names of the shovels that migrate from RabbitMQ.
const MigrationPrefix = "migrate."

// Configured has the users and roles that a node's configuration names. In Users and Roles, * matches any text.
type Configured struct {
	Admin        string
	Users, Roles []string
}

// Unlisted is an object that only the cluster has.
type Unlisted struct {
	Kind  string `json:"kind"`
	VHost string `json:"vhost,omitempty"`
	Name  string `json:"name"`
	// Prune is the value of prune that would delete the object. It is empty if the object is spared.
	Prune string `json:"prune,omitempty"`
	// Spared says why pruning does not delete the object.
	Spared string `json:"spared,omitempty"`
	// More counts further objects of the kind, which are left out of the list.
	More int `json:"more,omitempty"`
}

// Object names the object, and says how many further ones it stands for.
func (u *Unlisted) Object() string {
	if u.More > 0 {
		return fmt.Sprintf("%s (and %d more of its kind)", describeObject(u.Kind, u.VHost, u.Name), u.More)
	}
	return describeObject(u.Kind, u.VHost, u.Name)
}

// maxUnlisted limits the unlisted objects of one kind.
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
func (c *Changes) findUnlisted(ctx context.Context, f *File) {
	p := newPruner(c)
	last := map[*kind]int{} // the index in c.Unlisted
	listed := map[*kind]int{}
	list := func(id objectID, u Unlisted) {
		if listed[id.kind] == maxUnlisted {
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
		isAsked := isPruned || f.sections[o.section] != nil || (holdsMessages && len(c.options.Prune) > 0)
		if c.file.byID[o.objectID] != nil || !isAsked || !p.isDefinition(o) {
			continue
		}

		switch spared := p.whySpared(ctx, o); {
		case spared != "":
			list(o.objectID, Unlisted{Spared: spared})
		case isPruned:
			c.Changes = append(c.Changes, Change{
				Action: Delete,
				Kind:   o.kind.name,
				VHost:  o.vhost,
				Name:   o.name,
				id:     o.objectID,
				have:   o,
			})
		default:
			list(o.objectID, Unlisted{Prune: o.kind.prune})
		}
	}

	if slices.Contains(c.options.Prune, shovelKind.prune) {
		for _, spec := range p.undefinedShovels() {
			list(objectID{shovelKind, spec.Tenant, spec.Name}, Unlisted{Spared: p.whyShovelSpared(ctx, spec)})
		}
	}
}

// pruner decides which objects may be deleted.
type pruner struct {
	*Changes
	otherTenants []string // that the file does not name

	// These three maps are keyed by user name.
	inside    map[string]bool   // has rights in the file's tenants
	elsewhere map[string]string // another tenant in which it has rights
	needed    map[string]string // an object of the file that needs the user

	heldRoles   map[string]bool // by users of the file
	callerRoles []string

	shovelQueues map[objectKey]bool
}

func newPruner(c *Changes) *pruner {
	p := &pruner{
		Changes:   c,
		inside:    map[string]bool{},
		elsewhere: map[string]string{},
		needed:    map[string]string{},
		heldRoles: map[string]bool{},

		shovelQueues: shovelQueues(c.b),
	}
	p.otherTenants = slices.DeleteFunc(tenantNames(c.b), func(name string) bool { return c.tenants[name] })

	hasRights := func(user, tenant string) {
		if c.tenants[tenant] {
			p.inside[user] = true
		} else {
			p.elsewhere[user] = tenant
		}
	}
	for _, permission := range c.b.Permissions() {
		hasRights(permission.User, permission.Tenant)
	}
	for _, permission := range c.b.TopicPermissions() {
		hasRights(permission.User, permission.Tenant)
	}
	for _, set := range c.b.RuleSets() {
		hasRights(set.User, set.Tenant)
	}

	// A queue, a binding and a policy outlive their owner.
	needsUser := []*kind{
		permissionKind, topicPermissionKind, mqttRulesKind, aclsKind, quotasKind, exchangeLogKind, routeKind, shovelKind,
	}
	for _, o := range c.file.objects {
		if slices.Contains(needsUser, o.kind) {
			p.needed[o.text("user")] = describeObject(o.kind.name, o.vhost, o.name)
		}
		roles, _ := o.given["roles"].(*[]string)
		if roles != nil {
			for _, role := range *roles {
				p.heldRoles[role] = true
			}
		}
	}

	if grant := c.options.Caller.Grant; grant != nil {
		p.callerRoles = grant.Roles
	} else if u, err := c.b.User(c.options.Caller.User); err == nil {
		p.callerRoles = u.Roles
	}
	return p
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
		return !isPredeclared(o.name)
	case topicKind:
		t, ok := p.b.Status.Topic(o.vhost, kernel.Plain, o.name)
		return ok && t.Log
	}
	return true
}

const (
	sparedForCaller = "it gives you your access"
	sparedForConfig = "the node's configuration names it"
)

// whySpared returns why an object that only the cluster has is not deleted, or "".
func (p *pruner) whySpared(ctx context.Context, o *object) string {
	switch o.kind {
	case queueKind, topicKind:
		return "it can hold messages"
	case userKind:
		return p.whyUserSpared(o.name)
	case roleKind:
		return p.whyRoleSpared(o.name)
	case permissionKind, topicPermissionKind, mqttRulesKind, aclsKind:
		return p.whyRightsSpared(o)
	case bindingKind:
		destination := o.text("destination")
		isOwn := p.file.byID[objectID{queueKind, o.vhost, destination}] != nil ||
			p.file.byID[objectID{topicKind, o.vhost, destination}] != nil
		if o.text("destination_type") != "queue" || !isOwn {
			return "its destination is no queue or topic of the file"
		}
	case shovelKind:
		if spec, ok := p.b.Shovels.Get(o.vhost, o.name); ok {
			return p.whyShovelSpared(ctx, spec)
		}
	}

	if o.kind.prune == "" {
		return "its kind is never pruned"
	}
	return ""
}

// isNamed reports whether the configuration names a user or role. A lone * is ignored, because it names nobody in
// particular.
func isNamed(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return pattern != "*" && access.MatchAny([]string{pattern}, name)
	})
}

func (p *pruner) whyUserSpared(name string) string {
	switch configured := p.options.Configured; {
	case name == p.options.Caller.User:
		return sparedForCaller
	case name == configured.Admin || isNamed(configured.Users, name):
		return sparedForConfig
	case p.needed[name] != "":
		return "the file still has its " + p.needed[name]
	case len(p.otherTenants) == 0:
		return ""
	}

	u, _ := p.b.User(name) // a deleted user has no rights
	inside, elsewhere := p.inside[name], p.elsewhere[name]
	if reachesAllTenants(u.Tags) {
		elsewhere = p.otherTenants[0]
	}
	for _, role := range u.Roles {
		roleInside, roleElsewhere := p.reachOf(role)
		inside = inside || roleInside
		if roleElsewhere != "" {
			elsewhere = roleElsewhere
		}
	}
	return whyOutOfScope(inside, elsewhere)
}

func (p *pruner) whyRoleSpared(name string) string {
	switch {
	case slices.Contains(p.callerRoles, name):
		return sparedForCaller
	case isNamed(p.options.Configured.Roles, name):
		return sparedForConfig
	case p.heldRoles[name]:
		return "a user of the file has it"
	case len(p.otherTenants) == 0:
		return ""
	}
	return whyOutOfScope(p.reachOf(name))
}

func whyOutOfScope(inside bool, elsewhere string) string {
	switch {
	case elsewhere != "":
		return fmt.Sprintf("it has rights in vhost '%s', which is not in the file", elsewhere)
	case !inside:
		return "it has no rights in the file's tenants, so it may belong to another"
	}
	return ""
}

// reachesAllTenants reports whether tags give rights in tenants in which their user has no permissions.
func reachesAllTenants(tags []string) bool {
	return slices.Contains(tags, kernel.TagAdministrator) || slices.Contains(tags, kernel.TagMonitoring)
}

// reachOf reports whether a role has rights in the file's tenants, and names another tenant in which it has some.
func (p *pruner) reachOf(name string) (inside bool, elsewhere string) {
	role, _ := p.b.Role(name) // a deleted role has no rights
	if reachesAllTenants(role.Tags) {
		return true, p.otherTenants[0]
	}

	var patterns []string
	for _, rule := range role.Rules {
		patterns = append(patterns, rule.Tenant)
	}
	for tenant := range p.tenants {
		inside = inside || access.MatchAny(patterns, tenant)
	}
	if i := slices.IndexFunc(p.otherTenants, func(tenant string) bool { return access.MatchAny(patterns, tenant) }); i >= 0 {
		elsewhere = p.otherTenants[i]
	}
	return inside, elsewhere
}

func (p *pruner) whyRightsSpared(o *object) string {
	caller := p.options.Caller
	switch user := o.text("user"); {
	case user == caller.User:
		return sparedForCaller
	case user == p.options.Configured.Admin:
		return "the node's configuration names its user"
	}
	return ""
}

// undefinedShovels returns the unfinished moves and migrations, which no export has.
func (p *pruner) undefinedShovels() (list []*shovel.Spec) {
	for _, tenant := range tenantNames(p.b) {
		if p.tenants[tenant] {
			list = append(list, p.b.Shovels.List(tenant)...)
		}
	}
	return slices.DeleteFunc(list, func(spec *shovel.Spec) bool { return spec.Parameters != nil || spec.Result != nil })
}

func (p *pruner) whyShovelSpared(ctx context.Context, spec *shovel.Spec) string {
	switch {
	case spec.Migration != nil || strings.HasPrefix(spec.Name, MigrationPrefix):
		return "it belongs to a migration"
	case spec.Parameters == nil || (spec.IsMove() && spec.Result == nil):
		return "it is a move"
	case spec.Result != nil:
		return ""
	}

	switch backlog := p.backlogOf(ctx, spec); {
	case backlog > 0:
		return fmt.Sprintf("it has a backlog (messages: %d)", backlog)
	case backlog < 0:
		return "its backlog is unknown"
	}
	return ""
}

// backlogOf returns the number of messages that wait for a shovel, or -1 if some may wait.
func (p *pruner) backlogOf(ctx context.Context, spec *shovel.Spec) (backlog int64) {
	var groups []status.ShareGroup
	source := p.b.Shovels.SourceQueue(spec)
	if q, exists := p.b.Status.Queue(source.Tenant, source.Name); exists {
		groups = append(groups, q)
	}

	p.b.Status.MeasureShareGroups(ctx, groups, nil)
	for _, g := range groups {
		if g.Stats == nil {
			return -1
		}
		backlog += g.Count(statuspb.Ready) + g.Count(statuspb.Unacked)
	}
	if backlog > 0 || !spec.Source.Remote() {
		return backlog
	}

	// Only a running shovel knows what waits at another broker. A queue or topic there keeps its messages without the
	// shovel, whereas a subscription is abandoned.
	state := p.b.Shovels.Describe(ctx, []*shovel.Spec{spec})[0]
	hasSubscription := spec.Source.Exchange != nil || spec.Source.Protocol == shovel.MQTT
	if hasSubscription && state.State != shovel.Running { // MQTT never reports a length, but a running shovel takes what comes
		return state.Lag
	}
	return max(state.Lag, 0)
}
