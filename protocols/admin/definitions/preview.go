package definitions

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
)

// preview computes the catalog that the changes would leave, and adds what the single commands would say about it.
// plan holds the valid creations and updates.
func (c *Changes) preview(ctx context.Context, plan *Plan) {
	if len(c.list) == 0 {
		return
	}

	draft := c.draft(plan)
	planned := draft.Planned(c.b.Topology, c.b.Authenticators(), c.options.Stored)
	for i := range c.list {
		change := &c.list[i]
		if lines := c.omittedLines(change, planned); len(lines) > 0 && change.Impossible == "" {
			change.Impossible = "an omitted field means its default, which would discard messages; add `" +
				strings.Join(lines, "` and `") + "`, or give the default explicitly"
		}
		if change.Impossible == "" {
			change.Risk = c.riskOf(change, planned)
		}
	}

	c.countLosses(ctx, draft)
	c.addReports(ctx, planned)
	c.warnOfRemovedRules()
	c.planAccess(planned.Directory())
	c.replacement = newReplacement(c, planned.Directory())
	if name := draft.LostAdministrator(); name != "" {
		c.protectAdministrator(name)
	}
	for _, l := range c.logs {
		l.isEarly = l.stored != nil && !match.Shortens(planned.Retention(&l.next), c.b.View.Retention(&l.next))
	}
	c.findStops(plan, planned)
}

// The reports of a plan are limited by their cost in examined objects, so that a slow node shows what a fast one does.
// Beyond the limit, only the warnings that need no search are given. No risk and no refusal depends on a report.
const (
	maxReportsCost = 1_000_000
	// requestCost stands for a report's requests to the data groups.
	requestCost = 2000
	// maxReportsTime ends the reports if data groups do not answer.
	maxReportsTime = 10 * match.MaxTime
)

// searchingKinds are the kinds whose reports search the topics or the users.
var searchingKinds = []*kind{policyKind, operatorPolicyKind, roleKind, mqttRulesKind, aclsKind, revocationKind}

// addReports adds the matches and warnings of the creations and updates.
func (c *Changes) addReports(ctx context.Context, planned *match.Planned) {
	ctx, endSearches := context.WithTimeout(ctx, maxReportsTime)
	defer endSearches()

	searches := maxReportsCost / (requestCost + planned.Size())
	isPartial := false
	for i, change := range slices.Backward(c.list) { // policies before the rules, which can be many
		if change.Action == api.ActionDelete {
			continue
		}

		report := c.examine(ctx, change.want, planned)
		isPartial = isPartial || report.Partial
		for _, m := range report.Matches {
			c.list[i].Matches = append(c.list[i].Matches, m.Text)
		}
		for _, warning := range report.Warnings {
			c.file.report(false, change.id.problem(warning))
		}

		if slices.Contains(searchingKinds, change.id.kind) {
			searches--
		}
		if searches < 0 {
			endSearches()
		}
	}

	if isPartial {
		c.file.report(false, api.ImportProblem{Kind: "plan", Name: "matches", Reason: "not everything was examined, so more may match"})
	}
}

// countLosses finds the stored messages that the changes would discard. Only a change with a risk can discard any.
func (c *Changes) countLosses(ctx context.Context, draft *match.Draft) {
	tenants := map[string]bool{}
	for i := range c.list {
		if change := &c.list[i]; change.Risk != "" && change.VHost != "" {
			tenants[change.VHost] = true
		}
	}
	if len(tenants) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, maxReportsTime)
	defer cancel()
	for _, loss := range draft.Losses(ctx, c.b.Status, slices.Collect(maps.Keys(tenants))...) {
		c.Losses = append(c.Losses, loss.Text)
	}
}

// draft returns the catalog after the changes.
func (c *Changes) draft(p *Plan) *match.Draft {
	d := match.NewDraft(c.b.View)
	d.PutAccess(p.vhosts, p.roles, p.users, p.revoked)
	d.PutRights(p.permissions, p.topicPermissions, p.mqttPermissions, p.acls)
	d.PutPolicies(p.policies, p.dropped)
	for _, x := range p.exchanges {
		x.object.Tenant = x.vhost
		d.Add(catalog.PutExchange{Exchange: x.object})
	}
	for key := range p.destinations {
		d.PutTopic(key.vhost, key.name)
	}
	for _, q := range p.queues {
		d.PutQueue(q.vhost, &q.object)
	}
	for _, l := range c.logs {
		if l.stored != nil {
			d.Add(catalog.PutTopic{Topic: l.next})
		}
	}

	for _, change := range c.list {
		switch o := change.have; {
		case change.Action != api.ActionDelete:
		case o.kind == userKind:
			d.Add(catalog.DropUser{Name: o.name})
		case o.kind == roleKind:
			d.Add(catalog.DropRole{Name: o.name})
		case o.kind == permissionKind:
			d.Add(catalog.DropPermission{Tenant: o.vhost, User: o.user})
		case o.kind == topicPermissionKind:
			d.Add(catalog.DropTopicPermission{Tenant: o.vhost, User: o.user, Exchange: o.text("exchange")})
		case o.kind == mqttRulesKind:
			d.EditRules(o.vhost, o.user, func(set *kernel.RuleSet) { set.MQTT = nil })
		case o.kind == aclsKind:
			d.EditRules(o.vhost, o.user, func(set *kernel.RuleSet) { set.ACLs = kernel.ACLs{} })
		}
	}
	return d
}

