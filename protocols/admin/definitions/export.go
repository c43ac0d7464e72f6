package definitions

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Section is one list of an export.
type Section struct {
	Name string
	// Each calls add with the JSON form of each object, sorted by tenant and name. It reads the current state.
	Each func(add func(any))
}

// Export returns the sections of an export in RabbitMQ's format. Whatever RabbitMQ would reject is in fields and
// sections that RabbitMQ ignores. Exclusive and server-named queues, the queues that shovels declare for themselves,
// and predeclared exchanges are left out.
//
// If tenant is not empty, the export has only that tenant's objects, without the tenant's name and without users
// and their rights. It can then be imported into any tenant.
func Export(b *Cluster, tenant string) []Section {
	if tenant != "" {
		e := newExporter(b, []string{tenant})
		e.onlyTenant = tenant
		return e.tenantSections()
	}

	e := newExporter(b, tenantNames(b))
	return append(e.accessSections(), e.tenantSections()...)
}

func tenantNames(b *Cluster) (names []string) {
	for _, t := range b.Topology.Tenants() {
		names = append(names, t.Name)
	}
	return names
}

// exporter describes the objects of some tenants.
type exporter struct {
	b          *Cluster
	tenants    []string // sorted
	selected   map[string]bool
	onlyTenant string // set for the export of one tenant
	// complete adds the objects that a file may name although no export has them, such as amq.topic. It also puts
	// all quotas and policies into Trivium's own sections, and not into RabbitMQ's.
	complete bool
	// shovelQueues are left out with their bindings. An imported copy of such a queue would outlive its shovel, and
	// would not follow changes to the shovel.
	shovelQueues map[objectKey]bool
}

func newExporter(b *Cluster, tenants []string) *exporter {
	e := &exporter{
		b:            b,
		tenants:      slices.Sorted(slices.Values(tenants)),
		selected:     map[string]bool{},
		shovelQueues: shovelQueues(b),
	}
	for _, name := range tenants {
		e.selected[name] = true
	}
	return e
}

// shovelQueues returns the queues that shovels declare for themselves, which may be in another tenant than the shovel.
func shovelQueues(b *Cluster) map[objectKey]bool {
	queues := map[objectKey]bool{}
	for _, tenant := range tenantNames(b) {
		for _, spec := range b.Shovels.List(tenant) {
			if q := b.Shovels.SourceQueue(spec); q.Own {
				queues[objectKey{q.Tenant, q.Name}] = true
			}
		}
	}
	return queues
}

func (e *exporter) accessSections() []Section {
	return []Section{
		{"users", e.users},
		{"vhosts", e.vhosts},
		{"permissions", e.permissions},
		{"topic_permissions", e.topicPermissions},
		{"mqtt_permissions", e.mqttPermissions},
		{"acls", e.acls},
		{"roles", e.roles},
		{"revoked_identities", e.revocations},
	}
}

func (e *exporter) tenantSections() []Section {
	return []Section{
		{"quotas", e.quotas},
		{"parameters", e.parameters},
		{"policies", e.portablePolicies},
		{"trivium_policies", e.ownPolicies},
		{"topics", e.topics},
		{"group_configs", e.groupConfigs},
		{"queues", e.queues},
		{"exchanges", e.exchanges},
		{"bindings", func(add func(any)) { e.bindings("bindings", add) }},
		{"topic_bindings", func(add func(any)) { e.bindings("topic_bindings", add) }},
		{"exchange_logs", e.exchangeLogs},
		{"routes", e.routes},
	}
}

// vhostField returns the value of an object's field vhost.
func (e *exporter) vhostField(tenant string) string {
	if e.onlyTenant != "" {
		return ""
	}
	return tenant
}

func (e *exporter) ownership(owner kernel.Owner, byRule bool) Ownership {
	return DescribeOwnership(e.b.View.Directory(), owner, byRule)
}

// users puts bcrypt and Mosquitto hashes into fields of their own. RabbitMQ, which rejects them, then imports the user
// without a password.
func (e *exporter) users(add func(any)) {
	for _, u := range e.b.Users() {
		d := userEntry{Name: u.Name, Limits: Limits(PortableLimits(u.Quotas))}
		d.Tags = new(api.Tags(orEmpty(u.Tags)))
		d.ExportedScram = auth.ExportScram(&u)
		if len(u.Roles) > 0 {
			d.Roles = &u.Roles
		}

		d.Hash, d.Algorithm = new(""), string(kernel.HashSHA256)
		switch hash := users.PasswordHash(&u); u.Password.Algorithm {
		case kernel.HashBcrypt:
			d.Bcrypt = hash
		case auth.HashMosquitto:
			d.Mosquitto = hash
		default:
			d.Hash, d.Algorithm = &hash, string(u.Password.Algorithm)
		}
		add(d)
	}
}

