package admin

import (
	"errors"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/problem"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// listProblems lists the problems that the user may see. The list of one tenant also includes the problems of the
// cluster.
func listProblems(c *caller, req *api.TenantPath) (*rest.Rows[api.Problem], error) {
	all, err := c.s.problems.List(c.ctx)
	if err != nil {
		return nil, kernel.NewError(kernel.CodeUnavailable, "the node is stopping")
	}

	var rows []api.Problem
	for i := range all {
		p := &all[i]
		if p.Tenant != "" && req.VHost != "" && p.Tenant != req.VHost {
			continue
		}

		// Without their nodes and objects, several problems of the cluster can look alike.
		info, ok := c.describeProblem(p)
		repeats := func(other api.Problem) bool {
			other.Since = info.Since
			return other == info
		}
		if ok && (p.Tenant != "" || !slices.ContainsFunc(rows, repeats)) {
			rows = append(rows, info)
		}
	}
	return rest.Items(rows, func(p *api.Problem) string { return p.Name }), nil
}

// describeProblem returns what the user may see of a problem. Users without the monitoring tag see the problems of
// their virtual hosts, and the public text of cluster problems that make their clients wait.
func (c *caller) describeProblem(p *problem.Problem) (_ api.Problem, visible bool) {
	info := api.Problem{Severity: p.Severity, Kind: p.Kind, VHost: p.Tenant, Title: p.Title, Since: p.Since.UnixMilli()}
	if c.hasRole(api.RoleMonitoring) {
		info.Name, info.ObjectType, info.Object = p.Name, p.Object.Type, p.Object.Name
		info.Message, info.Advice = p.Message, p.Advice
		if p.Node != "" {
			info.Node = nodeName(p.Node)
		}
		return info, true
	}

	info.Message, info.Advice = p.Public.Message, p.Public.Advice
	if p.Tenant == "" || p.Public.Message == "" {
		return info, p.Public.Message != ""
	}

	switch p.Object.Type {
	case problem.QueueObject, problem.TopicObject, problem.ExchangeObject,
		problem.RouteObject, problem.ShovelObject, problem.GroupObject:
		info.ObjectType, info.Object = p.Object.Type, p.Object.Name
	}
	if p.Name == info.Object || p.Kind == problem.Discards || p.Kind == problem.Refusals { // these kinds are named by reason
		info.Name = p.Name
	}
	return info, c.hasAccess(p.Tenant) && c.canSeeObjectOf(p)
}

// canSeeObjectOf reports whether the listings show the user the object of a problem in its virtual host.
func (c *caller) canSeeObjectOf(p *problem.Problem) (visible bool) {
	switch {
	case p.Kind == problem.Shovel:
		spec, ok := c.s.bridges.Shovels.Get(p.Tenant, p.Name)
		return ok && c.canSeeShovel(spec)
	case p.Object.Type == problem.GroupObject:
		_ = c.withConn(p.Tenant, func(conn *broker.Conn) error { // after an error the group stays hidden
			visible = conn.MayList(kernel.OpDescribe, topology.KindGroup, p.Name)
			return nil
		})
		return visible
	}
	return true
}

// recordRefusal records the error of a request for the list of problems. The other protocols record their refusals
// through client events. Only the first call for a request counts.
func (c *caller) recordRefusal(operation kernel.RefusedOperation, vhost string, err error) {
	e, ok := errors.AsType[*kernel.Error](err)
	if !ok || c.refusalRecorded || !c.s.broker.HasTenant(vhost) {
		return
	}

	c.refusalRecorded = true
	c.s.broker.ClientEvents().Refusals.Add(kernel.Refusal{
		Operation: operation,
		Reason:    kernel.RefusalReasonOf(err),
		Tenant:    vhost,
		User:      c.user.Name,
		Object:    e.Name,
		Text:      err.Error(),
		Advice:    e.Advice,
	})
}

// recordFailure records the error of a user's request to publish, or to change an object of a tenant.
func (c *caller) recordFailure(err error) {
	vhost, inTenant := c.Tenant()
	if c.user.Name == "" || !inTenant || c.Operation.IsRead() {
		return
	}

	namesObject := strings.Count(c.Operation.Route, "{") > 1
	switch {
	case c.Operation == api.Publish.Declaration && !c.refusalRecorded: // refused before its handler ran
		c.recordRefusedPublish(vhost, err)
	case namesObject && kernel.CodeOf(err) != kernel.CodeNotFound:
		c.recordRefusal(kernel.RefusedRequest, vhost, err)
	}
}

// recordRefusedLogin records a login whose credentials were refused, unless its client has left.
func (c *caller) recordRefusedLogin(user string, err error) {
	if c.ctx.Err() == nil {
		c.s.broker.ClientEvents().Refusals.Add(kernel.Refusal{
			Operation: kernel.RefusedLogin,
			Reason:    kernel.RefusalReasonOf(err),
			User:      user,
			Text:      "HTTP API: " + err.Error(),
		})
	}
}