// Losses describes the stored messages that an import would discard; see match.Draft.Losses. An import changes existing
// objects only through policies, and by declaring a queue that is already in use.
func (p *Plan) Losses(ctx context.Context) []match.Loss {
	d := match.NewDraft(p.b.View)
	d.PutPolicies(p.policies, nil)

	var tenants []string
	for i := range p.policies {
		tenants = append(tenants, p.policies[i].Tenant)
	}
	for _, q := range p.queues {
		if _, isInUse := p.b.Status.Queue(q.vhost, q.object.Name); isInUse {
			d.PutQueue(q.vhost, &q.object)
			tenants = append(tenants, q.vhost)
		}
	}

	slices.Sort(tenants)
	return d.Losses(ctx, p.b.Status, slices.Compact(tenants)...)
}

// examine returns the matches and warnings of an object that is created or updated.
func (c *Changes) examine(ctx context.Context, o *object, planned *match.Planned) (report api.MatchReport) {
	switch v := o.value.(type) {
	case *policyEntry:
		return planned.Policy(ctx, v.VHost, bool(v.Operator), v.Name)
	case *MQTTPermission, *UserACLs:
		return planned.UserRules(ctx, o.vhost, o.user, o.kind == mqttRulesKind)
	case *api.RoleDefinition:
		return planned.Role(ctx, v.Name)
	case *userEntry:
		return planned.User(v.Name)
	case *Revocation:
		return planned.Revocation(ctx, v.Name)
	case *api.Permission:
		report.Warnings = match.PatternWarnings(v.Configure, v.Write, v.Read)
	case *api.TopicPermission:
		report.Warnings = match.PatternWarnings(v.Write, v.Read)
	case *bindingEntry:
		if warning := match.ExplainTopicKey(v.Key).Warning; v.Source == kernel.ExchangeTopic && warning != "" {
			report.Warnings = []string{warning}
		}
	}
	return report
}

// omittedLines returns the lines that an object lacks, and without which its change would discard messages.
func (c *Changes) omittedLines(change *objectChange, planned *match.Planned) (lines []string) {
	if l := c.logs[change.id]; l != nil && l.stored != nil {
		return l.omittedLines(change.id.kind, planned)
	}
	if change.id.kind.section != policyKind.section {
		return nil
	}

	for _, d := range change.Differences {
		name := strings.TrimPrefix(d.Field, "definition.")
		isOmitted := change.want.omits(rootField(d)) || d.File == ""
		if isOmitted && planned.Protects(change.VHost, change.id.kind == operatorPolicyKind, change.Name, name) {
			lines = append(lines, name+": "+d.Cluster)
		}
	}
	return lines
}

// protectAdministrator refuses the changes of a user and of its roles.
func (c *Changes) protectAdministrator(name string) {
	u, _ := c.b.User(name) // a deleted user has no roles
	for i, change := range c.list {
		isRole := change.id.kind == roleKind && slices.Contains(u.Roles, change.Name)
		if isRole || change.id == (objectID{kind: userKind, name: name}) {
			c.list[i].Impossible = errLastAdministrator.Error()
		}
	}
}

// findStops lists the objects that will lack a right: those that stay as they are, and the planned ones.
func (c *Changes) findStops(p *Plan, planned *match.Planned) {
	changed := map[api.ImportProblem]bool{}
	for _, change := range c.list {
		key := api.ImportProblem{Kind: change.Kind, VHost: change.VHost, Name: change.Name}
		if b, ok := cmp.Or(change.have, change.want).value.(*bindingEntry); ok {
			key.Name = topology.BindingName(&kernel.Binding{Exchange: b.Source, Queue: b.Destination, Key: b.Key})
		}
		changed[key] = change.id.kind != queueKind
	}
	add := func(kind, vhost, name string, refusal error) {
		if refusal != nil {
			stop := api.ImportProblem{Kind: kind, VHost: vhost, Name: name, Reason: "will not work: " + refusal.Error()}
			c.Stops = appendBounded(c.Stops, stop)
		}
	}

	after := planned.Directory()
	for _, stop := range append(c.b.Topology.Stops(after), c.b.Shovels.Stops(after)...) {
		if key := (api.ImportProblem{Kind: strings.ReplaceAll(stop.Kind, "_", " "), VHost: stop.Tenant, Name: stop.Name}); !changed[key] {
			key.Reason = stop.Effect
			c.Stops = appendBounded(c.Stops, key)
		}
	}

	for _, b := range p.bindings {
		binding := &b.object.Binding
		add(bindingKind.name, b.vhost, topology.BindingName(binding), planned.CheckBinding(b.vhost, binding, b.object.author))
	}
	for _, l := range p.exchangeLogs {
		add(exchangeLogKind.name, l.vhost, l.object.Exchange, planned.CheckExchangeLog(l.vhost, &l.object))
	}
	for _, r := range p.routes {
		add(routeKind.name, r.vhost, r.object.Name, planned.CheckRoute(&r.object))
	}
	for _, s := range p.shovels {
		warning, refusal := c.b.Shovels.Preview(after, s.object)
		add(shovelKind.name, s.vhost, s.object.Name, refusal)
		if warning != "" {
			c.file.report(false, objectID{shovelKind, s.vhost, s.object.Name}.problem(warning))
		}
	}
}
