package admin

import (
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/problem"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// problemInfo is an element of GET /api/problems.
type problemInfo struct {
	Severity   problem.Severity   `json:"severity"`
	Kind       problem.Kind       `json:"kind"`
	VHost      string             `json:"vhost,omitempty"`
	Node       string             `json:"node,omitempty"`
	Name       string             `json:"name,omitempty"`
	Title      string             `json:"title"`
	ObjectType problem.ObjectType `json:"object_type,omitempty"`
	Object     string             `json:"object,omitempty"`
	Since      int64              `json:"since"` // Unix milliseconds
	Message    string             `json:"message"`
	Advice     string             `json:"advice"`
}

// listProblems is GET /api/problems and /api/problems/{vhost}. Both include the problems of the cluster.
func listProblems(c *call) error {
	all, err := c.s.broker.Problems.List(c.r.Context())
	if err != nil {
		return kernel.NewError(kernel.CodeUnavailable, "the node is stopping")
	}

	var rows []problemInfo
	for i := range all {
		p := &all[i]
		if p.Tenant != "" && len(c.args) > 0 && p.Tenant != c.args[0] {
			continue
		}

		// Without their nodes and objects, several problems of the cluster can look alike.
		info, ok := c.describeProblem(p)
		repeats := func(other problemInfo) bool {
			other.Since = info.Since
			return other == info
		}
		if ok && (p.Tenant != "" || !slices.ContainsFunc(rows, repeats)) {
			rows = append(rows, info)
		}
	}
	return list(c, rows, func(p *problemInfo) string { return p.Name }, func(p *problemInfo) any { return p })
}

// describeProblem returns what the user may see of a problem. Users without the monitoring tag see those
// of their virtual hosts, and that the cluster makes their clients wait.
func (c *call) describeProblem(p *problem.Problem) (_ problemInfo, visible bool) {
	info := problemInfo{Severity: p.Severity, Kind: p.Kind, VHost: p.Tenant, Title: p.Title, Since: p.Since.UnixMilli()}
	if c.hasRole(roleMonitoring) {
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
	case problem.QueueObject, problem.TopicObject, problem.ExchangeObject, problem.RouteObject, problem.ShovelObject, problem.GroupObject:
		info.ObjectType, info.Object = p.Object.Type, p.Object.Name
	}
	if p.Name == info.Object || p.Kind == problem.Discards || p.Kind == problem.Refusals { // those are named by their reason
		info.Name = p.Name
	}
	return info, c.hasAccess(p.Tenant) && c.canSeeObjectOf(p)
}

// canSeeObjectOf reports whether the listings show the user the object of a problem in its virtual host.
func (c *call) canSeeObjectOf(p *problem.Problem) (visible bool) {
	switch p.Kind {
	case problem.Shovel:
		spec, ok := c.s.broker.Shovels.Get(p.Tenant, p.Name)
		return ok && c.canSeeShovel(spec)
	case problem.OvertakenGroup:
		_ = c.withConn(p.Tenant, func(conn *broker.Conn) error { // after an error it stays hidden
			visible = conn.MayDo(kernel.OpDescribe, topology.KindGroup, p.Name)
			return nil
		})
		return visible
	}
	return true
}

// recordRefusal records the error of a request for the list of problems, which adapters do by their client events.
// Only the first call for a request counts.
func (c *call) recordRefusal(operation kernel.RefusedOperation, vhost string, err error) {
	e, ok := errors.AsType[*kernel.Error](err)
	if !ok || c.refusalRecorded || !c.s.broker.HasTenant(vhost) {
		return
	}

	c.refusalRecorded = true
	c.s.broker.ClientEvents().Refusals.Add(kernel.Refusal{
		Operation: operation, Reason: kernel.RefusalReasonOf(err), Tenant: vhost, User: c.user.Name, Object: e.Name, Text: err.Error(),
	})
}

// recordRefusedChange records the error of a user's request to change an object of a tenant, such as a declaration.
func (c *call) recordRefusedChange(err error) {
	changesObject := !c.isRead() && c.user.Name != "" && len(c.args) > 1
	if changesObject && kernel.CodeOf(err) != kernel.CodeNotFound {
		c.recordRefusal(kernel.RefusedRequest, c.args[0], err)
	}
}

// recordRefusedLogin records a login whose credentials were refused, unless its client has left.
func (c *call) recordRefusedLogin(user string, err error) {
	if c.r.Context().Err() == nil {
		c.s.broker.ClientEvents().Refusals.Add(kernel.Refusal{
			Operation: kernel.RefusedLogin, Reason: kernel.RefusalReasonOf(err), User: user, Text: "HTTP API: " + err.Error(),
		})
	}
}
