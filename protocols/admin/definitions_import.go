package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

// importReport is the response to a dry run or to an import that may skip objects.
type importReport struct {
	Objects  map[string]int `json:"objects"` // by section: how many are, or would be, written
	Problems []Problem      `json:"problems"`
}

// progressTimeout is how long a client that does not read interim responses delays an import.
const progressTimeout = 5 * time.Second

// importDefinitions is POST /api/definitions[/{vhost}]. If the file has problems it
// changes nothing, unless the query has skip_unsupported=true. With dry_run=true it only
// reports them.
func importDefinitions(c *call) error {
	// A file may need more than the user's share of the memory budget, so imports take turns.
	maxValues := c.s.memory.size / 2 * 3
	raw, err := c.readBody(definitionsBody, maxValues)
	if err != nil {
		return err
	}
	select {
	case c.s.importing <- struct{}{}:
		defer func() { <-c.s.importing }()
	case <-time.After(memoryTimeout):
		return &apiError{http.StatusServiceUnavailable, "unavailable", "another import of definitions is in progress"}
	}
	var d definitions
	if raw, err = uploadedFile(c.r.Header.Get("Content-Type"), raw); err == nil {
		err = c.decode(raw, maxValues, &d)
	}
	if err != nil {
		return err
	}
	c.keep(0) // the turn bounds the rest, and a long import must not block the user's other requests
	if len(c.args) > 0 {
		t, err := c.s.topology.Tenant(c.args[0])
		if err != nil {
			return err
		}
		d.restrictTo(&t)
	}
	var dryRun, skip flexBool
	for name, flag := range map[string]*flexBool{"dry_run": &dryRun, "skip_unsupported": &skip} {
		// A misread dry_run would import the file.
		if query := c.r.URL.Query(); query.Has(name) && flag.UnmarshalJSON([]byte(query.Get(name))) != nil {
			return badRequest(name + " must be true or false")
		}
	}
	p := c.s.plan(&d)
	auditOf(c.r).add(fields{
		"vhosts": len(d.VHosts), "queues": len(d.Queues), "exchanges": len(d.Exchanges), "bindings": len(d.Bindings),
		"dry_run": bool(dryRun), "problems": len(p.problems),
	})
	if p.problemBytes > maxProblemBytes {
		return badRequest("too many problems to list: " + p.refusal().Error())
	}
	if dryRun {
		return c.writeJSON(p.report())
	}
	if len(p.problems) > 0 && !skip {
		writeJSON(c.w, http.StatusBadRequest, fields{"error": "bad_request", "reason": p.refusal().Error(), "problems": p.problems})
		return nil
	}
	// Neither a timeout nor a disconnect may leave the file half applied. The deadlines fail only
	// on a closed connection.
	control := http.NewResponseController(c.w)
	_ = control.SetReadDeadline(time.Time{})
	report := progressReporter(c.w, c.r)
	p.progress.report = func(done, total int64) {
		_ = control.SetWriteDeadline(time.Now().Add(progressTimeout))
		report(done, total)
	}
	for _, n := range p.report().Objects {
		p.progress.total += int64(n)
	}
	err = p.apply(context.WithoutCancel(c.r.Context()), auditOf(c.r), c.connectAsOperator)
	_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err != nil {
		return err
	}
	if skip {
		return c.writeJSON(p.report())
	}
	return c.noContent()
}

// ErrDefinitions matches the error of LoadDefinitions for a file that must be corrected.
var ErrDefinitions = errors.New("invalid definitions")

// LoadDefinitions imports a whole-broker definitions file on behalf of the configuration.
// If skipUnsupported is set, it returns what it left out; otherwise any problem is an
// ErrDefinitions and nothing is imported.
func (s *Server) LoadDefinitions(ctx context.Context, b *broker.Broker, file []byte, skipUnsupported bool) ([]Problem, error) {
	s = &Server{backend: newBackend(b), cfg: s.cfg} // it may precede Open
	var d definitions
	if err := decode(file, &d); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDefinitions, err)
	}
	p := s.plan(&d)
	if len(p.problems) > 0 && !skipUnsupported || p.problemBytes > maxProblemBytes {
		return nil, fmt.Errorf("%w: %w", ErrDefinitions, p.refusal())
	}
	entry := &auditEntry{log: s.cfg.Audit, actor: audit.Configuration}
	return p.problems, p.apply(ctx, entry, func(vhost string) (*broker.Conn, error) {
		return s.broker.Operate(kernel.Identity{Tenant: vhost}, kernel.ConnectionInfo{Protocol: protocol, Name: "definitions", Request: true})
	})
}