func (e *exporter) vhosts(add func(any)) {
	for _, t := range e.b.Topology.Tenants() {
		v := vhostEntry{Name: t.Name, VHostSettings: api.VHostSettings{Description: t.Description, Tags: orEmpty(t.Tags)}}
		v.Metadata = v.VHostSettings
		v.Metadata.DefaultType = t.DefaultQueueType.String()
		add(v)
	}
}

func (e *exporter) permissions(add func(any)) {
	for _, p := range e.b.Permissions() {
		if e.selected[p.Tenant] {
			add(api.Permission{User: p.User, VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read})
		}
	}
}

func (e *exporter) topicPermissions(add func(any)) {
	for _, p := range e.b.TopicPermissions() {
		if e.selected[p.Tenant] {
			add(api.TopicPermission{User: p.User, VHost: p.Tenant, Exchange: p.Exchange, Write: p.Write, Read: p.Read})
		}
	}
}

func (e *exporter) mqttPermissions(add func(any)) {
	for _, set := range e.b.RuleSets() {
		if e.selected[set.Tenant] && len(set.MQTT) > 0 {
			add(DescribeMQTTPermission(&set))
		}
	}
}

func (e *exporter) acls(add func(any)) {
	for _, set := range e.b.RuleSets() {
		if e.selected[set.Tenant] && set.ACLs.Len() > 0 {
			add(UserACLs{User: set.User, VHost: set.Tenant, Rules: DescribeACLs(set.ACLs)})
		}
	}
}

func (e *exporter) roles(add func(any)) {
	for _, r := range e.b.Roles() {
		add(DescribeRole(&r))
	}
}

func (e *exporter) revocations(add func(any)) {
	for _, r := range e.b.RevokedIdentities() {
		add(Revocation{Name: r.User})
	}
}

// ownQuotas are the quotas that only Trivium has. RabbitMQ would refuse the limits of a tenant or user that include
// them.
var ownQuotas = []string{
	kernel.QuotaMessageRate, kernel.QuotaByteRate, kernel.QuotaConsumeByteRate, kernel.QuotaStoredBytes, kernel.QuotaMemory,
}

// PortableLimits returns a copy, never nil, of those quotas of a tenant or local user that RabbitMQ has too.
func PortableLimits(q kernel.Quotas) kernel.Quotas {
	limits := q.With(nil)
	maps.DeleteFunc(limits, func(name string, _ int64) bool { return slices.Contains(ownQuotas, name) })
	return limits
}

// quotas lists the quotas that RabbitMQ's sections have no place for.
func (e *exporter) quotas(add func(any)) {
	e.b.Quotas.Each(func(scope quota.Scope, q kernel.Quotas) {
		isOfAllTenants := scope.Tenant == "" && e.onlyTenant == ""
		if !e.selected[scope.Tenant] && !isOfAllTenants {
			return
		}

		if isPortable := scope.NeedsUser() || (scope.User == "" && !scope.EachUser); isPortable && !e.complete {
			q = q.With(nil)
			maps.DeleteFunc(q, func(name string, _ int64) bool { return !slices.Contains(ownQuotas, name) })
		}
		scope.Tenant = e.vhostField(scope.Tenant)
		if len(q) > 0 {
			add(Quotas{QuotaScope: DescribeScope(scope), Limits: Limits(q)})
		}
	})
}

// portable returns a copy of the settings whose definition is not nil and has no keys that RabbitMQ rejects. A policy
// with such keys is exported twice: without them for RabbitMQ, and in full as one of the trivium_policies.
func portable(s *api.PolicySettings) api.PolicySettings {
	definition := maps.Clone(*cmp.Or(s.Definition, &fieldtable.Object{}))
	maps.DeleteFunc(definition, func(key string, _ any) bool { return queuesettings.IsExtension(key) })
	return api.PolicySettings{
		Pattern:    s.Pattern,
		ApplyTo:    s.ApplyTo,
		Definition: &definition,
		Priority:   s.Priority,
	}
}

