package cluster

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/objects"
	"github.com/trivium-mq/trivium/protocols/admin/problem"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// listProblems lists the problems that the user may see. The list of one tenant also includes the problems of the
// cluster.
func listProblems(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Problem], error) {
	all, err := c.Problems.List(c.Ctx)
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
		info, ok := describeProblem(c, p)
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
func describeProblem(c *request.Caller, p *problem.Problem) (_ api.Problem, visible bool) {
	info := api.Problem{Severity: string(p.Severity), Kind: string(p.Kind), VHost: p.Tenant, Title: p.Title, Since: p.Since.UnixMilli()}
	if c.HasRole(api.RoleMonitoring) {
		info.Name, info.ObjectType, info.Object = p.Name, string(p.Object.Type), p.Object.Name
		info.Message, info.Advice = p.Message, p.Advice
		if p.Node != "" {
			info.Node = request.NodeName(p.Node)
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
		info.ObjectType, info.Object = string(p.Object.Type), p.Object.Name
	}
	if p.Name == info.Object || p.Kind == problem.Discards || p.Kind == problem.Refusals { // these kinds are named by reason
		info.Name = p.Name
	}
	return info, c.HasAccess(p.Tenant) && canSeeObjectOf(c, p)
}

// canSeeObjectOf reports whether the listings show the user the object of a problem in its virtual host.
func canSeeObjectOf(c *request.Caller, p *problem.Problem) (visible bool) {
	switch {
	case p.Object.Type == problem.ShovelObject:
		spec, ok := c.Bridges.Shovels.Get(p.Tenant, p.Object.Name)
		return ok && objects.CanSeeShovel(c, spec)
	case p.Object.Type == problem.GroupObject:
		_ = c.WithConn(p.Tenant, func(conn *broker.Conn) error { // after an error the group stays hidden
			visible = conn.MayList(kernel.OpDescribe, topology.KindGroup, p.Name)
			return nil
		})
		return visible
	}
	return true
}
