package definitions

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// ImportRefusal describes the problems as one error. It adds the warnings, because a misspelled field may be the cause.
func ImportRefusal(r *api.ImportReport) error {
	// Other warnings may explain a problem, as that of a misspelled field does. These describe an import that is not made.
	warnings := slices.DeleteFunc(slices.Clone(r.Warnings), func(w api.ImportProblem) bool {
		return w.Reason == createdStopped || w.Reason == stoppedByImport || slices.Contains(r.Outside, w)
	})
	return api.DescribeProblems(slices.Concat(r.Problems, warnings))
}

// LogWarnings logs the warnings of an import that has been made.
func LogWarnings(r *api.ImportReport, log zerolog.Logger) {
	for _, warning := range r.Warnings {
		log.Warn().Stringer("warning", warning).Msg("imported definitions, but the cluster differs from the file")
	}
}

// Importer holds what Plan.Apply needs from its caller: the actor to audit, a way to connect, and a progress callback.
type Importer struct {
	Audit *audit.Log // may be nil
	Actor audit.Actor
	// Connect opens a connection that skips permission checks.
	Connect func(vhost string) (*broker.Conn, error)
	// Progress, which may be nil, is told how many objects have been started, on the goroutine of Apply.
	Progress func(done, total int64)
}

// Overflowed reports whether the file has too many problems to list. It must then be refused.
func (p *Plan) Overflowed() bool { return p.problemBytes > maxProblemBytes }

// Report returns what the plan writes, and the problems with the rest.
func (p *Plan) Report() api.ImportReport {
	return api.ImportReport{
		Problems: p.problems,
		Warnings: p.warnings,
		Outside:  p.outside,
		Objects: map[string]int{
			"users":              len(p.users),
			"vhosts":             len(p.vhosts),
			"permissions":        len(p.permissions),
			"topic_permissions":  len(p.topicPermissions),
			"policies":           len(p.policies),
			"topics":             len(p.topics),
			"queues":             len(p.queues),
			"exchanges":          len(p.exchanges),
			"bindings":           len(p.bindings),
			"routes":             len(p.routes),
			"shovels":            len(p.shovels),
			"exchange_logs":      len(p.exchangeLogs),
			"roles":              len(p.roles),
			"revoked_identities": len(p.revoked),
			"mqtt_permissions":   len(p.mqttPermissions),
			"acls":               len(p.acls),
		},
	}
}

// Refusal describes the plan's problems as one error.
func (p *Plan) Refusal() error { return api.DescribeProblems(p.problems) }

// Apply writes the planned objects in dependency order. After an error some may have been written.
func (p *Plan) Apply(ctx context.Context, importer Importer) error {
	p.trial, p.after = nil, p.b.Broker // frees the copy
	w := newWriter(importer)
	defer w.close()
	w.total = p.size()

	p.importAccess(users.WithAdministratorChecked(ctx), w) // a later commit may have the next administrator
	p.applyUserQuotas(ctx, w)
	p.applyObjects(ctx, w, p.declare)
	return w.err
}

// size returns the number of planned objects.
func (p *Plan) size() int64 {
	total := len(p.configs)
	for _, n := range p.Report().Objects {
		total += n
	}
	return int64(total)
}

// applyObjects writes the policies, declarations and limits of the tenants. It leaves the declarations that follow the
// policies to declareRest.
func (p *Plan) applyObjects(ctx context.Context, w *writer, declareRest func(context.Context, *writer, *declarations)) {
	if w.err != nil {
		return
	}

	// The file may have more queues than its own queue limit allows. So that limit is lifted here and set after the
	// queues are declared.
	for vhost := range p.vhostLimits {
		if p.replacesQueueLimit(vhost) {
			w.commit(ctx, "vhost", vhost, func() error { return liftQueueLimit(ctx, p.b.Topology, vhost) })
		}
	}

	// Policies precede the queues, because a policy may choose their data group. Only the targets of dead letters come
	// earlier: a new limit acts at once on the messages that a queue has.
	targets, rest := p.splitDeadLetterTargets()
	p.declare(ctx, w, &targets)
	p.applyPolicies(ctx, w)
	declareRest(ctx, w, &rest)

	ctx = context.WithoutCancel(ctx) // the limit must not stay lifted after a failure or a shutdown
	for vhost, limits := range p.vhostLimits {
		err := retry(ctx, func() error { return p.b.Topology.SetTenantQuotas(ctx, vhost, p.withLimits(limits)) })
		w.err = cmp.Or(w.err, withObject("vhost", vhost, err))
	}
}