func (e *exporter) policies(operator bool) (list []policyEntry) {
	for _, p := range e.b.Topology.Policies() {
		if e.selected[p.Tenant] && p.Operator == operator {
			definition := fieldtable.Object(fieldtable.ObjectOf(p.Definition))
			settings := api.PolicySettings{
				Pattern:    &p.Pattern,
				ApplyTo:    string(p.ApplyTo),
				Definition: &definition,
				Priority:   api.Int(p.Priority),
			}
			list = append(list, policyEntry{p.Name, e.vhostField(p.Tenant), api.Bool(operator), settings, e.ownership(p.Author, false)})
		}
	}
	return list
}

func (e *exporter) portablePolicies(add func(any)) {
	for _, p := range e.policies(false) {
		p.PolicySettings = portable(&p.PolicySettings)
		if len(*p.Definition) > 0 && !e.complete {
			add(p)
		}
	}
}

func (e *exporter) ownPolicies(add func(any)) {
	for _, p := range slices.Concat(e.policies(false), e.policies(true)) {
		if e.complete || len(*portable(&p.PolicySettings).Definition) < len(*p.Definition) {
			add(p)
		}
	}
}

// parameters lists the operator policies, the limits of tenants and the shovels.
func (e *exporter) parameters(add func(any)) {
	for _, p := range e.policies(true) {
		if settings := portable(&p.PolicySettings); len(*settings.Definition) > 0 && !e.complete {
			add(parameterEntry{p.Name, p.VHost, ComponentOperatorPolicy, json.RawMessage(jsonText(settings)), false, p.Ownership})
		}
	}

	for _, tenant := range e.tenants {
		t, _ := e.b.Topology.Tenant(tenant) // a deleted tenant has no limits
		if limits := PortableLimits(t.Quotas); len(limits) > 0 && !e.complete {
			add(api.RuntimeParameter{
				VHost:     e.vhostField(tenant),
				Component: ComponentVHostLimits,
				Name:      "limits",
				Value:     limits,
			})
		}
	}

	for _, tenant := range e.tenants {
		for _, spec := range e.b.Shovels.List(tenant) {
			if spec.Parameters != nil && (spec.Result == nil || e.complete) {
				owner := e.ownership(spec.Owner, false)
				value := spec.Parameters
				if e.onlyTenant != "" {
					value = withoutOwnTenant(value, spec)
				}
				add(parameterEntry{spec.Name, e.vhostField(tenant), ComponentShovel, value, api.Bool(spec.Stopped), owner})
			}
		}
	}
}

// isExportedTopic reports whether a log is a created topic, or has settings and no declared queue that could hold them.
// The history that a deleted queue has left is not exported, because a created topic would receive messages again.
func (e *exporter) isExportedTopic(t *kernel.Topic) bool {
	hasOwnSettings := t.Kept && t.Queue == nil && len(t.Config) > 0 && topology.IsLog(t)
	return t.Log || (hasOwnSettings && e.b.View.State().ShareGroupCount(t.ID) > 0)
}

func (e *exporter) topics(add func(any)) {
	isExported := func(t *kernel.Topic) bool {
		return e.selected[t.Tenant] && (e.isExportedTopic(t) || (e.complete && topology.IsLog(t)))
	}
	for _, t := range e.b.Status.Topics(isExported) {
		v := describeTopic(t.Topic)
		v.VHost = e.vhostField(t.Tenant)
		v.Implicit = api.Bool(!t.Log)
		if e.b.Settings().SpreadByDefault && t.Partitions > 1 { // an import must not spread an older topic
			v.Config[kernel.Placement] = t.Config.Get(kernel.Placement)
		}
		add(v)
	}
}

func describeTopic(t *kernel.Topic) Topic {
	v := Topic{Name: t.Name, Partitions: api.Int(t.Partitions), Retention: new(t.Retention.Millis()), Config: settingsOf(t, false)}
	if t.Retention.Bytes > 0 {
		v.RetentionBytes = new(t.Retention.Bytes)
	}
	return v
}

func (e *exporter) groupConfigs(add func(any)) {
	for _, tenant := range e.tenants {
		e.b.Topology.GroupConfigs(tenant, func(group string, config map[string]string) {
			add(groupConfig{group, e.vhostField(tenant), config})
		})
	}
}

func (e *exporter) isExportedQueue(q *status.ShareGroup) bool {
	d := q.Queue()
	isOfShovel := e.shovelQueues[objectKey{q.Address.Tenant, q.Name}] && !e.complete
	return d != nil && !d.Exclusive && !ServerNamed(q.Name) && !isOfShovel
}