func (p *importPlan) report() importReport {
	return importReport{Problems: p.problems, Objects: map[string]int{
		"users": len(p.users), "vhosts": len(p.vhosts), "permissions": len(p.permissions), "topic_permissions": len(p.topicPermissions),
		"policies": len(p.policies), "topics": len(p.topics), "queues": len(p.queues), "exchanges": len(p.exchanges), "bindings": len(p.bindings),
		"routes": len(p.routes), "shovels": len(p.shovels), "exchange_logs": len(p.exchangeLogs),
		"roles": len(p.roles), "revoked_identities": len(p.revoked),
	}}
}

// maxListedProblems is how many problems an error message names.
const maxListedProblems = 20

// refusal describes the plan's problems as one error.
func (p *importPlan) refusal() error {
	var lines []string
	for _, problem := range p.problems[:min(len(p.problems), maxListedProblems)] {
		lines = append(lines, fmt.Sprintf("%.500s", problem))
	}
	if more := len(p.problems) - len(lines); more > 0 {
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

// apply writes the planned objects in dependency order. connect opens a connection that
// skips permission checks.
func (p *importPlan) apply(ctx context.Context, entry *auditEntry, connect func(vhost string) (*broker.Conn, error)) error {
	if err := p.applyAccess(ctx, entry); err != nil {
		return err
	}
	if err := p.applyUserQuotas(ctx, entry); err != nil {
		return err
	}
	if err := p.applyPolicies(ctx, entry); err != nil {
		return err
	}
	// The file may have more queues than its own limit allows, so that limit comes last.
	for vhost, limits := range p.vhostLimits {
		if _, ok := limits[kernel.QuotaQueues]; ok {
			if err := p.setLimits(ctx, vhost, func(q kernel.Quotas) kernel.Quotas { return q.Without(kernel.QuotaQueues) }); err != nil {
				return withObject("vhost", vhost, err)
			}
		}
	}
	err := p.applyTopology(ctx, entry, connect)
	for vhost, limits := range p.vhostLimits {
		// Also after a failure or a shutdown, so that the limit does not stay lifted.
		if failed := p.setLimits(context.WithoutCancel(ctx), vhost, func(q kernel.Quotas) kernel.Quotas { return q.With(limits) }); failed != nil {
			return withObject("vhost", vhost, failed)
		}
	}
	return err
}

func (p *importPlan) setLimits(ctx context.Context, vhost string, change func(kernel.Quotas) kernel.Quotas) error {
	return retry(ctx, func() error { return p.s.topology.SetTenantQuotas(ctx, vhost, change) })
}

func (p *importPlan) applyAccess(ctx context.Context, entry *auditEntry) error {
	if err := p.applyRoles(ctx, entry); err != nil {
		return err
	}
	node := p.s.broker
	err := putAll(ctx, p.users, node.PutUsers, func(u *users.UserSpec) {
		entry.write("user.set", userFields(u))
		p.progress.step()
	})
	if err != nil {
		return err
	}
	if err := putAll(ctx, p.vhosts, p.s.topology.PutTenants, func(*kernel.Tenant) { p.progress.step() }); err != nil {
		return err
	}
	// Topic permissions precede the permissions that they restrict.
	err = putAll(ctx, p.topicPermissions, node.PutTopicPermissions, func(v *kernel.TopicPermission) {
		entry.write("topic_permission.set", topicPermissionFields(v))
		p.progress.step()
	})
	if err != nil {
		return err
	}
	return putAll(ctx, p.permissions, node.PutPermissions, func(v *kernel.Permission) {
		entry.write("permission.set", permissionFields(v))
		p.progress.step()
	})
}

func (p *importPlan) applyPolicies(ctx context.Context, entry *auditEntry) error {
	byVHost := map[string][]kernel.Policy{}
	for _, policy := range p.policies {
		byVHost[policy.Tenant] = append(byVHost[policy.Tenant], policy)
	}
	for _, vhost := range slices.Sorted(maps.Keys(byVHost)) {
		put := func(ctx context.Context, list []kernel.Policy) error {
			return p.s.topology.PutPolicies(ctx, vhost, list)
		}
		err := putAll(ctx, byVHost[vhost], put, func(policy *kernel.Policy) {
			entry.write("policy.set", p.s.policyFields(policy))
			p.progress.step()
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

func (p *importPlan) applyTopology(ctx context.Context, entry *auditEntry, connect func(vhost string) (*broker.Conn, error)) error {
	conns := importConns{progress: &p.progress, connect: connect, open: map[string]*broker.Conn{}}
	defer conns.close()
	err := declareAll(ctx, &conns, p.topics, func(c *broker.Conn, t topology.TopicSpec) error {
		_, err := c.CreateTopic(ctx, t)
		return withObject("topic", t.Name, err)
	})
	// A share group's name resolves differently once its queue exists, so queues go first.
	for _, shares := range []bool{false, true} {
		if err == nil {
			queues := slices.DeleteFunc(slices.Clone(p.queues), func(q inVHost[topology.QueueSpec]) bool { return isShare(q.object.Name) != shares })
			err = declareAll(ctx, &conns, queues, func(c *broker.Conn, q topology.QueueSpec) error {
				_, err := c.DeclareQueue(ctx, q)
				return withObject("queue", q.Name, err)
			})
		}
	}
	if err == nil {
		err = declareAll(ctx, &conns, p.paused, func(c *broker.Conn, name string) error {
			return withObject("queue", name, c.PauseQueue(name, true))
		})
	}
	if err == nil {
		err = declareAll(ctx, &conns, p.exchanges, func(c *broker.Conn, x kernel.Exchange) error {
			return withObject("exchange", x.Name, c.DeclareExchange(ctx, x))
		})
	}
	if err == nil {
		err = declareAll(ctx, &conns, p.exchangeLogs, func(c *broker.Conn, l topology.ExchangeLogSpec) error {
			_, err := c.PutExchangeLog(l)
			if err == nil {
				entry.write("exchange_log.set", fields{"tenant": c.Tenant().Name(), "name": l.Exchange, "topic": l.Topic.Name, "log_user": l.User})
			}
			return withObject("exchange log", l.Exchange, err)
		})
	}
	if err == nil {
		err = declareAll(ctx, &conns, p.bindings, func(c *broker.Conn, b kernel.Binding) error {
			return withObject("binding", b.Queue, c.Bind(ctx, b))
		})
	}
	if err == nil {
		err = declareAll(ctx, &conns, p.routes, func(c *broker.Conn, r kernel.TopicRoute) error {
			_, err := c.PutRoute(r, false)
			if err == nil {
				entry.write("route.set", routeFields(&r))
			}
			return withObject("route", r.Name, err)
		})
	}
	if err == nil {
		err = declareAll(ctx, &conns, p.shovels, func(c *broker.Conn, spec shovel.Spec) error {
			spec.User = cmp.Or(spec.User, c.Identity().User) // the importer, or the operator for the configuration's file
			_, err := c.Broker().Shovels.Put(ctx, spec, false)
			if err == nil {
				entry.write("shovel.set", shovelFields(&spec))
			}
			return withObject("shovel", spec.Name, err)
		})
	}
	return err
}

// importProgress counts the objects whose import has started.
type importProgress struct {
	report      func(done, total int64) // may be nil
	done, total int64
}

func (p *importProgress) step() {
	p.done++
	if p.report != nil {
		p.report(p.done, p.total)
	}
}

// importConns holds one broker connection per virtual host until the import ends.
type importConns struct {
	connect  func(vhost string) (*broker.Conn, error)
	open     map[string]*broker.Conn
	progress *importProgress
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
		conn := conns.open[o.vhost]
		if conn == nil {
			var err error
			if conn, err = conns.connect(o.vhost); err != nil {
				return errors.Join(err, g.Wait())
			}
			conns.open[o.vhost] = conn
		}
		g.Go(func() error { return retry(ctx, func() error { return declare(conn, o.object) }) })
		conns.progress.step()
	}
	return g.Wait()
}
