package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// previewUserDeletion lists the objects that act with a user's permissions, and says whether each would stop if the
// user were deleted.
func previewUserDeletion(c *caller, req *api.UserPath) (*rest.Rows[api.Owned], error) {
	user := req.User
	if _, err := c.s.broker.User(user); err != nil {
		return nil, rest.ErrNotFound
	}

	vhosts := c.visibleVHosts()
	rows := append(c.s.workersOf(user, vhosts), c.s.redirectsOf(user, vhosts)...)
	return rest.Items(rows, func(o *api.Owned) string { return o.Name }), nil
}

// workersOf returns the exchange logs, routes and shovels of a user.
func (s *Server) workersOf(user string, vhosts []string) (rows []api.Owned) {
	add := func(vhost, kind, name string, outlives bool) {
		effect := "stops until a user sets it again"
		if outlives {
			effect = "goes on with a copy of the permissions and denials that the user has now"
		}
		rows = append(rows, api.Owned{VHost: vhost, Kind: kind, Name: name, User: user, Stops: !outlives, Effect: effect})
	}

	dir := s.broker.View.Directory()
	owns := func(owner kernel.Owner) bool { return owner == kernel.NewOwner(user) }
	for _, l := range s.status.ExchangeLogs(vhosts...) {
		if owns(l.Owner) {
			add(l.Tenant, "exchange_log", l.Exchange, dir.Outlives(l.Owner, l.Tenant))
		}
	}
	for _, g := range s.topicRoutes(vhosts...) {
		if r := g.Spec.Route; owns(r.Owner) {
			add(r.Tenant, "route", r.Name, dir.Outlives(r.Owner, r.Tenant))
		}
	}
	for _, vhost := range vhosts {
		for _, spec := range s.bridges.Shovels.List(vhost) {
			if owns(spec.Owner) && spec.Result == nil {
				add(vhost, "shovel", spec.Name, spec.OutlivesUser(dir))
			}
		}
	}
	return rows
}

// redirectsOf returns the policies and queues that redirect messages, for example as dead letters, with a user's
// permissions.
func (s *Server) redirectsOf(user string, vhosts []string) (rows []api.Owned) {
	s.broker.View.State().Policies(func(p *kernel.Policy) {
		if p.Author == kernel.NewOwner(user) {
			rows = append(rows, api.Owned{
				VHost:  p.Tenant,
				Kind:   "policy",
				Name:   p.Name,
				User:   user,
				Stops:  false,
				Effect: "goes on, but what it redirects no longer reaches MQTT until another user sets it",
			})
		}
	})

	for _, g := range s.status.Queues(vhosts...) {
		q := g.Queue()
		if q != nil && q.Declarer == kernel.NewOwner(user) &&
			queuesettings.Find(q.Arguments, queuesettings.DeadLetterExchange) != nil {
			rows = append(rows, api.Owned{
				VHost:  g.Address.Tenant,
				Kind:   "queue",
				Name:   g.Name,
				User:   user,
				Stops:  false,
				Effect: "goes on, but its dead letters no longer reach MQTT until another user declares it",
			})
		}
	}
	return rows
}
