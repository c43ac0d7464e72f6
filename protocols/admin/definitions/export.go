package definitions

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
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
	// complete adds the objects that a file may name although no export has them, such as amq.topic.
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

// userExport is an exported user. RabbitMQ rejects bcrypt and Mosquitto hashes, so each is in a field of its own
// and RabbitMQ imports the user without a password.
type userExport struct {
	Name      string        `json:"name"`
	Hash      string        `json:"password_hash"`
	Algorithm string        `json:"hashing_algorithm,omitempty"`
	Tags      []string      `json:"tags"`
	Limits    kernel.Quotas `json:"limits"`
	Roles     []string      `json:"roles,omitempty"`
	auth.ExportedScram
	Bcrypt    string `json:"bcrypt_hash,omitempty"`
	Mosquitto string `json:"mosquitto_hash,omitempty"`
}

func (e *exporter) users(add func(any)) {
	for _, u := range e.b.Users() {
		d := userExport{
			Name:          u.Name,
			Algorithm:     string(kernel.HashSHA256),
			Tags:          orEmpty(u.Tags),
			Limits:        PortableLimits(u.Quotas),
			Roles:         u.Roles,
			ExportedScram: auth.ExportScram(&u),
		}
		switch hash := users.PasswordHash(&u); u.Password.Algorithm {
		case kernel.HashBcrypt:
			d.Bcrypt = hash
		case auth.HashMosquitto:
			d.Mosquitto = hash
		default:
			d.Hash, d.Algorithm = hash, string(u.Password.Algorithm)
		}
		add(d)
	}
}

type vhostExport struct {
	Name        string   `json:"name"`
	Description string   `json:"description"`
	Tags        []string `json:"tags"`
	Metadata    fields   `json:"metadata"`
}

func (e *exporter) vhosts(add func(any)) {
	for _, t := range e.b.Topology.Tenants() {
		metadata := fields{
			"description":        t.Description,
			"tags":               orEmpty(t.Tags),
			"default_queue_type": t.DefaultQueueType.String(),
		}
		add(vhostExport{t.Name, t.Description, orEmpty(t.Tags), metadata})
	}
}

func (e *exporter) permissions(add func(any)) {
	for _, p := range e.b.Permissions() {
		if e.selected[p.Tenant] {
			add(Permission{User: p.User, VHost: p.Tenant, Configure: p.Configure, Write: p.Write, Read: p.Read})
		}
	}
}

func (e *exporter) topicPermissions(add func(any)) {
	for _, p := range e.b.TopicPermissions() {
		if e.selected[p.Tenant] {
			add(TopicPermission{User: p.User, VHost: p.Tenant, Exchange: p.Exchange, Write: p.Write, Read: p.Read})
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

		if scope.NeedsUser() || (scope.User == "" && !scope.EachUser) {
			q = q.With(nil)
			maps.DeleteFunc(q, func(name string, _ int64) bool { return !slices.Contains(ownQuotas, name) })
		}
		scope.Tenant = e.vhostField(scope.Tenant)
		if len(q) > 0 {
			add(Quotas{QuotaScope: DescribeScope(scope), Limits: Limits(q)})
		}
	})
}

type policyExport struct {
	VHost      string         `json:"vhost,omitempty"`
	Name       string         `json:"name"`
	Pattern    string         `json:"pattern"`
	ApplyTo    string         `json:"apply-to"`
	Definition map[string]any `json:"definition"`
	Priority   int            `json:"priority"`
	Operator   bool           `json:"operator,omitempty"`
	Ownership
}

// ownPolicyKeys are the policy keys that RabbitMQ rejects. A policy with one of them is exported twice: without
// those keys for RabbitMQ, and in full as one of the trivium_policies.
var ownPolicyKeys = []string{"retention-age", "retention-bytes", "deduplication-window"}

// portableDefinition returns a copy of a policy's definition without ownPolicyKeys.
func portableDefinition(definition map[string]any) map[string]any {
	portable := maps.Clone(definition)
	maps.DeleteFunc(portable, func(key string, _ any) bool { return slices.Contains(ownPolicyKeys, key) })
	return portable
}

