package admin

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/problem"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// problemInfo is an element of GET /api/problems.
type problemInfo struct {
	Severity problem.Severity `json:"severity"`
	Kind     problem.Kind     `json:"kind"`
	VHost    string           `json:"vhost,omitempty"`
	Node     string           `json:"node,omitempty"`
	Name     string           `json:"name,omitempty"`
	Message  string           `json:"message"`
	Advice   string           `json:"advice"`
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
		if info, ok := c.describeProblem(p); ok && (p.Tenant != "" || !slices.Contains(rows, info)) {
			rows = append(rows, info)
		}
	}
	return list(c, rows, func(p *problemInfo) string { return p.Name }, func(p *problemInfo) any { return p })
}

// describeProblem returns what the user may see of a problem. Users without the monitoring tag see those
// of their virtual hosts, and that the cluster makes their clients wait.
func (c *call) describeProblem(p *problem.Problem) (_ problemInfo, visible bool) {
	info := problemInfo{Severity: p.Severity, Kind: p.Kind, VHost: p.Tenant, Name: p.Name, Message: p.Message, Advice: p.Advice}
	if c.hasRole(roleMonitoring) {
		if p.Node != "" {
			info.Node = nodeName(p.Node)
		}
		return info, true
	}

	info.Message = p.Summary
	switch {
	case p.Summary == "":
		return info, false
	case p.Tenant == "":
		info.Name, info.Advice = "", "Tell the operator of the cluster."
		return info, true
	case p.Kind == problem.Discards && p.Name == kernel.DiscardUnroutable.String(): // the advice has another client's routing key
		info.Advice = "Bind a queue, or correct the routing key. `trivium route test` shows where a key leads."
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