func liftQueueLimit(ctx context.Context, s *topology.Service, vhost string) error {
	return s.SetTenantQuotas(ctx, vhost, func(q kernel.Quotas) kernel.Quotas { return q.Without(kernel.QuotaQueues) })
}

// importAccess writes each restriction before what it restricts: revocations before roles, and rules and topic
// permissions before permissions.
func (p *Plan) importAccess(ctx context.Context, w *writer) {
	for _, user := range p.revoked {
		w.commit(ctx, "identity", user, func() error { return p.b.RevokeIdentity(ctx, user) })
		w.finish("identity.revoke", fields{"name": user})
	}
	putAll(ctx, w, p.roles, p.b.PutRoles, "role.set", RoleFields)
	putAll(ctx, w, p.users, p.b.PutUsers, "user.set", UserFields)
	p.applyTenants(ctx, w)
	putAll(ctx, w, p.mqttPermissions, p.putRules(replaceMQTT), "mqtt_permission.set", mqttFields)
	putAll(ctx, w, p.topicPermissions, p.b.PutTopicPermissions, "topic_permission.set", TopicPermissionFields)
	putAll(ctx, w, p.acls, p.putRules(replaceACLs), "acl.set", aclFields)
	putAll(ctx, w, p.permissions, p.b.PutPermissions, "permission.set", PermissionFields)
}

func (p *Plan) applyTenants(ctx context.Context, w *writer) {
	putAll(ctx, w, p.vhosts, p.b.Topology.PutTenants, "", func(*kernel.Tenant) fields { return nil })
}

func (p *Plan) applyUserQuotas(ctx context.Context, w *writer) {
	for _, q := range p.userQuotas {
		scope := ParseScope(q.QuotaScope)
		w.commit(
			ctx,
			"quotas of",
			scope.String(),
			func() error { return p.b.Quotas.Set(ctx, scope, p.withLimits(kernel.Quotas(q.Limits))) },
		)
		w.finish("quota.set", fields{"name": scope.String(), "limits": q.Limits})
	}
}

// policyCommit sets and deletes the policies of one virtual host.
type policyCommit struct {
	vhost    string
	policies []kernel.Policy
	dropped  []catalog.DropPolicy
}

func (c policyCommit) write(ctx context.Context, s *topology.Service) error {
	return s.PutPolicies(ctx, c.vhost, c.policies, c.dropped...)
}

// policyCommits returns the changes of policies, sorted by virtual host.
func (p *Plan) policyCommits() []policyCommit {
	byVHost := map[string]policyCommit{}
	for _, policy := range p.policies {
		policy.Author = p.departureOf(policy.Author).Declarer(policy.Author, policy.Tenant)
		byVHost[policy.Tenant] = policyCommit{policy.Tenant, append(byVHost[policy.Tenant].policies, policy), nil}
	}
	for _, op := range p.dropped {
		byVHost[op.Tenant] = policyCommit{op.Tenant, byVHost[op.Tenant].policies, append(byVHost[op.Tenant].dropped, op)}
	}
	return slices.SortedFunc(maps.Values(byVHost), func(a, b policyCommit) int { return cmp.Compare(a.vhost, b.vhost) })
}

func (p *Plan) applyPolicies(ctx context.Context, w *writer) {
	for _, c := range p.policyCommits() {
		w.commit(ctx, "vhost", c.vhost, func() error { return c.write(ctx, p.b.Topology) })
		for _, policy := range c.policies {
			w.finish("policy.set", PolicyFields(&policy))
		}
		for _, op := range c.dropped {
			w.finish("policy.delete", fields{"tenant": c.vhost, "name": op.Name})
		}
	}
}