func (e *exporter) policies(operator bool) (list []policyExport) {
	for _, p := range e.b.Topology.Policies() {
		if e.selected[p.Tenant] && p.Operator == operator {
			list = append(list, policyExport{
				VHost:      e.vhostField(p.Tenant),
				Name:       p.Name,
				Pattern:    p.Pattern,
				ApplyTo:    string(p.ApplyTo),
				Definition: fieldtable.ObjectOf(p.Definition),
				Priority:   p.Priority,
				Operator:   operator,
				Ownership:  e.ownership(p.Author, false),
			})
		}
	}
	return list
}

func (e *exporter) portablePolicies(add func(any)) {
	for _, p := range e.policies(false) {
		p.Definition = portableDefinition(p.Definition)
		if len(p.Definition) > 0 {
			add(p)
		}
	}
}

func (e *exporter) ownPolicies(add func(any)) {
	for _, p := range slices.Concat(e.policies(false), e.policies(true)) {
		if len(portableDefinition(p.Definition)) < len(p.Definition) {
			add(p)
		}
	}
}

// parameters lists the operator policies, the limits of tenants and the shovels.
func (e *exporter) parameters(add func(any)) {
	for _, p := range e.policies(true) {
		p.Definition = portableDefinition(p.Definition)
		if len(p.Definition) == 0 {
			continue
		}

		value := fields{"pattern": p.Pattern, "apply-to": p.ApplyTo, "definition": p.Definition, "priority": p.Priority}
		add(struct {
			Parameter
			Ownership
		}{Parameter{p.VHost, ComponentOperatorPolicy, p.Name, value}, p.Ownership})
	}

	for _, tenant := range e.tenants {
		t, _ := e.b.Topology.Tenant(tenant) // a deleted tenant has no limits
		if limits := PortableLimits(t.Quotas); len(limits) > 0 {
			add(Parameter{e.vhostField(tenant), ComponentVHostLimits, "limits", limits})
		}
	}

	for _, tenant := range e.tenants {
		for _, spec := range e.b.Shovels.List(tenant) {
			if spec.Parameters != nil && (spec.Result == nil || e.complete) {
				p := DescribeShovel(spec, e.vhostField(tenant))
				p.Kept = DescribeKept(spec.Owner)
				add(p)
			}
		}
	}
}

// RetentionMillis returns the retention_ms of a topic, which is -1 without a limit.
func RetentionMillis(r kernel.Retention) int64 {
	switch {
	case r.Delete:
		return 0
	case r.Age > 0:
		return r.Age.Milliseconds()
	}
	return -1
}

func (e *exporter) topics(add func(any)) {
	isExported := func(t *kernel.Topic) bool {
		return e.selected[t.Tenant] && (t.Log || (e.complete && topology.IsLog(t)))
	}
	for _, t := range e.b.Status.Topics(isExported) {
		config := t.Config
		if e.b.Settings().SpreadByDefault && t.Partitions > 1 { // an import must not spread an older topic
			// the value is valid
			config, _ = config.With([]kernel.ConfigChange{{Name: kernel.Placement, Value: config.Get(kernel.Placement)}})
		}
		add(Topic{
			Name:           t.Name,
			VHost:          e.vhostField(t.Tenant),
			Partitions:     Int(t.Partitions),
			Retention:      new(RetentionMillis(t.Retention)),
			RetentionBytes: t.Retention.Bytes,
			Config:         TopicConfig(config),
		})
	}
}

type queueExport struct {
	Name       string         `json:"name"`
	VHost      string         `json:"vhost,omitempty"`
	Durable    bool           `json:"durable"`
	AutoDelete bool           `json:"auto_delete"`
	Arguments  map[string]any `json:"arguments"`
	Paused     bool           `json:"paused,omitempty"` // RabbitMQ ignores it
	Ownership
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
		add(queueExport{
			Name:       q.Name,
			VHost:      e.vhostField(q.Address.Tenant),
			Durable:    d.Durable,
			AutoDelete: d.AutoDelete,
			Arguments:  arguments,
			Paused:     q.Spec.Paused,
			Ownership:  e.ownership(d.Declarer, d.ByRule),
		})
	}
}