func (e *exporter) queues(add func(any)) {
	for _, q := range e.b.Status.Queues(e.tenants...) {
		if !e.isExportedQueue(&q) {
			continue
		}

		d := q.Queue()
		arguments := fieldtable.ObjectOf(d.Arguments)
		arguments[queueTypeArgument] = d.Type.String() // independent of the default queue type
		v := queueEntry{
			Name:          q.Name,
			VHost:         e.vhostField(q.Address.Tenant),
			Durable:       new(api.Bool(d.Durable)),
			QueueSettings: api.QueueSettings{AutoDelete: api.Bool(d.AutoDelete), Arguments: arguments},
			Paused:        q.Spec.Paused,
			Ownership:     e.ownership(d.Declarer, d.ByRule),
		}
		if q.Address.IsOwn() && !q.Topic.Log && len(q.Topic.Config) > 0 {
			v.TopicConfig = settingsOf(q.Topic, false)
		}
		add(v)
	}
}

func (e *exporter) exchanges(add func(any)) {
	for _, tenant := range e.tenants {
		for _, x := range e.b.Status.Exchanges(tenant) {
			if e.complete || !catalog.Predeclared(x.Name) {
				settings := api.ExchangeSettings{Type: string(x.Type), AutoDelete: api.Bool(x.AutoDelete), Internal: api.Bool(x.Internal)}
				settings.Arguments = fieldtable.ObjectOf(x.Arguments)
				add(exchangeEntry{x.Name, e.vhostField(tenant), new(api.Bool(x.Durable)), settings})
			}
		}
	}
}

// describeBinding returns a binding without its tenant and owner.
func describeBinding(b *kernel.Binding) *bindingEntry {
	v := &bindingEntry{Source: b.Exchange, Destination: b.Queue, Type: "queue", Key: b.Key, Arguments: fieldtable.ObjectOf(b.Arguments)}
	if b.ToExchange {
		v.Type = "exchange"
	}
	return v
}

// sectionOf returns the section that a binding is exported in, or "". RabbitMQ would refuse a binding to a topic.
func (e *exporter) sectionOf(tenant string, b *kernel.Binding) string {
	if b.ToExchange {
		return "bindings"
	}
	if q, ok := e.b.Status.Queue(tenant, b.Queue); ok && e.isExportedQueue(&q) {
		return "bindings"
	}
	if t, ok := e.b.Status.Topic(tenant, kernel.Plain, b.Queue); ok &&
		(e.isExportedTopic(t.Topic) || e.complete) && b.Exchange != kernel.ExchangeDefault {
		return "topic_bindings"
	}
	return ""
}

func (e *exporter) bindings(section string, add func(any)) {
	for _, tenant := range e.tenants {
		for _, x := range e.b.Status.Exchanges(tenant) {
			var list []bindingEntry
			for _, b := range e.b.Status.BindingsFrom(tenant, x.Name) {
				author, exists := e.b.Topology.AuthorOf(tenant, b) // it may just have been deleted
				if !exists || e.sectionOf(tenant, &b) != section {
					continue
				}

				v := describeBinding(&b)
				v.VHost = e.vhostField(tenant)
				v.Ownership = e.ownership(author.Owner, author.ByRule)
				list = append(list, *v)
			}

			slices.SortFunc(list, compareBindings)
			for _, b := range list {
				add(b)
			}
		}
	}
}

func compareBindings(a, b bindingEntry) int {
	if order := cmp.Or(cmp.Compare(a.Destination, b.Destination),
		cmp.Compare(a.Type, b.Type), cmp.Compare(a.Key, b.Key)); order != 0 {
		return order
	}
	return cmp.Compare(jsonText(a.Arguments), jsonText(b.Arguments))
}

func (e *exporter) exchangeLogs(add func(any)) {
	for _, l := range e.b.Status.ExchangeLogs(e.tenants...) {
		add(api.ExchangeLogDefinition{
			Exchange: l.Exchange,
			VHost:    e.vhostField(l.Tenant),
			Topic:    l.Topic,
			User:     l.Owner.User(),
			Orphaned: api.Bool(l.Owner.Orphaned()),
			Kept:     DescribeKept(l.Owner),
		})
	}
}

func (e *exporter) routes(add func(any)) {
	for _, t := range e.b.View.Tenants() {
		if e.selected[t.Name()] {
			t.Routes().Each(func(g *catalog.ShareGroup) {
				route := DescribeRoute(g.Route, e.vhostField(t.Name()))
				route.Kept = DescribeKept(g.Route.Owner)
				add(route)
			})
		}
	}
}