// declare writes some of the plan's declarations, in dependency order.
func (p *Plan) declare(ctx context.Context, w *writer, d *declarations) {
	declareAll(ctx, w, d.topics, func(c *broker.Conn, t topology.TopicSpec) error {
		return withObject("topic", t.Name, errorOf(c.CreateTopic(ctx, t)))
	})

	// A share group's name resolves differently once its queue exists, so queues go first.
	for _, shares := range []bool{false, true} {
		queues := slices.DeleteFunc(slices.Clone(d.queues), func(q inVHost[topology.QueueSpec]) bool {
			return isShare(q.object.Name) != shares
		})
		declareAll(ctx, w, queues, func(c *broker.Conn, q topology.QueueSpec) error {
			return withObject("queue", q.Name, p.declareQueue(ctx, c.Client, q))
		})
	}
	declareAll(ctx, w, d.paused, pauseQueue)
	declareAll(ctx, w, d.configs, func(c *broker.Conn, v configChange) error {
		return withObject(v.kind, v.name, p.configure(ctx, c.Client, v))
	})

	declareAll(ctx, w, d.exchanges, func(c *broker.Conn, x kernel.Exchange) error {
		return withObject("exchange", x.Name, c.DeclareExchange(ctx, x))
	})

	declareAll(ctx, w, d.exchangeLogs, func(c *broker.Conn, l topology.ExchangeLogSpec) error {
		_, err := c.PutExchangeLog(l)
		if err == nil {
			w.record("exchange_log.set", fields{
				"tenant":   c.Tenant().Name(),
				"name":     l.Exchange,
				"topic":    l.Topic.Name,
				"log_user": l.Owner.User(),
			})
		}
		return withObject("exchange log", l.Exchange, err)
	})

	declareInBatches(ctx, w, d.bindings, bindingBatch, p.importBindings)

	declareAll(ctx, w, d.routes, func(c *broker.Conn, r kernel.TopicRoute) error {
		_, err := c.PutRoute(r, false)
		if err == nil {
			w.record("route.set", RouteFields(&r))
		}
		return withObject("route", r.Name, err)
	})

	declareAll(ctx, w, d.shovels, func(c *broker.Conn, spec shovel.Spec) error {
		_, exists := p.b.Shovels.Get(spec.Tenant, spec.Name)
		if importer := c.Identity().User; spec.Owner == kernel.Unrestricted && importer != "" && !exists && !p.exact {
			spec.Owner = kernel.NewOwner(importer)
		}

		_, err := p.b.Shovels.Put(ctx, spec, false)
		if err == nil {
			w.record("shovel.set", ShovelFields(&spec))
		}
		return withObject("shovel", spec.Name, err)
	})
}

func (p *Plan) declareQueue(ctx context.Context, c *topology.Client, q topology.QueueSpec) error {
	q.Declarer = p.departureOf(q.Declarer).Declarer(q.Declarer, c.Tenant().Name())
	return errorOf(c.DeclareQueue(ctx, q))
}

func (p *Plan) configure(ctx context.Context, c *topology.Client, v configChange) error {
	return c.AlterConfig(ctx, v.kind, v.name, kernel.ConfigUpdate{Changes: v.config.changes(), Replace: p.exact})
}

func pauseQueue(c *broker.Conn, name string) error {
	return withObject("queue", name, c.PauseQueue(name, true))
}

// importBindings adds bindings with one commit. If that fails, it adds them one by one, so that the error names its cause.
func (p *Plan) importBindings(c *broker.Conn, batch []ownedBinding) error {
	list := make([]topology.OwnedBinding, len(batch))
	for i, b := range batch {
		owner := b.author.Owner
		b.author.Owner = p.departureOf(owner).Binding(owner, c.Tenant().Name(), b.Binding, b.author.ByRule)
		list[i] = topology.OwnedBinding{Binding: b.Binding, Author: b.author}
	}

	if err := c.ImportBindings(list); err == nil || len(list) == 1 || kernel.UnavailableOrUnknown(err) {
		return withObject("binding", list[0].Queue, err)
	}
	for i := range list {
		if err := c.ImportBindings(list[i : i+1]); err != nil {
			return withObject("binding", list[i].Queue, err)
		}
	}
	return nil
}