type exchangeExport struct {
	Name       string         `json:"name"`
	VHost      string         `json:"vhost,omitempty"`
	Type       string         `json:"type"`
	Durable    bool           `json:"durable"`
	AutoDelete bool           `json:"auto_delete"`
	Internal   bool           `json:"internal"`
	Arguments  map[string]any `json:"arguments"`
}

// isPredeclared reports whether an exchange exists in every tenant by default.
func isPredeclared(name string) bool {
	return name == kernel.ExchangeDefault || strings.HasPrefix(name, "amq.")
}

func (e *exporter) exchanges(add func(any)) {
	for _, tenant := range e.tenants {
		for _, x := range e.b.Status.Exchanges(tenant) {
			if e.complete || !isPredeclared(x.Name) {
				arguments := fieldtable.ObjectOf(x.Arguments)
				add(exchangeExport{x.Name, e.vhostField(tenant), string(x.Type), x.Durable, x.AutoDelete, x.Internal, arguments})
			}
		}
	}
}

type bindingExport struct {
	Source      string         `json:"source"`
	VHost       string         `json:"vhost,omitempty"`
	Destination string         `json:"destination"`
	Type        string         `json:"destination_type"`
	Key         string         `json:"routing_key"`
	Arguments   map[string]any `json:"arguments"`
	Ownership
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
		(t.Log || e.complete) && b.Exchange != kernel.ExchangeDefault {
		return "topic_bindings"
	}
	return ""
}

func (e *exporter) bindings(section string, add func(any)) {
	for _, tenant := range e.tenants {
		for _, x := range e.b.Status.Exchanges(tenant) {
			var list []bindingExport
			for _, b := range e.b.Status.BindingsFrom(tenant, x.Name) {
				author, exists := e.b.Topology.AuthorOf(tenant, b) // it may just have been deleted
				if !exists || e.sectionOf(tenant, &b) != section {
					continue
				}

				kind := "queue"
				if b.ToExchange {
					kind = "exchange"
				}
				owner := e.ownership(author.Owner, author.ByRule)
				list = append(list, bindingExport{
					b.Exchange, e.vhostField(tenant), b.Queue, kind, b.Key, fieldtable.ObjectOf(b.Arguments), owner,
				})
			}

			slices.SortFunc(list, compareBindings)
			for _, b := range list {
				add(b)
			}
		}
	}
}

func compareBindings(a, b bindingExport) int {
	if order := cmp.Or(cmp.Compare(a.Destination, b.Destination),
		cmp.Compare(a.Type, b.Type), cmp.Compare(a.Key, b.Key)); order != 0 {
		return order
	}
	return cmp.Compare(jsonText(a.Arguments), jsonText(b.Arguments))
}

func (e *exporter) exchangeLogs(add func(any)) {
	for _, l := range e.b.Status.ExchangeLogs(e.tenants...) {
		add(ExchangeLog{
			Exchange: l.Exchange,
			VHost:    e.vhostField(l.Tenant),
			Topic:    l.Topic,
			User:     l.Owner.User(),
			Orphaned: Bool(l.Owner.Orphaned()),
			Kept:     DescribeKept(l.Owner),
		})
	}
}

func (e *exporter) routes(add func(any)) {
	groups := e.b.Status.ShareGroups(func(a kernel.ShareGroupAddress) bool {
		_, isRoute := a.Route()
		return isRoute && e.selected[a.Tenant]
	})
	slices.SortFunc(groups, func(x, y status.ShareGroup) int {
		return cmp.Or(cmp.Compare(x.Address.Tenant, y.Address.Tenant), cmp.Compare(x.Address.Group, y.Address.Group))
	})

	for _, g := range groups {
		r := g.Spec.Route
		route := DescribeRoute(r, e.vhostField(r.Tenant))
		route.Kept = DescribeKept(r.Owner)
		add(route)
	}
}
