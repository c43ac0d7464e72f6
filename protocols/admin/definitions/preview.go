package definitions

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
)

// preview completes the changes in the plan's copy of the catalog, and adds what the single commands would say about it.
func (c *Changes) preview(ctx context.Context) {
	if len(c.list) == 0 {
		return
	}

	planned := c.plan.trial
	c.planAccess(planned.After.Directory())
	for _, commit := range c.access {
		if err := planned.After.ChangeAccess(onCopy, &commit.AccessChange); err != nil {
			c.file.report(true, api.ImportProblem{Kind: "plan", Name: "access", Reason: err.Error()})
		}
	}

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

	c.countLosses(ctx, planned)
	c.addReports(ctx, planned)
	c.warnOfRemovedRules()
	c.replacement = newReplacement(c)
	if name := users.LostAdministrator(c.b.View.State(), planned.After.View.State()); name != "" {
		c.protectAdministrator(name)
	}
	for _, l := range c.logs {
		l.isEarly = l.stored != nil && !preview.Shortens(planned.After.View.Retention(&l.next), c.b.View.Retention(&l.next))
	}
	c.findStops(planned)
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
func (c *Changes) addReports(ctx context.Context, planned *preview.Preview) {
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
func (c *Changes) countLosses(ctx context.Context, planned *preview.Preview) {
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
	for _, loss := range planned.Losses(ctx, slices.Collect(maps.Keys(tenants))...) {
		c.Losses = append(c.Losses, loss.Describe(func(_, _ string) bool { return true })) // only an administrator compares
	}
}

// Losses describes the stored messages that an import would discard; see preview.Preview.Losses. An import changes
// existing objects only through policies, and by declaring a queue that is already in use.
func (p *Plan) Losses(ctx context.Context) []preview.Loss {
	trial := preview.New(p.b.Broker, p.b.Shovels)
	tenants := map[string]bool{}
	for _, commit := range p.policyCommits() {
		tenants[commit.vhost] = true
		_ = commit.write(onCopy, trial.After.Topology) // it fails for a new tenant, which has no messages
	}
	for _, q := range p.queues {
		if _, isInUse := p.b.Status.Queue(q.vhost, q.object.Name); isInUse {
			tenants[q.vhost] = true
			// A refused declaration discards nothing.
			_ = trial.AsOperator(q.vhost, func(c *topology.Client) error { return p.declareQueue(onCopy, c, q.object) })
		}
	}
	return trial.Losses(ctx, slices.Collect(maps.Keys(tenants))...)
}

// examine returns the matches and warnings of an object that is created or updated.
func (c *Changes) examine(ctx context.Context, o *object, planned *preview.Preview) (report api.MatchReport) {
	switch v := o.value.(type) {
	case *policyEntry:
		return match.Policy(ctx, planned.Now.View, planned.After.View, v.VHost, bool(v.Operator), v.Name)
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
func (c *Changes) omittedLines(change *objectChange, planned *preview.Preview) (lines []string) {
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
func (c *Changes) findStops(planned *preview.Preview) {
	changed := map[api.ImportProblem]bool{}
	for _, change := range c.list {
		key := api.ImportProblem{Kind: change.Kind, VHost: change.VHost, Name: change.Name}
		if b, ok := cmp.Or(change.have, change.want).value.(*bindingEntry); ok {
			key.Name = topology.BindingName(&kernel.Binding{Exchange: b.Source, Queue: b.Destination, Key: b.Key})
		}
		changed[key] = change.id.kind != queueKind
	}
	add := func(kind, vhost, name, effect, reason string) {
		c.Stops = appendBounded(c.Stops, api.ImportProblem{Kind: kind, VHost: vhost, Name: name, Reason: effect + ": " + reason})
	}

	for _, stop := range planned.Stops() {
		kind := strings.ReplaceAll(stop.Kind, "_", " ")
		switch isChanged := changed[api.ImportProblem{Kind: kind, VHost: stop.Tenant, Name: stop.Name}]; {
		case !isChanged && stop.IsNew:
			add(kind, stop.Tenant, stop.Name, stop.Effect, stop.Reason)
		case isChanged && stop.Effect == topology.StopsWholly && (kind == routeKind.name || kind == exchangeLogKind.name):
			add(kind, stop.Tenant, stop.Name, willNotWork, stop.Reason)
		}
	}

	// The copy lacks the planned bindings and shovels.
	dir := planned.After.Directory()
	for _, b := range c.plan.bindings {
		author := b.object.author
		if _, exists := dir.User(author.Owner.User()); !exists {
			continue
		}
		if d := dir.Author(author.Owner, b.vhost).PartOfBinding(b.object.Binding, author.ByRule); !d.Allowed {
			add(bindingKind.name, b.vhost, topology.BindingName(&b.object.Binding), willNotWork, "it needs "+d.Explain())
		}
	}
	for _, s := range c.plan.shovels {
		warning, refusal := planned.After.Shovels.Preview(s.object)
		if refusal != nil {
			add(shovelKind.name, s.vhost, s.object.Name, willNotWork, refusal.Error())
		}
		if warning != "" {
			c.file.report(false, objectID{shovelKind, s.vhost, s.object.Name}.problem(warning))
		}
	}
}

const willNotWork = "will not work"
