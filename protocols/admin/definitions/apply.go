package definitions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Report summarizes a plan.
type Report struct {
	Objects  map[string]int `json:"objects"` // by section: how many are, or would be, written
	Problems []Problem      `json:"problems"`
	Warnings []Problem      `json:"warnings,omitempty"` // unknown fields, and where the cluster will differ from the file
}

// Refusal describes the problems as one error. It adds the warnings, because a misspelled field may be the cause.
func (r *Report) Refusal() error { return describeProblems(slices.Concat(r.Problems, r.Warnings)) }

// LogWarnings logs the warnings of an import that has been made.
func (r *Report) LogWarnings(log zerolog.Logger) {
	for _, warning := range r.Warnings {
		log.Warn().Stringer("warning", warning).Msg("imported definitions, but the cluster differs from the file")
	}
}

// ErrInvalid matches the error of Load for a file that must be corrected.
var ErrInvalid = errors.New("invalid definitions")

// Load imports a whole-broker definitions file, in YAML or JSON, on behalf of the configuration. If skipUnsupported is
// set, Load skips the objects with problems and lists them in the report; otherwise any problem is an ErrInvalid and
// nothing is imported. log may be nil.
func Load(ctx context.Context, b *Cluster, log *audit.Log, text []byte, skipUnsupported bool) (Report, error) {
	f, err := parseFile(text)
	if err != nil {
		return Report{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	p := NewPlan(b, f)
	if (len(p.problems) > 0 && !skipUnsupported) || p.Overflowed() {
		return Report{}, fmt.Errorf("%w: %w", ErrInvalid, p.Refusal())
	}
	return p.Report(), p.Apply(ctx, Importer{
		Audit: log,
		Actor: audit.Configuration,
		Connect: func(vhost string) (*broker.Conn, error) {
			return b.Operate(kernel.Identity{Tenant: vhost}, kernel.ConnectionInfo{
				Protocol: protocol,
				Name:     "definitions",
				Request:  true,
			})
		},
	})
}

// protocol labels the connections of Load like those of an import through the HTTP API.
const protocol kernel.Protocol = "http"

// Importer holds what Plan.Apply needs from its caller: the actor to audit, a way to connect, and a progress callback.
type Importer struct {
	Audit *audit.Log // may be nil
	Actor audit.Actor
	// Connect opens a connection that skips permission checks.
	Connect func(vhost string) (*broker.Conn, error)
	// Progress, which may be nil, is told how many objects have been started, on the goroutine of Apply.
	Progress func(done, total int64)

	done, total int64
}

func (importer *Importer) step() {
	importer.done++
	if importer.Progress != nil {
		importer.Progress(importer.done, importer.total)
	}
}

// record writes an audit entry.
func (importer *Importer) record(action string, details fields) {
	importer.Audit.Write(audit.Entry{Event: audit.Change, Action: action, By: importer.Actor, Details: details})
}

// Overflowed reports whether the file has too many problems to list. It must then be refused.
func (p *Plan) Overflowed() bool { return p.problemBytes > maxProblemBytes }

// Report returns what the plan writes, and the problems with the rest.
func (p *Plan) Report() Report {
	return Report{
		Problems: p.problems,
		Warnings: p.warnings,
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

// maxListedProblems is how many problems an error message names.
const maxListedProblems = 20

// Refusal describes the plan's problems as one error.
func (p *Plan) Refusal() error { return describeProblems(p.problems) }

func describeProblems(problems []Problem) error {
	var lines []string
	for _, problem := range problems[:min(len(problems), maxListedProblems)] {
		lines = append(lines, fmt.Sprintf("%.500s", problem))
	}
	if more := len(problems) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(lines, "; "))
}

// withObject prefixes err with the kind and name of the object that caused it.
func withObject(kind, name string, err error) error {
	if e, ok := errors.AsType[*kernel.Error](err); ok && e.Name != name {
		return kernel.Errorf(e.Code, kind, name, "%s '%s': %s", kind, name, e.Error())
	}
	return err
}

// Apply writes the planned objects in dependency order. After an error some may have been written.
func (p *Plan) Apply(ctx context.Context, importer Importer) error {
	p.by = importer
	for _, n := range p.Report().Objects {
		p.by.total += int64(n)
	}

	if err := p.applyAccess(ctx); err != nil {
		return err
	}
	if err := p.applyUserQuotas(ctx); err != nil {
		return err
	}

	// The file may have more queues than its own queue limit allows. So that limit is lifted here and set after the
	// queues are declared.
	for vhost, limits := range p.vhostLimits {
		if _, ok := limits[kernel.QuotaQueues]; ok {
			if err := p.setLimits(ctx, vhost, func(q kernel.Quotas) kernel.Quotas {
				return q.Without(kernel.QuotaQueues)
			}); err != nil {
				return withObject("vhost", vhost, err)
			}
		}
	}

	err := p.applyPoliciesAndTopology(ctx)
	for vhost, limits := range p.vhostLimits {
		// Also after a failure or a shutdown, so that the limit does not stay lifted.
		if failed := p.setLimits(context.WithoutCancel(ctx), vhost, func(q kernel.Quotas) kernel.Quotas {
			return q.With(limits)
		}); failed != nil {
			return withObject("vhost", vhost, failed)
		}
	}
	return err
}

func (p *Plan) setLimits(ctx context.Context, vhost string, change func(kernel.Quotas) kernel.Quotas) error {
	return retry(ctx, func() error { return p.b.Topology.SetTenantQuotas(ctx, vhost, change) })
}

func (p *Plan) applyAccess(ctx context.Context) error {
	if err := p.applyRoles(ctx); err != nil {
		return err
	}

	node := p.b
	err := putAll(ctx, p.users, node.PutUsers, func(u *users.UserSpec) {
		p.by.record("user.set", UserFields(u))
		p.by.step()
	})
	if err != nil {
		return err
	}
	if err := putAll(ctx, p.vhosts, p.b.Topology.PutTenants, func(*kernel.Tenant) { p.by.step() }); err != nil {
		return err
	}

	// Rules and topic permissions precede the permissions that they restrict.
	if err := p.applyMQTTPermissions(ctx); err != nil {
		return err
	}

	err = putAll(ctx, p.topicPermissions, node.PutTopicPermissions, func(v *kernel.TopicPermission) {
		p.by.record("topic_permission.set", TopicPermissionFields(v))
		p.by.step()
	})
	if err != nil {
		return err
	}

	if err := p.applyACLs(ctx); err != nil {
		return err
	}

	return putAll(ctx, p.permissions, node.PutPermissions, func(v *kernel.Permission) {
		p.by.record("permission.set", PermissionFields(v))
		p.by.step()
	})
}

// applyPoliciesAndTopology sets the policies before it declares the queues, because a policy may choose their data
// group. Only the targets of dead letters come earlier: a new limit acts at once on the messages that a queue has.
func (p *Plan) applyPoliciesAndTopology(ctx context.Context) error {
	targets, rest := p.splitDeadLetterTargets()
	if err := p.declare(ctx, &targets); err != nil {
		return err
	}
	if err := p.applyPolicies(ctx); err != nil {
		return err
	}
	return p.declare(ctx, &rest)
}

func (p *Plan) applyPolicies(ctx context.Context) error {
	byVHost := map[string][]kernel.Policy{}
	for _, policy := range p.policies {
		policy.Author = cmp.Or(policy.Author, kernel.Unrestricted) // only administrators import
		policy.Author = p.departureOf(policy.Author).Declarer(policy.Author, policy.Tenant)
		byVHost[policy.Tenant] = append(byVHost[policy.Tenant], policy)
	}

	for _, vhost := range slices.Sorted(maps.Keys(byVHost)) {
		put := func(ctx context.Context, list []kernel.Policy) error {
			return p.b.Topology.PutPolicies(ctx, vhost, list)
		}
		err := putAll(ctx, byVHost[vhost], put, func(policy *kernel.Policy) {
			p.by.record("policy.set", PolicyFields(policy))
			p.by.step()
		})
		if err != nil {
			return withObject("vhost", vhost, err)
		}
	}
	return nil
}

const (
	// importBatch is how many users, virtual hosts, permissions or policies share a commit.
	importBatch = 1000
	// importAttempts is how often an import tries a change that times out.
	importAttempts = 5
)

// putAll commits objects in batches, and calls done for each object that is committed.
func putAll[T any](ctx context.Context, objects []T, put func(context.Context, []T) error, done func(*T)) error {
	for batch := range slices.Chunk(objects, importBatch) {
		if err := retry(ctx, func() error { return put(ctx, batch) }); err != nil {
			return err
		}
		for i := range batch {
			done(&batch[i])
		}
	}
	return nil
}

// retry repeats an idempotent change while the cluster is unavailable or its outcome is unknown.
func retry(ctx context.Context, change func() error) error {
	for attempt := 1; ; attempt++ {
		err := change()
		if err == nil || attempt == importAttempts || ctx.Err() != nil {
			return err
		}
		if code := kernel.CodeOf(err); code != kernel.CodeUnavailable && code != kernel.CodeUnknown {
			return err
		}
	}
}

// declare writes some of the plan's declarations, in dependency order.
func (p *Plan) declare(ctx context.Context, d *declarations) error {
	conns := importConns{by: &p.by, open: map[string]*broker.Conn{}}
	defer conns.close()

	err := declareAll(ctx, &conns, d.topics, func(c *broker.Conn, t topology.TopicSpec) error {
		_, err := c.CreateTopic(ctx, t)
		return withObject("topic", t.Name, err)
	})

	// A share group's name resolves differently once its queue exists, so queues go first.
	for _, shares := range []bool{false, true} {
		if err == nil {
			queues := slices.DeleteFunc(slices.Clone(d.queues), func(q inVHost[topology.QueueSpec]) bool {
				return isShare(q.object.Name) != shares
			})
			err = declareAll(ctx, &conns, queues, func(c *broker.Conn, q topology.QueueSpec) error {
				q.Declarer = p.departureOf(q.Declarer).Declarer(q.Declarer, c.Tenant().Name())
				_, err := c.DeclareQueue(ctx, q)
				return withObject("queue", q.Name, err)
			})
		}
	}
	if err == nil {
		err = declareAll(ctx, &conns, d.paused, func(c *broker.Conn, name string) error {
			return withObject("queue", name, c.PauseQueue(name, true))
		})
	}

	if err == nil {
		err = declareAll(ctx, &conns, d.exchanges, func(c *broker.Conn, x kernel.Exchange) error {
			return withObject("exchange", x.Name, c.DeclareExchange(ctx, x))
		})
	}

	if err == nil {
		err = declareAll(ctx, &conns, d.exchangeLogs, func(c *broker.Conn, l topology.ExchangeLogSpec) error {
			_, err := c.PutExchangeLog(l)
			if err == nil {
				p.by.record("exchange_log.set", fields{
					"tenant":   c.Tenant().Name(),
					"name":     l.Exchange,
					"topic":    l.Topic.Name,
					"log_user": l.Owner.User(),
				})
			}
			return withObject("exchange log", l.Exchange, err)
		})
	}

	if err == nil {
		err = declareAll(ctx, &conns, d.bindings, func(c *broker.Conn, b ownedBinding) error {
			owner := b.author.Owner
			b.author.Owner = p.departureOf(owner).Binding(owner, c.Tenant().Name(), b.Binding, b.author.ByRule)
			return withObject("binding", b.Queue, c.ImportBinding(b.Binding, b.author))
		})
	}

	if err == nil {
		err = declareAll(ctx, &conns, d.routes, func(c *broker.Conn, r kernel.TopicRoute) error {
			_, err := c.PutRoute(r, false)
			if err == nil {
				p.by.record("route.set", RouteFields(&r))
			}
			return withObject("route", r.Name, err)
		})
	}

	if err == nil {
		err = declareAll(ctx, &conns, d.shovels, func(c *broker.Conn, spec shovel.Spec) error {
			_, exists := p.b.Shovels.Get(spec.Tenant, spec.Name)
			if importer := c.Identity().User; spec.Owner == kernel.Unrestricted && importer != "" && !exists {
				spec.Owner = kernel.NewOwner(importer)
			}

			_, err := p.b.Shovels.Put(ctx, spec, false)
			if err == nil {
				p.by.record("shovel.set", ShovelFields(&spec))
			}
			return withObject("shovel", spec.Name, err)
		})
	}
	return err
}

// importConns holds one broker connection per virtual host until the import ends.
type importConns struct {
	open map[string]*broker.Conn
	by   *Importer
}

func (c *importConns) get(vhost string) (conn *broker.Conn, err error) {
	if c.open[vhost] != nil {
		return c.open[vhost], nil
	}
	if conn, err = c.by.Connect(vhost); err == nil {
		c.open[vhost] = conn
	}
	return conn, err
}

func (c *importConns) do(vhost string, fn func(*broker.Conn) error) error {
	conn, err := c.get(vhost)
	if err != nil {
		return err
	}
	return fn(conn)
}

func (c *importConns) close() {
	for _, conn := range c.open {
		conn.Close()
	}
}

// importConcurrency is how many declarations run at once, so that they share commits.
const importConcurrency = 64

// declareAll calls declare for each object and stops at the first error.
func declareAll[T any](ctx context.Context, conns *importConns, objects []inVHost[T], declare func(*broker.Conn, T) error) error {
	g, failed := errgroup.WithContext(context.Background())
	g.SetLimit(importConcurrency)
	for _, o := range objects {
		if failed.Err() != nil {
			break
		}

		conn, err := conns.get(o.vhost)
		if err != nil {
			return errors.Join(err, g.Wait())
		}
		g.Go(func() error { return retry(ctx, func() error { return declare(conn, o.object) }) })
		conns.by.step()
	}

	return g.Wait()
}
