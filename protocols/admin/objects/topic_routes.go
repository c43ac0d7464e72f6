package objects

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// Topic routes are a Trivium extension. Users with the policymaker tag manage them, as they do RabbitMQ's shovels.

func describeRoute(c *request.Caller, g *status.ShareGroup) api.Route {
	info := api.Route{RouteDefinition: definitions.DescribeRoute(g.Spec.Route, g.Address.Tenant), State: request.StateOf(g.Stats != nil)}
	info.OutlivesUser = c.Broker.View.Directory().Outlives(g.Spec.Route.Owner, g.Address.Tenant)
	if g.Stats == nil {
		return info
	}
	r := g.Stats.Route
	info.RouteStats = &api.RouteStats{
		Lag:      g.Messages().Total(),
		Routed:   r.GetRouted(),
		Rejected: r.GetRejected(),
	}
	if err := r.GetBlocked().Err(); err != nil {
		info.State, info.Reason = "blocked", err.Error()
	}
	mayQuote := canSeeOwned(c, g.Spec.Route.Owner, g.Address.Tenant) // a rejection quotes the record
	if err := r.GetLastRejection().Err(); err != nil && mayQuote {
		info.LastRejection = err.Error()
	}
	return info
}

func listTopicRoutes(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Route], error) {
	rows := MeasureQueues(c, TopicRoutes(c.Backend, c.SelectedVHosts(req.VHost)...), nil)
	name := func(g *status.ShareGroup) string { return g.Spec.Route.Name }
	return rest.List(rows, name, func(g *status.ShareGroup) api.Route { return describeRoute(c, g) }), nil
}

// TopicRoutes returns the share groups of the routes in vhosts, by virtual host and name.
func TopicRoutes(s *request.Backend, vhosts ...string) []status.ShareGroup {
	list := s.Status.ShareGroups(func(a kernel.ShareGroupAddress) bool {
		_, isRoute := a.Route()
		return isRoute && slices.Contains(vhosts, a.Tenant)
	})
	slices.SortFunc(list, func(x, y status.ShareGroup) int {
		return cmp.Or(cmp.Compare(x.Address.Tenant, y.Address.Tenant), cmp.Compare(x.Address.Group, y.Address.Group))
	})
	return list
}

func topicRoute(s *request.Backend, vhost, name string) (status.ShareGroup, bool) {
	for _, g := range TopicRoutes(s, vhost) {
		if g.Spec.Route.Name == name {
			return g, true
		}
	}
	return status.ShareGroup{}, false
}

func getTopicRoute(c *request.Caller, req *api.ObjectPath) (*api.Route, error) {
	r, ok := topicRoute(c.Backend, req.VHost, req.Name)
	if !ok {
		return nil, rest.ErrNotFound
	}
	return new(describeRoute(c, &MeasureQueues(c, []status.ShareGroup{r}, nil)[0])), nil
}

// putTopicRoute creates or replaces a route. The route gets the caller's permissions, even if it replaces another
// user's route. Only an administrator may name a different user.
func putTopicRoute(c *request.Caller, req *api.PutRouteRequest) (api.PutResult, error) {
	if err := definitions.RequireKeys("topic", req.Body.Topic == ""); err != nil {
		return api.PutResult{}, err
	}

	if len(req.Body.Kept) > 0 {
		return api.PutResult{}, rest.BadRequest("only definitions can have kept_permissions")
	}

	req.Body.VHost = req.VHost
	req.Body.Name = req.Name
	user, err := c.RunAs("route", req.Body.User)
	if err != nil {
		return api.PutResult{}, err
	}

	req.Body.User = user
	r := definitions.ParseRoute(&req.Body.RouteDefinition)
	c.Audit(definitions.RouteFields(&r))
	var created bool
	err = c.WithConn(r.Tenant, func(conn *broker.Conn) (err error) {
		created, err = conn.PutRoute(r, req.Body.FromBeginning)
		return err
	})
	if err != nil {
		return api.PutResult{}, err
	}
	return api.PutResult{Created: created}, nil
}

func deleteTopicRoute(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.DeleteRoute(req.Name) })
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, err
}
