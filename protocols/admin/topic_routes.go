package admin

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// Topic routes are a Trivium extension. Like RabbitMQ's shovels, policymakers manage them.

// routeInfo describes a topic route and its progress.
type routeInfo struct {
	definitions.Route
	State        string `json:"state"`            // running, blocked or down
	Reason       string `json:"reason,omitempty"` // why it is blocked
	OutlivesUser bool   `json:"outlives_user"`
	*routeStats         // nil while the state is down
}

type routeStats struct {
	Lag           int64  `json:"lag"`
	Routed        uint64 `json:"routed"` // since the leader was elected
	Rejected      uint64 `json:"rejected"`
	LastRejection string `json:"last_rejection,omitempty"`
}

func (c *call) describeRoute(g *status.ShareGroup) routeInfo {
	info := routeInfo{Route: definitions.DescribeRoute(g.Spec.Route, g.Address.Tenant), State: stateOf(g.Stats != nil)}
	info.OutlivesUser = c.s.broker.View.Directory().Outlives(g.Spec.Route.Owner, g.Address.Tenant)
	if g.Stats == nil {
		return info
	}
	r := g.Stats.Route
	info.routeStats = &routeStats{Lag: g.Count(statuspb.Ready) + g.Count(statuspb.Unacked), Routed: r.GetRouted(), Rejected: r.GetRejected()}
	if err := r.GetBlocked().Err(); err != nil {
		info.State, info.Reason = "blocked", err.Error()
	}
	mayQuote := c.canSeeOwned(g.Spec.Route.Owner, g.Address.Tenant) // a rejection quotes the record
	if err := r.GetLastRejection().Err(); err != nil && mayQuote {
		info.LastRejection = err.Error()
	}
	return info
}

// listTopicRoutes is GET /api/routes[/{vhost}].
func listTopicRoutes(c *call) error {
	rows := c.measure(c.s.topicRoutes(c.selectedVHosts()...), nil)
	return list(c, rows, func(g *status.ShareGroup) string { return g.Spec.Route.Name }, func(g *status.ShareGroup) any { return c.describeRoute(g) })
}

// topicRoutes returns the share groups of the routes in vhosts, by virtual host and name.
func (s *Server) topicRoutes(vhosts ...string) []status.ShareGroup {
	list := s.status.ShareGroups(func(a kernel.ShareGroupAddress) bool {
		_, isRoute := a.Route()
		return isRoute && slices.Contains(vhosts, a.Tenant)
	})
	slices.SortFunc(list, func(x, y status.ShareGroup) int {
		return cmp.Or(cmp.Compare(x.Address.Tenant, y.Address.Tenant), cmp.Compare(x.Address.Group, y.Address.Group))
	})
	return list
}

func (s *Server) topicRoute(vhost, name string) (status.ShareGroup, bool) {
	for _, g := range s.topicRoutes(vhost) {
		if g.Spec.Route.Name == name {
			return g, true
		}
	}
	return status.ShareGroup{}, false
}

// getTopicRoute is GET /api/routes/{vhost}/{name}.
func getTopicRoute(c *call) error {
	r, ok := c.s.topicRoute(c.args[0], c.args[1])
	if !ok {
		return errNotFound
	}
	return writeObject(c, c.describeRoute(&c.measure([]status.ShareGroup{r}, nil)[0]))
}

// putTopicRoute is PUT /api/routes/{vhost}/{name}. The route gets the caller's permissions,
// also if it replaces another user's. Only an administrator may name a different user.
func putTopicRoute(c *call) error {
	var body struct {
		definitions.Route
		FromBeginning bool `json:"from_beginning"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if err := definitions.RequireKeys("topic", body.Topic == ""); err != nil {
		return err
	}

	body.VHost = c.args[0]
	body.Name = c.args[1]
	user, err := c.runAs("route", body.User)
	if err != nil {
		return err
	}

	body.User = user
	r := body.Parse()
	auditOf(c.r).add(definitions.RouteFields(&r))
	var created bool
	err = c.withConn(r.Tenant, func(conn *broker.Conn) (err error) {
		created, err = conn.PutRoute(r, body.FromBeginning)
		return err
	})
	if err != nil {
		return err
	}
	return c.createdOrUpdated(created)
}

// deleteTopicRoute is DELETE /api/routes/{vhost}/{name}.
func deleteTopicRoute(c *call) error {
	err := c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.DeleteRoute(c.args[1]) })
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return errNotFound
	}
	if err != nil {
		return err
	}
	return c.noContent()
}
